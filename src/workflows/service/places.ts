// The concurrency limits of workflows, as FIFO semaphores. A place is one permit. Each limit has a
// name, which the code also calls `place`, and is kept in the shard of that name.

import { hasRule } from './earlier/rules.ts';
import { type Entering, type Leaving, sendAnswer } from './messages.ts';
import { type Address, type AnyShard, limits, type Turn } from './state.ts';

/** Queues a run for a place. One that has continued as new keeps the place that it holds. */
export function requestPlace(turn: Turn, { place, limit, from, holdingAncestors }: Entering): void {
  const { shard } = turn;
  const { places } = shard;
  const semaphore = places.get(place) ?? {
    limit,
    holders: new Set<string>(),
    queue: new Map<string, Address>(),
  };
  places.set(place, semaphore);
  // The latest request sets the limit, because it is likely to come from the newest code.
  semaphore.limit = limit;
  if (semaphore.holders.has(from.run)) sendAnswer(turn, { ...from, state: 'done' });
  else semaphore.queue.set(from.run, from);
  grantPlaces(turn, place);
  if (
    !hasRule(turn.version, 'tracksHoldingAncestors') ||
    holdingAncestors === undefined ||
    !semaphore.queue.has(from.run)
  )
    return;
  shard.queuedChildren ??= new Map();
  const children = shard.queuedChildren.get(place) ?? new Map<string, readonly string[]>();
  shard.queuedChildren.set(place, children.set(from.run, holdingAncestors));
}

/** Gives a run's place to the next in the queue. */
export function releasePlace(turn: Turn, { place, run }: Leaving): void {
  const semaphore = turn.shard.places.get(place);
  semaphore?.holders.delete(run);
  dequeue(turn.shard, { place, run });
  grantPlaces(turn, place);
}

/** The limits at which every holder has a descendant in the queue. */
export function deadlockedPlaces({ places, queuedChildren }: AnyShard): string[] {
  return [...(queuedChildren ?? [])].flatMap(([place, children]) => {
    const ancestors = new Set([...children.values()].flat());
    const holders = [...(places.get(place)?.holders ?? [])];
    return holders.every((run) => ancestors.has(run)) ? place : [];
  });
}

function dequeue({ places, queuedChildren }: AnyShard, { place, run }: Leaving): void {
  places.get(place)?.queue.delete(run);
  const children = queuedChildren?.get(place);
  if (children?.delete(run) && children.size === 0) queuedChildren?.delete(place);
}

function grantPlaces(turn: Turn, place: string): void {
  const semaphore = turn.shard.places.get(place);
  if (semaphore === undefined) return;
  const holdersMax = Math.min(semaphore.limit, semaphore.holders.size + limits.batchCountMax);
  for (const [run, to] of semaphore.queue) {
    if (semaphore.holders.size >= holdersMax) break;
    dequeue(turn.shard, { place, run });
    semaphore.holders.add(run);
    sendAnswer(turn, { ...to, state: 'done' });
  }
  if (semaphore.holders.size === 0) turn.shard.places.delete(place);
}
