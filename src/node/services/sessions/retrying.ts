// Brings a request of the ledger to the leader, and repeats it until its outcome is known or its
// time is over. The leader gives at most one of the attempts an effect.

import { must } from '../../../base/assert.ts';
import type { KommanderError } from '../../../base/errors.ts';
import { partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { RetryPolicy } from '../../peers/index.ts';
import { checkUpgraded, mayBecomeAvailable, peerHas, retry } from '../../peers/index.ts';
import type { Attempt, Outcome, Partition, Receipt } from '../../replica/index.ts';
import {
  askHere,
  askThere,
  isInUse,
  isWrittenHere,
  mayWriteThere,
  partitionMoved,
  partitionOf,
  routedVersion,
  unledWrite,
} from '../../replica/index.ts';
import type { LedgerRequest, RoutedCommit, WaitLimits } from '../../shared/index.ts';
import { ledgerPayload, nowMs, unpackResults } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';

/**
 * Where a request goes. With a hash, each attempt goes to the partition that owns the hash then.
 * Without one, it goes to the partition, as long as its range stays the same.
 */
export interface Destination {
  readonly partitionId: PartitionId;
  readonly hash: number | undefined;
}

interface Routing {
  readonly to: Destination;
  /** The version of the partition's range when the call began. */
  readonly rangeVersion: number;
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

/**
 * The time of the first attempt. It doubles whenever it runs out, so that a slow leader is not
 * flooded.
 */
const firstAttemptElectionTimeouts = 2;

/**
 * For how long DISK_FULL is repeated: a leader with a full disk offers its leadership to one voter
 * after the other.
 */
const handOverElectionTimeouts = 5;

/**
 * Errors that tell the caller to slow down. They are passed on at once, unless the request may have
 * taken effect.
 */
const overloads: ReadonlySet<string> = new Set([
  'QUEUE_FULL',
  'DISK_FULL',
  'TOO_MANY_SESSIONS',
  'TOO_MANY_TICKETS',
]);

/** The attempts of one request, and the policy by which they are repeated. */
export class Submission implements RetryPolicy {
  readonly isIdempotent = true;
  /** An attempt that has failed may have taken effect. */
  wasUncertain = false;
  readonly #services: Services;
  readonly #request: LedgerRequest;
  readonly #payload: Attempt['payload'];
  readonly #routing: Routing;
  #partition: Partition | undefined;
  #attemptMs: number;
  #attemptDeadlineMs = Infinity;
  /** Until when DISK_FULL is repeated; undefined before the first one. */
  #handOverEndMs: number | undefined;

  constructor(services: Services, request: LedgerRequest, routing: Routing) {
    this.#services = services;
    this.#request = request;
    this.#payload = ledgerPayload(request);
    this.#routing = routing;
    this.#attemptMs = firstAttemptElectionTimeouts * services.settings.electionMs;
  }

  /** The partition to which the last attempt went. */
  get partition(): Partition {
    return must(this.#partition, 'an attempt was made');
  }

  /** @throws as `retry` */
  send(): Promise<Outcome> {
    return retry(this.#services.peers, this.#routing.limits, this, Submission.#attempt);
  }

  static #attempt(this: void, submission: Submission): Promise<Outcome> {
    const services = submission.#services;
    const request = submission.#request;
    const { replicas } = services;
    const { to, rangeVersion, mayForward, limits } = submission.#routing;
    const deadlineMs = Math.min(limits.deadlineMs, nowMs(services) + submission.#attemptMs);
    submission.#attemptDeadlineMs = deadlineMs;
    const partition = readyPartition(services, to);
    submission.#partition = partition;
    limits.trace?.routed(partition.id);
    if (request.kind !== 'decide') checkUnderstood(services, partition);
    const ask = !mayForward || isWrittenHere(replicas, partition) ? askHere : askThere;
    const mayMove = mayForward && mayWriteThere(partition);
    return ask(replicas, partition, {
      request,
      payload: submission.#payload,
      rangeVersion: to.hash === undefined ? rangeVersion : routedVersion(replicas, partition.id),
      mayForward,
      limits: { deadlineMs, signal: limits.signal, trace: limits.trace, mayMove },
    });
  }

  mayRetry({ code, retryable }: KommanderError, wasUncertain: boolean): boolean {
    const { to, mayForward } = this.#routing;
    this.wasUncertain = wasUncertain;
    if (nowMs(this.#services) >= this.#attemptDeadlineMs) this.#attemptMs *= 2;
    const isHandingOver = code === 'DISK_FULL' && this.#awaitsHandOver();
    if (overloads.has(code) && !isHandingOver && !wasUncertain) return false;
    if (code === 'PARTITION_MOVED') return to.hash !== undefined;
    if (code === 'NOT_LEADER' || code === 'NO_REPLICA') return mayForward;
    if (code === 'UPGRADE_NEEDED') return mayBecomeAvailable(this.#services.peers, 'sessions');
    return retryable;
  }

  #awaitsHandOver(): boolean {
    const { peers, settings } = this.#services;
    if (!this.#routing.mayForward || peers.replicaIds.size <= 1) return false;
    this.#handOverEndMs ??= nowMs(peers) + handOverElectionTimeouts * settings.electionMs;
    return nowMs(peers) < this.#handOverEndMs;
  }
}

/** @throws UNKNOWN_PARTITION, PARTITION_MOVED, NO_LEADER */
function readyPartition(services: Services, { partitionId, hash }: Destination): Partition {
  const { ranges, entries, mergedIds } = services.cluster.map;
  const id = hash === undefined ? partitionId : partitionOfHash(ranges, hash);
  if (!entries.has(id) && mergedIds.includes(id)) throw partitionMoved(id);
  const partition = partitionOf(services.replicas, id);
  if (services.node.state === 'forming') throw unledWrite(services.replicas, partition);
  return partition;
}

/**
 * A leader of this release checks for itself that all nodes know sessions. A leader of an earlier
 * release could not say what is wrong.
 * @throws UPGRADE_NEEDED
 */
function checkUnderstood(services: Services, { ledger, leadership: { found } }: Partition): void {
  if (!isInUse(ledger) && (found === undefined || !peerHas(services.peers, found, 'sessions')))
    checkUpgraded(services.peers, 'sessions');
}

/** What the caller gets for a receipt. @throws RESULT_UNAVAILABLE */
export function commitOf(partition: Partition, outcome: Outcome, receipt: Receipt): RoutedCommit {
  const { place, ticket, isBatch } = receipt;
  const { partitionId, index, term, timestamp } = place;
  const repeated = outcome.isRecalled;
  if (ticket !== undefined && receipt.decision === undefined)
    return { partitionId, index, term, timestamp, result: undefined, repeated, ticket };
  const results = outcome.ownResults ?? unpackResults(partition.machine, receipt.results, place);
  return { partitionId, index, term, timestamp, result: isBatch ? results : results[0], repeated };
}
