// Finds and lists the jobs of a queue. Jobs are not indexed by id, because that would slow every
// push. So a search reads the whole queue.
//
// The first ready jobs are in `queue.ready`. The optional `queue.extension` has the other ready
// jobs (`backlog`), the delayed jobs and the failed ones. A job that a worker has taken is stored
// in that worker's lease, alone (`item`) or with others (`batch`).

import type { JobState } from '../queues/types.ts';
import type { StoredItem } from '../state.ts';
import { findItem, itemsOf } from './list.ts';
import type { QueueScope } from './store.ts';

/**
 * A job and its state. `dueMs` is set if it is delayed, `owner` if it is taken, and `error` and
 * `failedAtMs` if it has failed.
 */
export interface FoundItem {
  readonly item: StoredItem;
  readonly state: JobState;
  readonly dueMs?: number;
  readonly owner?: string;
  readonly error?: string;
  readonly failedAtMs?: number;
}

export function findJob(scope: QueueScope, id: number): FoundItem | undefined {
  const { ready, extension } = scope.queue;
  const failure = extension?.failed.get(id);
  if (failure !== undefined) return { ...failure, state: 'failed' };
  for (const found of jobsIn(scope, 'taken')) if (found.item.id === id) return found;
  for (const item of ready.values()) if (item.id === id) return { item, state: 'ready' };
  for (const [dueMs, list] of extension?.delayed ?? []) {
    const item = findItem(list, id);
    if (item !== undefined) return { item, state: 'delayed', dueMs };
  }
  const item = extension && findItem(extension.backlog, id);
  return item && { item, state: 'ready' };
}

export function* jobsIn(
  { state: { leases }, name, queue }: QueueScope,
  state: JobState,
): Generator<FoundItem> {
  const { ready, extension } = queue;
  if (state === 'ready') {
    for (const item of ready.values()) yield { item, state };
    for (const item of extension ? itemsOf(extension.backlog) : []) yield { item, state };
  } else if (state === 'delayed') {
    for (const [dueMs, list] of extension?.delayed ?? [])
      for (const item of itemsOf(list)) yield { item, state, dueMs };
  } else if (state === 'failed') {
    for (const failure of extension?.failed.values() ?? []) yield { ...failure, state };
  } else {
    for (const { name: leaseName, item: singleItem, batch, nodeId: owner } of leases.values())
      for (const item of leaseName === name ? (batch?.items.values() ?? [singleItem]) : [])
        if (item !== undefined) yield { item, state, owner };
  }
}
