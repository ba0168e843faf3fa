// The concurrency limits of workflows, as FIFO semaphores. A place is one permit. Each limit has a
// name, which the code also calls `place`, and is kept in the shard of that name.

import { type Entering, type Leaving, sendAnswer } from './messages.ts';
import { type Address, limits, type Turn } from './state.ts';

/** Queues a run for a place. One that has continued as new keeps the place that it holds. */
export function requestPlace(turn: Turn, { place, limit, from }: Entering): void {
  const { places } = turn.shard;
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
}

/** Gives a run's place to the next in the queue. */
export function releasePlace(turn: Turn, { place, run }: Leaving): void {
  const semaphore = turn.shard.places.get(place);
  semaphore?.holders.delete(run);
  semaphore?.queue.delete(run);
  grantPlaces(turn, place);
}

function grantPlaces(turn: Turn, place: string): void {
  const semaphore = turn.shard.places.get(place);
  if (semaphore === undefined) return;
  const holdersMax = Math.min(semaphore.limit, semaphore.holders.size + limits.batchCountMax);
  for (const [run, to] of semaphore.queue) {
    if (semaphore.holders.size >= holdersMax) break;
    semaphore.queue.delete(run);
    semaphore.holders.add(run);
    sendAnswer(turn, { ...to, state: 'done' });
  }
  if (semaphore.holders.size === 0) turn.shard.places.delete(place);
}
