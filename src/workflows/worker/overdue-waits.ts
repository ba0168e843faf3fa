// A timeout counts from the run's time, so it can be over before its wait begins, if the run has
// waited for a worker. The service would then pass over a signal that has come meanwhile, such as
// a cancellation. So a wait whose signal is there already counts from its write, and takes it.

import type { Link } from '../link.ts';
import type { Replay } from './replay.ts';
import { type RequestedTask, signalsOf } from './tasks.ts';

/** The waits for signals that are about to begin, and whose time is over by the worker's clock. */
export function overdueWaitsOf(link: Link, { invocation }: Replay): RequestedTask[] {
  const overdue: RequestedTask[] = [];
  for (const { name, kind, wait } of invocation.tasksToStart) {
    const asked = kind === 'signal' ? invocation.open.get(name) : undefined;
    if (asked?.fromMs === undefined) continue;
    if (asked.fromMs + (wait?.afterMs ?? 0) <= link.clock.wallMs()) overdue.push(asked);
  }
  return overdue;
}

/** Call it before the waits are written. */
export async function extendForUnreadSignals(
  link: Link,
  { script }: Replay,
  waits: readonly RequestedTask[],
): Promise<void> {
  const queue = await link.unreadSignalsOf(script);
  for (const wait of waits)
    if (queue.some(({ name }) => signalsOf(wait.task).includes(name))) wait.fromMs = undefined;
}
