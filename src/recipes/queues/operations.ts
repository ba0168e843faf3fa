// The commands and queries of a queue, except those that have a file of their own beside this one.
// Those that version 1 has must replay its stored logs exactly as they ran.

import { switched } from '../calls/version-check.ts';
import { anError } from '../error-text.ts';
import {
  countOffered,
  countReady,
  dropItem,
  enqueue,
  failItem,
  type QueueScope,
  queueScopeOf,
  removeFailedItem,
  takeItem,
  wake,
} from '../jobs/store.ts';
import type { LeaseId, LeaseRequest } from '../leases/table.ts';
import { addLease, aLeaseId, aLeaseRequest, checkLeaseLimit, leaseOf } from '../leases/table.ts';
import type { Log, Operation, Operations } from '../operation.ts';
import { aName, aNumber, laterOperation, operation } from '../operation.ts';
import type { State, StoredFailure, StoredItem, StoredQueue } from '../state.ts';
import { add, addAll, push } from './add-commands.ts';
import { defaultRetries, exchange } from './exchange.ts';
import type { QueueCounts, QueueSize } from './types.ts';

interface QueueName {
  readonly name: string;
}

/** A list of jobs ends when their values have this many characters. */
export const listLengthMax = 1_048_576;

export const take: Operation<LeaseRequest, (StoredItem & { token: number }) | undefined> =
  operation('queue.take', aLeaseRequest, (state, { name, nodeId, leaseMs }) => {
    const scope = queueScopeOf(state, name);
    if (scope === undefined || countOffered(scope) === 0) return undefined;
    checkLeaseLimit(state);
    const item = takeItem(scope);
    return item && { ...item, token: addLease(state, { name, nodeId, leaseMs, item }) };
  });

/** The result of `finish` and `fail` is whether the lease still existed. */
export const finish: Operation<LeaseId, boolean> = operation(
  'queue.finish',
  aLeaseId,
  (state, id) =>
    tryEndAttempt(state, { id }, (scope, item) => {
      scope.queue.takenCount -= 1;
      dropItem(scope, item);
    }),
);

export const fail: Operation<LeaseId & { error: string }, boolean> = laterOperation(
  'queue.fail',
  { ...aLeaseId, error: anError },
  (state, { error, ...id }, log) =>
    tryEndAttempt(state, { id, log }, (scope, item) =>
      failItem(scope, item, error, defaultRetries),
    ),
);

export const retryFailed: Operation<QueueName & { id: number }, boolean> = failedOperation(
  'queue.retry',
  (scope, item) => enqueue(scope, { ...item, attempt: 0 }),
);

export const removeFailed: Operation<QueueName & { id: number }, boolean> = failedOperation(
  'queue.remove',
  dropItem,
);

/** Reports no ready jobs for a paused queue. Workers wait for this answer, so they stay idle. */
export const size: Operation<QueueName, QueueSize> = operation(
  'queue.size',
  { name: aName },
  (state, { name }) => {
    const scope = queueScopeOf(state, name);
    return {
      ready: scope === undefined ? 0 : countOffered(scope),
      taken: scope?.queue.takenCount ?? 0,
    };
  },
);

export const counts: Operation<QueueName, QueueCounts> = operation(
  'queue.counts',
  { name: aName },
  (state, { name }) => countsOf(state.queues.get(name)),
);

export const listFailed: Operation<QueueName & { offset: number; limit: number }, StoredFailure[]> =
  operation(
    'queue.failed',
    { name: aName, offset: aNumber(), limit: aNumber(1, 1_000) },
    (state, { name, offset, limit }) => {
      const found: StoredFailure[] = [];
      let [position, length] = [0, 0];
      for (const failure of state.queues.get(name)?.extension?.failed.values() ?? []) {
        if (position++ < offset) continue;
        length += failure.item.json.length;
        if (found.push(failure) === limit || length >= listLengthMax) break;
      }
      return found;
    },
  );

const freeing = [take, finish, fail, exchange, retryFailed, removeFailed];

export const queueOperations: Operations = {
  commands: [push, add, addAll, wake, ...freeing],
  freeing,
  queries: [size, counts, listFailed, switched],
  internal: [wake],
};

export function countsOf(queue: StoredQueue | undefined): QueueCounts {
  return {
    ready: queue === undefined ? 0 : countReady(queue),
    taken: queue?.takenCount ?? 0,
    delayed: queue?.extension?.delayedCount ?? 0,
    failed: queue?.extension?.failed.size ?? 0,
  };
}

function tryEndAttempt(
  state: State,
  { id, log }: { readonly id: LeaseId; readonly log?: Log },
  end: (scope: QueueScope, item: StoredItem) => void,
): boolean {
  const lease = leaseOf(state, id);
  const scope = lease && queueScopeOf(state, lease.name, log);
  if (lease?.item === undefined || scope === undefined) return false;
  state.leases.delete(id.token);
  end(scope, lease.item);
  return true;
}

/** A command for one failed job. Its result is whether the job was among the failed ones. */
function failedOperation(
  kind: string,
  move: (scope: QueueScope, item: StoredItem) => void,
): Operation<QueueName & { id: number }, boolean> {
  return laterOperation(kind, { name: aName, id: aNumber() }, (state, { name, id }, log) => {
    const scope = queueScopeOf(state, name, log);
    const item = scope && removeFailedItem(scope, id);
    if (scope !== undefined && item !== undefined) move(scope, item);
    return item !== undefined;
  });
}
