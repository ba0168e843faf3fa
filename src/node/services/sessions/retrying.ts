// Repeats a request until its outcome is known or its time is over. The leader gives at most one of the attempts an effect.

import { FreeKommanderError, isKommanderError, type KommanderError } from '../../../base/errors.ts';
import { partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { pauseAfter } from '../../control/map/adoption.ts';
import { peerHas } from '../../peers/features.ts';
import { askHere, askThere } from '../../replica/calls/ledger-calls.ts';
import { isWrittenHere, mayWriteThere } from '../../replica/calls/remote.ts';
import { checkSessionsAvailable, maySessionsCome } from '../../replica/ledger/first-use.ts';
import { partitionMoved, unledWrite } from '../../replica/proposals/errors.ts';
import { routedVersion } from '../../replica/ranges/fence.ts';
import { partitionOf } from '../../replica/replicas.ts';
import { isInUse, type Outcome, type Receipt } from '../../replica/state/ledger.ts';
import type { Partition } from '../../replica/state/partition.ts';
import type { RoutedCommit } from '../../shared/api/routing.ts';
import { checkOpen } from '../../shared/call-options.ts';
import { nowMs } from '../../shared/context.ts';
import { type LedgerRequest, ledgerPayload } from '../../shared/formats/ledger-entries.ts';
import { unpackResults } from '../../shared/formats/results.ts';
import type { WaitLimits } from '../../shared/wait.ts';
import type { Services } from '../state/context.ts';

/** Where a request goes: to whoever owns the hash at each attempt, or else to the partition, while its range stays the same. */
export interface Destination {
  readonly partitionId: PartitionId;
  readonly hash: number | undefined;
}

interface Errand {
  readonly to: Destination;
  /** Of the partition when the call began. */
  readonly rangeVersion: number;
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

export interface Answer {
  readonly outcome: Outcome;
  readonly partition: Partition;
  /** An attempt before the last one may have taken effect. */
  readonly wasUncertain: boolean;
}

/** The time of the first attempt. It doubles whenever it runs out, so that a slow leader is not flooded. */
const firstAttemptElectionTimeouts = 2;

/** For how long DISK_FULL is repeated: a leader with a full disk offers its leadership to one voter after the other. */
const handOverElectionTimeouts = 5;

/** Errors that tell the caller to slow down. They are passed on at once, unless the request may have taken effect. */
const overloads: ReadonlySet<string> = new Set([
  'QUEUE_FULL',
  'DISK_FULL',
  'TOO_MANY_SESSIONS',
  'TOO_MANY_TICKETS',
]);

/** @throws the error of the last attempt; its `mayHaveCommitted` speaks for all of them */
export async function insist(
  services: Services,
  request: LedgerRequest,
  errand: Errand,
): Promise<Answer> {
  const { to, mayForward, limits } = errand;
  const payload = ledgerPayload(request);
  const { electionMs } = services.settings;
  let attemptMs = firstAttemptElectionTimeouts * electionMs;
  let wasUncertain = false;
  let handedOverMs: number | undefined;
  for (let count = 0; ; ) {
    const deadlineMs = Math.min(limits.deadlineMs, nowMs(services) + attemptMs);
    const { version } = services.cluster.map;
    try {
      const partition = readyPartition(services, to);
      limits.trace?.routed(partition.id);
      if (request.kind !== 'decide') checkUnderstood(services, partition);
      const rangeVersion =
        to.hash === undefined
          ? errand.rangeVersion
          : routedVersion(services.replicas, partition.id);
      const ask = !mayForward || isWrittenHere(services.replicas, partition) ? askHere : askThere;
      const mayMove = mayForward && mayWriteThere(partition);
      const attempt = {
        request,
        payload,
        rangeVersion,
        mayForward,
        limits: { deadlineMs, signal: limits.signal, trace: limits.trace, mayMove },
      };
      return { outcome: await ask(services.replicas, partition, attempt), partition, wasUncertain };
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      wasUncertain ||= error.mayHaveCommitted;
      const fail = (last: KommanderError): never => {
        throw wasUncertain ? uncertain(last) : last;
      };
      const mayHandOver =
        error.code === 'DISK_FULL' && mayForward && services.peers.replicaIds.size > 1;
      if (mayHandOver) handedOverMs ??= nowMs(services) + handOverElectionTimeouts * electionMs;
      const isPassing = mayHandOver && nowMs(services) < (handedOverMs ?? 0);
      const isOverload = overloads.has(error.code) && !isPassing && !wasUncertain;
      if (isOverload || !mayRepeat(services, error, errand)) fail(error);
      limits.trace?.attemptFailed(error);
      if (nowMs(services) >= deadlineMs) attemptMs *= 2;
      count = await pauseAfter(services.control, limits, { error, version, count }).catch(fail);
      if (nowMs(services) >= limits.deadlineMs) fail(error);
    }
  }
}

/** @throws NODE_CLOSED, UNKNOWN_PARTITION, PARTITION_MOVED, NO_LEADER */
function readyPartition(services: Services, { partitionId, hash }: Destination): Partition {
  checkOpen(services.replicas);
  const { ranges, entries, mergedIds } = services.cluster.map;
  const id = hash === undefined ? partitionId : partitionOfHash(ranges, hash);
  if (!entries.has(id) && mergedIds.includes(id)) throw partitionMoved(id);
  const partition = partitionOf(services.replicas, id);
  if (services.node.state === 'forming') throw unledWrite(services.replicas, partition);
  return partition;
}

/** A leader of this release checks for itself; an earlier one could not say what is wrong. @throws UPGRADE_NEEDED */
function checkUnderstood(services: Services, { ledger, leadership: { found } }: Partition): void {
  if (!isInUse(ledger) && (found === undefined || !peerHas(services.peers, found, 'sessions')))
    checkSessionsAvailable(services.replicas);
}

function mayRepeat(
  services: Services,
  { code, retryable }: KommanderError,
  { to, mayForward }: Errand,
): boolean {
  if (services.peers.sleepers.size >= services.settings.queuedEntriesMax) return false;
  if (code === 'PARTITION_MOVED') return to.hash !== undefined;
  if (code === 'NOT_LEADER' || code === 'NO_REPLICA') return mayForward;
  if (code === 'UPGRADE_NEEDED') return maySessionsCome(services.replicas);
  return retryable;
}

function uncertain(error: KommanderError): KommanderError {
  if (error.mayHaveCommitted) return error;
  const { code, details } = error;
  return new FreeKommanderError(
    `an attempt of this write may have committed, and the last one failed with ${code}; repeat it only with the same idempotencyKey or ticket`,
    { code, details, cause: error, mayHaveCommitted: true },
  );
}

/** What the caller gets for a receipt. @throws RESULT_UNAVAILABLE */
export function commitOf({ outcome, partition }: Answer, receipt: Receipt): RoutedCommit {
  const { place, ticket, isBatch } = receipt;
  const { partitionId, index, term, timestamp } = place;
  const repeated = outcome.isRecalled;
  if (ticket !== undefined && receipt.decision === undefined)
    return { partitionId, index, term, timestamp, result: undefined, repeated, ticket };
  const results = outcome.ownResults ?? unpackResults(partition.machine, receipt.results, place);
  return { partitionId, index, term, timestamp, result: isBatch ? results : results[0], repeated };
}
