// Writes that take effect once (dissertation 6.3). A session has one write at a time, so the ledger
// keeps only its last one. A caller names its session by an idempotency key; otherwise the write
// uses one of the node's own sessions for the time of the call, alone or in a group (`groups.ts`).

import { must } from '../../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { plainConstructor, type Unfinished } from '../../../base/plain-object.ts';
import type { ProposalInput } from '../../../ports/state-machine.ts';
import { timestampsPerMs } from '../../../time/timestamp.ts';
import { obstaclesOf, ownReplicaId } from '../../peers/index.ts';
import type { Write } from '../../replica/index.ts';
import {
  dropped,
  fingerprintOf,
  graceMs,
  hasFingerprint,
  keyPrefix,
  keyReused,
  rangeOutlived,
  sessionExpired,
} from '../../replica/index.ts';
import type { LedgerRequest, RoutedCommit, WriteId } from '../../shared/index.ts';
import { badArgument, nowMs, typeText } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Destination, OwnSession, SessionWrite } from '../state/sessions.ts';
import { commitOf, Submission } from './retrying.ts';

/** Answers the call, by a request that has no other write. */
export function writeAlone(api: Api, call: SessionWrite): void {
  const { idempotencyKey, sequence } = must(call.write.once, 'the write is one of a session');
  const own = idempotencyKey === undefined ? takeSession(api, call) : undefined;
  writeIn(api, own ?? { session: keyPrefix + idempotencyKey, sequence }, call).then(
    (commit) => {
      if (own !== undefined) giveBack(api, call, own, undefined);
      call.succeed(commit);
    },
    (error: unknown) => {
      if (own !== undefined) giveBack(api, call, own, error);
      call.fail(error);
    },
  );
}

/** One of the node's own sessions, with the sequence of its next write. */
export function takeSession(api: Api, to: Destination): OwnSession {
  const own = idleSessions(api, to)?.pop() ?? newSession(api);
  own.sequence += 1;
  return own;
}

/**
 * If an attempt is still under way, it takes effect before the session's next write or never.
 *
 * @param failure of its write, if that has failed
 */
export function giveBack(api: Api, to: Destination, own: OwnSession, failure: unknown): void {
  // If the unused sessions of a refused burst were kept, they would displace the sessions that have
  // their places in the ledger.
  if (own.sequence === 1 && isKommanderError(failure) && !failure.mayHaveCommitted) return;
  const { sessionsMax, queuedEntriesMax } = api.settings;
  const idle = idleSessions(api, to);
  if (idle !== undefined && idle.length < sessionsMax + queuedEntriesMax) idle.push(own);
}

/**
 * Each partition has sessions of its own. Otherwise every session would come to have a receipt in
 * every partition.
 */
function idleSessions(api: Api, { partitionId }: Destination): OwnSession[] | undefined {
  const partition = api.replicas.partitions.get(partitionId);
  if (partition === undefined) return undefined;
  const known = api.sessions.idle.get(partition);
  if (known !== undefined) return known;
  const idle: OwnSession[] = [];
  api.sessions.idle.set(partition, idle);
  return idle;
}

function newSession(api: Api): OwnSession {
  const number = api.sessions.count++;
  const parts = [ownReplicaId(api.peers), api.node.startedAt.toString(36), number.toString(36)];
  return { session: parts.join('.'), sequence: 0 };
}

/** The time at which the call began. */
export function firstStamp(api: Api, { partitionId, write }: SessionWrite): number {
  const { replicas, time } = api;
  const ageMs = ageMsOf(api, write);
  // Stamps from a wrong clock may have raised `forgottenStamp` above the time. But for an old call,
  // the end of its own key may have done that.
  const ledger =
    ageMs < graceMs(replicas) ? replicas.partitions.get(partitionId)?.ledger : undefined;
  const stamp = time.hybrid.now() - Math.ceil(ageMs * timestampsPerMs);
  return Math.max((ledger?.forgottenStamp ?? 0) + 1, stamp);
}

/** How long the call has waited before it came to its session. */
function ageMsOf(api: Api, { once }: Write): number {
  return once?.beganMs === undefined ? 0 : Math.max(0, nowMs(api) - once.beganMs);
}

export function addCommands(commands: ProposalInput[], { payloads }: Write): void {
  for (const { type, data } of payloads)
    commands.push(new Command(typeText(type, 0, type.byteLength), data));
}

const Command = plainConstructor(function (
  this: Unfinished<ProposalInput>,
  type: string,
  data: Uint8Array,
) {
  this.type = type;
  this.data = data;
});

async function writeIn(api: Api, session: OwnSession, call: SessionWrite): Promise<RoutedCommit> {
  const { write } = call;
  const pinnedVersion = write.once?.ifRangeVersion;
  if (pinnedVersion !== undefined) checkPinnable(api, call);
  const routing = {
    to: call,
    rangeVersion: pinnedVersion ?? call.rangeVersion,
    isPinned: pinnedVersion !== undefined,
    mayForward: write.mayForward,
    limits: write,
  };
  const isKeyed = write.once?.idempotencyKey !== undefined;
  const begunMs = nowMs(api) - ageMsOf(api, write);
  for (let stamp = firstStamp(api, call); ; ) {
    const request = stampedRequest(api, session, stamp, call);
    const submission = new Submission(api, request, routing);
    const outcome = await submission.send();
    const { receipt, forgottenStamp } = outcome;
    const { id: partitionId } = submission.partition;
    if (receipt?.id?.sequence === session.sequence) {
      if (!hasFingerprint(request, receipt.id.fingerprint)) throw keyReused(partitionId);
      return commitOf(submission.partition, outcome, receipt);
    }
    if ((receipt?.id?.sequence ?? 0) > session.sequence)
      throw sessionExpired(partitionId, 'its key was used with a higher sequence');
    if (submission.hasMoved && forgottenStamp < stamp)
      throw rangeOutlived(partitionId, routing.rangeVersion);
    // An earlier call with this key may have been forgotten while this one was under way.
    const isLate = isKeyed && nowMs(api) - begunMs >= graceMs(api.replicas);
    if (submission.wasUncertain || isLate)
      throw sessionExpired(partitionId, 'the call took too long for sessionMs');
    // The stamp was below `forgottenStamp`, but no attempt can have had an effect: the write may
    // begin anew. A key's stamp rises no further than it must, because the key may yet be
    // forgotten.
    stamp = Math.max(stamp + 1, forgottenStamp + 1, isKeyed ? 0 : api.time.hybrid.now());
    if (nowMs(api) >= write.deadlineMs) throw dropped(submission.partition);
  }
}

/** @throws INVALID_ARGUMENT, UPGRADE_NEEDED */
function checkPinnable({ peers }: Api, { hash }: Destination): void {
  if (hash === undefined) throw badArgument('ifRangeVersion', 'it needs route, or the option key');
  // Through a node of an earlier release, the caller could not repeat the write.
  const [obstacle] = obstaclesOf(peers, 'groups');
  if (obstacle === undefined) return;
  const { nodeId: peer } = obstacle;
  throw new KommanderError(
    `"${peer}" runs an earlier version, which lacks ifRangeVersion; nothing was written, upgrade all nodes first`,
    { code: 'UPGRADE_NEEDED', details: { peer } },
  );
}

function stampedRequest(
  api: Api,
  { session, sequence }: OwnSession,
  stamp: number,
  to: SessionWrite,
): Extract<LedgerRequest, { readonly id: WriteId }> {
  const { isBatch, once } = to.write;
  const commands: ProposalInput[] = [];
  addCommands(commands, to.write);
  const ticketMs = once?.ticketMs;
  const kind = ticketMs === undefined ? 'write' : 'prepare';
  const compared =
    once?.fingerprint === undefined ? commands : [{ type: '', data: once.fingerprint }];
  const fingerprint = fingerprintOf(api.replicas, session, {
    kind,
    isBatch,
    commands: compared,
  });
  const id = { session, sequence, stamp, fingerprint };
  if (ticketMs === undefined) return { kind: 'write', id, isBatch, commands };
  const hash = to.hash ?? api.cluster.map.entries.get(to.partitionId)?.range?.fromHash;
  return { kind: 'prepare', id, ticketMs, hash, isKeyed: to.hash !== undefined, isBatch, commands };
}
