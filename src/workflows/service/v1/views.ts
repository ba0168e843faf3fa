// What the commands of version 1 answer about a run.

import { type Ending, type Entry, isEnd, type Run } from './state.ts';

/** The end of a history, and its whole length. */
export interface Tail {
  readonly length: number;
  readonly entries: readonly Entry[];
}

/** A run as a worker needs it. */
export interface Script extends Tail {
  readonly run: string;
  readonly uid: string;
  readonly stamp: string;
  readonly input?: unknown;
  readonly repeats?: ReadonlyMap<string, number> | undefined;
}

export interface Claim extends Script {
  readonly token: number;
  /** A step may have been running on a worker that has fallen silent. */
  readonly wasLost: boolean;
}

/** Most workers have seen a run before, or it is short. The others ask for the rest. */
const tailSize = 4_096;

/** The last entries from `from` on that have `sizeMax` bytes together. */
export function tailOf({ history }: Run, from = 0, sizeMax: number = tailSize): Tail {
  let at = history.length;
  for (let size = 0; at > from; at--) {
    size += (history[at - 1] as Entry).size;
    if (size > sizeMax) break;
  }
  return { length: history.length, entries: history.slice(at) };
}

export function scriptOf(run: Run): Script {
  const { key, uid, stamp, input, repeats } = run;
  return { run: key, uid, stamp, input, repeats, ...tailOf(run) };
}

export function endingOf({ key, stamp, status, result, error }: Run): Ending | undefined {
  return isEnd(status) ? { run: key, stamp, status, result, error } : undefined;
}
