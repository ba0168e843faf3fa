// What a shard (a hash bucket of workflow runs) does after `kommander recover`. The messages that
// the recovery's plan lists have run again by then. But the plan cannot list a message whose
// entries survive only as part of a snapshot, and a lost signal leaves no trace. So every wait that
// may lack its answer causes a finding until it ends, or until an operator retries its run.

import { unpackRun } from './packed-runs.ts';
import { runAt } from './shard-runs.ts';
import { type Entry, isEnd, limits, lineOf, serviceName, shardOf, type Turn } from './state.ts';

/** A run that has a slot (`place`) under a limit of concurrency, or awaits one. */
export interface Holder {
  readonly place: string;
  readonly run: string;
}

/** What a recovery tells a shard. */
export interface Recovered {
  readonly key: string;
  /** Whether any partition of this service may have lost writes. */
  readonly hasLostWrites: boolean;
}

/**
 * Records in the workflow's index (`line.doubted`) the waits whose answer may be lost. A wait with
 * a timer is left out, because it ends by itself.
 */
export function recovered(turn: Turn, { hasLostWrites }: Recovered): void {
  const { shard } = turn;
  const isInDoubt = ({ kind, dueMs }: Entry): boolean =>
    kind === 'call' || (hasLostWrites && dueMs === undefined);
  for (const [key, storedRun] of shard.runs) {
    // There may be millions, so the runs stay packed in the shard, and only a copy is unpacked.
    const run = typeof storedRun === 'string' ? unpackRun(key, storedRun) : storedRun;
    const names = isEnd(run.status) ? [] : (run.waits ?? []).filter(isInDoubt).map(nameIn);
    if (names.length === 0) continue;
    const line = lineOf(shard, run);
    line.doubted ??= new Map();
    line.doubted.set(key, new Set(names));
  }
  if (hasLostWrites) askHolders(turn);
}

function nameIn({ name }: Entry): string {
  return name;
}

/**
 * Asks the runs that hold or await a place to confirm it. A run that the recovery has lost would
 * otherwise never release its place. What one command may send is bounded, so only the first ones
 * are asked.
 */
function askHolders(turn: Turn): void {
  const places = [...turn.shard.places];
  const all = [
    ...places.flatMap(([place, { holders }]) => Array.from(holders, (run) => ({ place, run }))),
    ...places.flatMap(([place, { queue }]) => Array.from(queue.keys(), (run) => ({ place, run }))),
  ];
  for (const holder of all.slice(0, limits.batchCountMax / 2))
    send(turn, { command: 'confirmPlace', subject: holder.run }, holder);
}

/** Frees a place of which its run knows nothing. */
export function confirmPlace(turn: Turn, holder: Holder): void {
  if (runAt(turn.shard, holder.run)?.place !== holder.place)
    send(turn, { command: 'leave', subject: holder.place }, holder);
}

function send(
  { context }: Turn,
  { command, subject }: { readonly command: string; readonly subject: string },
  holder: Holder,
): void {
  context.send({ service: serviceName, command, key: shardOf(subject) }, holder);
}
