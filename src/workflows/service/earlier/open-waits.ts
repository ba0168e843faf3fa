// Delivers signals for a `save` without `listening`, which does not say which waits have lost a
// race. Logs have such commands even of runs with waits for signals. Every open wait may then take
// its signal.

import { deliverSignal, endOverdue, hasBacklog, isFor } from '../signals.ts';
import type { Run, Turn } from '../state.ts';

/**
 * Before the changes of the write are added, the open waits end as they would have when their
 * signals and timers came.
 */
export function serveOpenWaits(turn: Turn, run: Run): void {
  if (!hasBacklog(run)) return;
  for (const signal of run.signals?.slice() ?? []) {
    endOverdue(turn, run, signal.atMs ?? 0);
    // An earlier wait may be one that a deployment has removed, and whose end nobody awaits.
    const wait = run.waits?.findLast((each) => isFor(each, signal));
    if (wait !== undefined) deliverSignal(turn, run, { signal, wait });
  }
  endOverdue(turn, run, Infinity);
}

/** After the changes of the write, each new wait takes its oldest signal. */
export function serveNewWaits(turn: Turn, run: Run): void {
  if (!hasBacklog(run)) return;
  for (const wait of run.waits?.slice() ?? []) {
    const signal = run.signals?.find((each) => isFor(wait, each));
    if (signal !== undefined) deliverSignal(turn, run, { signal, wait });
  }
}
