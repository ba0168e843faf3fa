// The "exchange", the only command that a queue worker writes. It reports the jobs that have ended
// and takes new ones. All jobs that a worker holds (its `batch`) are under one lease, which exists
// as long as it holds a job.
//
// If the answer to an exchange were lost, its jobs would stay in a lease whose holder does not know
// of them. So the exchanges of a lease are numbered (`turn`). A worker that has no answer sends the
// same number again, which changes nothing and returns the same jobs (`lastIds`).

import * as v from 'valibot';
import { anError } from '../error-text.ts';
import { noteHeldBack } from '../jobs/ages.ts';
import {
  countOffered,
  countReady,
  dropItem,
  failItem,
  type QueueScope,
  queueScopeOf,
  restoreItem,
  takeItem,
} from '../jobs/store.ts';
import type { LeaseRequest } from '../leases/table.ts';
import { addLease, aLeaseRequest, leaseOf } from '../leases/table.ts';
import { type BackoffOptions, firstPauseMsOf, invalidArgument } from '../library.ts';
import { aNumber, type Log, laterOperation, type Operation } from '../operation.ts';
import type { Retries, State, StoredBatch } from '../state.ts';
import { isSuspect, Suspects, suspectDelayMs } from './suspects.ts';

/** The bounds of one exchange. */
export const exchangeLimits = {
  /** Jobs that are taken, and jobs that are reported as done. */
  countMax: 1_024,
  /** No further job is taken when the values have this many characters. */
  lengthMax: 262_144,
  failedCountMax: 64,
  /** Suspects that stay ready, which the next exchange must pass again. Others are delayed. */
  heldBackMax: 64,
} as const;

const someIds = v.pipe(v.array(v.number()), v.maxLength(exchangeLimits.countMax));

export const defaultRetries: Retries = { attempts: 10, backoffMs: 1_000 };

export const aRetries: Readonly<Record<keyof Retries, v.GenericSchema<number>>> = {
  attempts: aNumber(1, 1_000_000),
  backoffMs: aNumber(0, 86_400_000),
};

/** Commands store the first pause as `backoffMs`, however it was given. @throws INVALID_ARGUMENT */
export function backoffMsOf(options: BackoffOptions): number | undefined {
  return firstPauseMsOf(options, (problem) =>
    invalidArgument('backoff', `the argument backoff ${problem}`),
  );
}

export interface WorkerExchange extends LeaseRequest, Retries {
  /** The lease, or 0 to get a new one. */
  readonly token: number;
  /**
   * The sequence number of this exchange, for deduplication: 0 for a new lease, and then one more
   * each time.
   */
  readonly turn: number;
  readonly done: number[];
  readonly failed: [id: number, error: string][];
  /** Jobs that the worker has taken, but will not start. */
  readonly unstarted?: number[] | undefined;
  /** How many jobs the worker can take. */
  readonly count: number;
  /** The worker reads `heldBack` in the answer. Stored commands may lack this field. */
  readonly knowsHeldBack?: boolean | undefined;
}

export interface Grant {
  readonly token: number;
  /** The fencing token of these jobs. */
  readonly jobToken: number;
  /** The JSON of `[id, attempt, value][]`. One text is copied and sent faster than many objects. */
  readonly jobs: string;
  /** How many jobs are still ready, besides `heldBack`. */
  readonly ready: number;
  /** The suspects that this lease cannot take now. They stay ready for other workers. */
  readonly heldBack?: number;
}

/** The result is undefined if the lease has ended before, or a new one would get no job. */
export const exchange: Operation<WorkerExchange, Grant | undefined> = laterOperation(
  'queue.exchange',
  {
    ...aLeaseRequest,
    ...aRetries,
    token: aNumber(),
    turn: aNumber(),
    done: someIds,
    unstarted: v.optional(someIds),
    failed: v.pipe(
      v.array(v.strictTuple([v.number(), anError])),
      v.maxLength(exchangeLimits.failedCountMax),
    ),
    count: aNumber(0, exchangeLimits.countMax),
  },
  runExchange,
);

function runExchange(state: State, request: WorkerExchange, log: Log): Grant | undefined {
  const { name, turn } = request;
  const scope = queueScopeOf(state, name, log);
  if (scope === undefined) return undefined;
  const token = request.token || openLease(scope, request);
  const batch = leaseOf(state, { name, token })?.batch;
  if (batch === undefined) return undefined;
  let heldBack = 0;
  if (turn > batch.turn) {
    batch.turn = turn;
    endAttempts(scope, batch, request);
    heldBack = takeItems(scope, batch, request, log.timeMs);
  }
  if (batch.items.size === 0) state.leases.delete(token);
  const jobs = batch.lastIds.map((id) => {
    const item = batch.items.get(id);
    return `[${id},${item?.attempt},${item?.json}]`;
  });
  const ready = countOffered(scope) - heldBack;
  const grant = { token, jobToken: batch.jobToken, jobs: `[${jobs.join()}]`, ready };
  return heldBack === 0 ? grant : { ...grant, heldBack };
}

/** Returns 0 if no job is ready. @throws STATE_FULL */
function openLease(scope: QueueScope, { name, nodeId, leaseMs, attempts }: WorkerExchange): number {
  if (countOffered(scope) === 0) return 0;
  const batch = { items: new Map(), attempts, turn: -1, lastIds: [], jobToken: 0 };
  return addLease(scope.state, { name, nodeId, leaseMs, batch });
}

function endAttempts(scope: QueueScope, { items }: StoredBatch, request: WorkerExchange): void {
  for (const [id, error] of request.failed) {
    const item = items.get(id);
    if (items.delete(id) && item !== undefined) failItem(scope, item, error, request);
  }
  for (const id of request.unstarted ?? []) {
    const item = items.get(id);
    if (items.delete(id) && item !== undefined) restoreItem(scope, item);
  }
  for (const id of request.done) {
    const item = items.get(id);
    if (!items.delete(id) || item === undefined) continue;
    scope.queue.takenCount -= 1;
    dropItem(scope, item);
  }
}

/** @returns how many suspects it has left ready, at the end of the queue */
function takeItems(
  scope: QueueScope,
  batch: StoredBatch,
  request: WorkerExchange,
  timeMs: number,
): number {
  batch.lastIds = [];
  const count = countOffered(scope) === 0 ? 0 : request.count;
  const placeCount = batch.items.size + count;
  let suspects: Suspects | undefined;
  let heldBack = 0;
  for (let length = 0; batch.lastIds.length < count && length < exchangeLimits.lengthMax;) {
    const item = countReady(scope.queue) > heldBack ? takeItem(scope) : undefined;
    if (item === undefined) break;
    if (isSuspect(item)) {
      suspects ??= new Suspects(batch, placeCount, scope.state.sharesSuspects && timeMs);
      if (!suspects.admit(item)) {
        noteHeldBack(scope.queue, timeMs);
        // A delay hides the job from the workers that could take it, for as long as this one is
        // quicker than they are.
        const mayStay = request.knowsHeldBack === true && heldBack < exchangeLimits.heldBackMax;
        const staysReady = suspects.areShared && mayStay;
        restoreItem(scope, item, staysReady ? 0 : suspectDelayMs);
        if (staysReady) heldBack += 1;
        // If the jobs are short, delaying all other suspects too would let only one run per delay.
        if (suspects.areShared) continue;
        break;
      }
    }
    length += item.json.length;
    batch.items.set(item.id, item);
    batch.lastIds.push(item.id);
  }
  // Issue a new fencing token, because this lease's own token may be lower than that of a job's
  // previous holder.
  scope.state.lastToken += 1;
  batch.jobToken = scope.state.lastToken;
  return heldBack;
}
