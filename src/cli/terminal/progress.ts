// Progress of long work, on standard error. A terminal gets one line that is redrawn and
// disappears; a log gets a line now and then. Quick work shows nothing.

import type { Command } from 'commander';
import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { systemClock } from '../../time/system-clock.ts';
import { isJson, jsonLine, printError, setStatusLine } from './output.ts';
import { oneLine } from './table.ts';

const redrawMs = 500;
const logMs = 10_000;
const pollMs = 2_000;

/** Says how far the work is: `3 of 8 partitions`. A call is cheap. */
export type Progress = (state: string) => void;

/** Shows `task`, the latest state and the time that has passed, until `work` ends. */
export async function withProgress<Result>(
  command: Command,
  task: string,
  work: (progress: Progress) => Promise<Result>,
): Promise<Result> {
  const wantsJson = isJson(command);
  const isRedrawn = !wantsJson && process.stderr.isTTY && process.env.TERM !== 'dumb';
  const everyMs = isRedrawn ? redrawMs : logMs;
  const startMs = systemClock.monotonicMs();
  let dueMs = startMs + everyMs;
  let timer = systemClock.setTimer(everyMs, draw);
  let text = task;

  function draw(): void {
    const nowMs = systemClock.monotonicMs();
    const seconds = Math.floor((nowMs - startMs) / 1_000);
    const line = oneLine(`${text} (${seconds} s)`);
    if (isRedrawn) setStatusLine(line);
    else printError(wantsJson ? jsonLine({ progress: text, seconds }) : `${line}\n`);
    dueMs = nowMs + everyMs;
    timer.cancel();
    timer = systemClock.setTimer(everyMs, draw);
  }

  try {
    return await work((state) => {
      text = `${task}: ${state}`;
      // Work that never yields to the event loop keeps the timer from firing, so draw here too.
      if (systemClock.monotonicMs() >= dueMs) draw();
    });
  } finally {
    dueMs = Number.POSITIVE_INFINITY;
    timer.cancel();
    setStatusLine(undefined);
  }
}

/**
 * Calls `poll` now and then until `work` ends, for work that a node does. A poll that gets no
 * answer is skipped.
 */
export async function withPolling<Result>(
  work: Promise<Result>,
  poll: (signal: AbortSignal) => Promise<void>,
): Promise<Result> {
  const ended = new AbortController();
  const { signal } = ended;
  const polling = async (): Promise<never> => {
    for (;;) {
      await sleep(systemClock, pollMs);
      signal.throwIfAborted();
      await poll(signal).catch((error: unknown) => {
        if (!isKommanderError(error)) throw error;
      });
    }
  };
  try {
    return await Promise.race([work, polling()]);
  } finally {
    ended.abort();
  }
}
