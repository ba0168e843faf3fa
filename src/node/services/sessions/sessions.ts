// Writes that take effect once (dissertation 6.3). A session has one write at a time, so the ledger
// keeps only its last one. A caller names its session by an idempotency key; otherwise the write
// uses one of the node's own sessions for the time of the call.

import { must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { ownReplicaId } from '../../peers/index.ts';
import type { Write } from '../../replica/index.ts';
import {
  dropped,
  fingerprintOf,
  graceMs,
  hasFingerprint,
  keyPrefix,
  keyReused,
  partitionOf,
  routedVersion,
  sessionExpired,
} from '../../replica/index.ts';
import type { LedgerRequest, Probe, RoutedCommit, WriteId } from '../../shared/index.ts';
import { nowMs, probed, typeText } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';
import type { OwnSession } from '../state/sessions.ts';
import { commitOf, type Destination, Submission } from './retrying.ts';

/** @throws as `replicate` */
export async function writeOnce(
  services: Services,
  write: Write,
  to: Destination,
  probe: Probe,
): Promise<RoutedCommit> {
  const { idempotencyKey, sequence } = must(write.once, 'the write is one of a session');
  if (idempotencyKey !== undefined)
    return await probed(
      probe,
      writeIn(services, { session: keyPrefix + idempotencyKey, sequence }, { write, to }),
    );
  const idle = idleSessions(services, to);
  const own = idle.pop() ?? newSession(services);
  own.sequence += 1;
  let mayHaveReceipt = true;
  try {
    return await probed(probe, writeIn(services, own, { write, to }));
  } catch (error) {
    // If the unused sessions of a refused burst were kept, they would displace the sessions that
    // have their places in the ledger.
    if (isKommanderError(error) && !error.mayHaveCommitted) mayHaveReceipt = own.sequence > 1;
    throw error;
  } finally {
    const { sessionsMax, queuedEntriesMax } = services.settings;
    // If an attempt is still under way, it takes effect before the session's next write or never.
    if (mayHaveReceipt && idle.length < sessionsMax + queuedEntriesMax) idle.push(own);
  }
}

/**
 * Each partition has sessions of its own. Otherwise every session would come to have a receipt in
 * every partition.
 */
function idleSessions(services: Services, { partitionId }: Destination): OwnSession[] {
  const partition = partitionOf(services.replicas, partitionId);
  const known = services.sessions.idle.get(partition);
  if (known !== undefined) return known;
  const idle: OwnSession[] = [];
  services.sessions.idle.set(partition, idle);
  return idle;
}

function newSession(services: Services): OwnSession {
  const number = services.sessions.count++;
  const parts = [
    ownReplicaId(services.peers),
    services.node.startedAt.toString(36),
    number.toString(36),
  ];
  return { session: parts.join('.'), sequence: 0 };
}

interface Routed {
  readonly write: Write;
  readonly to: Destination;
}

async function writeIn(
  services: Services,
  session: OwnSession,
  routed: Routed,
): Promise<RoutedCommit> {
  const { write, to } = routed;
  // Stamps from a wrong clock may have raised `forgottenStamp` above the time.
  let knownStamp = services.replicas.partitions.get(to.partitionId)?.ledger?.forgottenStamp ?? 0;
  const rangeVersion = routedVersion(services.replicas, to.partitionId);
  const routing = { to, rangeVersion, mayForward: write.mayForward, limits: write };
  const begunMs = nowMs(services);
  for (;;) {
    const stamp = Math.max(knownStamp + 1, services.time.hybrid.now());
    const request = stampedRequest(services, { ...session, stamp }, routed);
    const submission = new Submission(services, request, routing);
    const outcome = await submission.send();
    const { receipt, forgottenStamp } = outcome;
    const { id: partitionId } = submission.partition;
    if (receipt?.id?.sequence === session.sequence) {
      if (!hasFingerprint(request, receipt.id.fingerprint)) throw keyReused(partitionId);
      return commitOf(submission.partition, outcome, receipt);
    }
    if ((receipt?.id?.sequence ?? 0) > session.sequence)
      throw sessionExpired(partitionId, 'its key was used with a higher sequence');
    // An earlier call with this key may have been forgotten while this one was under way.
    const isLate =
      write.once?.idempotencyKey !== undefined &&
      nowMs(services) - begunMs >= graceMs(services.replicas);
    if (submission.wasUncertain || isLate)
      throw sessionExpired(partitionId, 'the call took too long for sessionMs');
    // The stamp was below `forgottenStamp`, but no attempt can have had an effect: the write may
    // begin anew.
    knownStamp = Math.max(stamp, forgottenStamp);
    if (nowMs(services) >= write.deadlineMs) throw dropped(submission.partition);
  }
}

function stampedRequest(
  services: Services,
  { session, sequence, stamp }: Omit<WriteId, 'fingerprint'>,
  { write: { payloads, isBatch, once }, to }: Routed,
): Extract<LedgerRequest, { readonly id: WriteId }> {
  const commands = payloads.map(({ type, data }) => ({
    type: typeText(type, 0, type.byteLength),
    data,
  }));
  const ticketMs = once?.ticketMs;
  const kind = ticketMs === undefined ? 'write' : 'prepare';
  const compared =
    once?.fingerprint === undefined ? commands : [{ type: '', data: once.fingerprint }];
  const fingerprint = fingerprintOf(services.replicas, session, {
    kind,
    isBatch,
    commands: compared,
  });
  const id = { session, sequence, stamp, fingerprint };
  if (ticketMs === undefined) return { kind: 'write', id, isBatch, commands };
  const hash = to.hash ?? services.cluster.map.entries.get(to.partitionId)?.range?.fromHash;
  return { kind: 'prepare', id, ticketMs, hash, isKeyed: to.hash !== undefined, isBatch, commands };
}
