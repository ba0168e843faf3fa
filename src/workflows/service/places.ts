// The limits of concurrency. A place is the right of one run to proceed under a limit. Each limit
// has a name, which the code also calls `place`, and is kept in the shard of that name. It gives
// its places to runs in the order in which they have asked.

import { type Entering, type Leaving, sendAnswer } from './messages.ts';
import { type Address, limits, type Turn } from './state.ts';

/** Queues a run for a place. One that has continued as new keeps the place that it holds. */
export function enter(turn: Turn, { place, limit, from }: Entering): void {
  const { places } = turn.shard;
  const own = places.get(place) ?? {
    limit,
    holders: new Set<string>(),
    queue: new Map<string, Address>(),
  };
  places.set(place, own);
  // The latest request sets the limit, because it is likely to come from the newest code.
  own.limit = limit;
  if (own.holders.has(from.run)) sendAnswer(turn, { ...from, state: 'done' });
  else own.queue.set(from.run, from);
  admit(turn, place);
}

/** Gives a run's place to the next in the queue. */
export function leave(turn: Turn, { place, run }: Leaving): void {
  const own = turn.shard.places.get(place);
  own?.holders.delete(run);
  own?.queue.delete(run);
  admit(turn, place);
}

function admit(turn: Turn, place: string): void {
  const own = turn.shard.places.get(place);
  if (own === undefined) return;
  const holdersMax = Math.min(own.limit, own.holders.size + limits.batchCountMax);
  for (const [run, to] of own.queue) {
    if (own.holders.size >= holdersMax) break;
    own.queue.delete(run);
    own.holders.add(run);
    sendAnswer(turn, { ...to, state: 'done' });
  }
  if (own.holders.size === 0) turn.shard.places.delete(place);
}
