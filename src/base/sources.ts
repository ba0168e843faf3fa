// Says where `Date`, `Math.random` and the random functions of `crypto` get their values at this
// moment: from the host, or from the *sources* of a command, a workflow or a check.
// `time/global-sources.ts` makes these functions ask.

import { sharedValue } from './copies.ts';

/** A function that reads the clock or draws random values. */
export type Reader = (...args: never[]) => unknown;

/** What stands in for the host. Undefined means that the caller gets the host's value after all. */
export interface Sources {
  /** Whether the globals `Date` and `Math` stay the host's objects, so `new Date()` asks nobody. */
  readonly keepsGlobals?: boolean;
  /** @param reader the function that was called, and `name` its name, such as `Date.now` */
  timeMs(name: string, reader: Reader): number | undefined;
  /** For `Math.random`. */
  fraction(name: string, reader: Reader): number | undefined;
  /** For a function of `crypto`: returns or throws in its place. `draw` calls the real one. */
  secret(name: string, reader: Reader, draw: () => unknown, args: readonly unknown[]): unknown;
}

interface SourceState {
  present: Sources | undefined;
  /** In effect whenever no others are. */
  background: Sources | undefined;
  /** Called when `Date` must be replaced or put back. Set when the globals are wrapped. */
  onChange: ((isReplaced: boolean) => void) | undefined;
}

/** All copies of the package in a thread share it, so that the globals are wrapped once. */
export const sourceState: SourceState = sharedValue<SourceState>('sources', {
  present: undefined,
  background: undefined,
  onChange: undefined,
});

/** Puts sources into effect, or none. @returns the earlier ones, which the caller must put back */
export function useSources(sources: Sources | undefined): Sources | undefined {
  const earlier = sourceState.present;
  const present = sources ?? sourceState.background;
  sourceState.present = present;
  const isReplaced = replacesGlobals(present);
  if (isReplaced !== replacesGlobals(earlier)) sourceState.onChange?.(isReplaced);
  return earlier;
}

function replacesGlobals(sources: Sources | undefined): boolean {
  return sources !== undefined && sources.keepsGlobals !== true;
}

/** For code of the library that a command or workflow may have called, such as a logger. */
export function withHostSources<Result>(run: () => Result): Result {
  if (sourceState.present === undefined) return run();
  const earlier = useSources(undefined);
  try {
    return run();
  } finally {
    useSources(earlier);
  }
}
