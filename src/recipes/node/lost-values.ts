// Keeps tokens, item ids and revisions from being issued twice after a restore or a recovery has
// lost the latest ones. The log of such a cluster leaves out at least `epochEntries` indexes, so
// its first command finds the state in an earlier epoch, and moves the counters past every value
// that can have been issued. An epoch is a block of `epochEntries` log indexes; `state.era` is the
// last one seen. Sequences continue without a gap, as they promise.

import { type CommandEntry, timestampWallMs } from '../../index.ts';
import { skipRevisions } from '../maps/history.ts';
import type { State } from '../state.ts';

const epochEntries = 2 ** 40;
/** How far the counters skip if the clock is of no use. */
const fallbackSkip = 2 ** 40;
/** A clock beyond this time, in the year 2112, is wrong, and would use up the safe integers. */
const microsecondsMax = 2 ** 52;

/** Called before every command. */
export function skipLostValues(state: State, { index, timestamp }: CommandEntry): void {
  const epoch = Math.floor(index / epochEntries);
  if (epoch <= (state.era ?? 0)) return;
  state.era = epoch;
  const last = Math.max(state.lastToken, state.lastItemId, state.revision);
  // Jump to the time in microseconds. No counter grows by a million per second, so that exceeds
  // every value issued so far, even by another cluster that was restored from the same backup.
  const microseconds = timestampWallMs(timestamp) * 1_000;
  const isTimeUsable = last < microseconds && microseconds < microsecondsMax;
  const floor = isTimeUsable ? microseconds : last + fallbackSkip + (index % fallbackSkip);
  state.lastToken = floor;
  state.lastItemId = floor;
  skipRevisions(state, floor);
}
