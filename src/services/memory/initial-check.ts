// Each replica calls `initial` for itself, so it must give all of them the same. Comparing two
// calls also finds what draws nothing at that moment, such as a pool of random bytes or a counter,
// and lets a draw pass that does not reach the state.

import { invalidOption } from '../../base/errors.ts';
import type { Runner } from '../service/command-sources.ts';
import type { Version } from '../service/versions.ts';
import type { StateStore } from '../state/state-store.ts';
import { initialState } from './contents.ts';

/**
 * @param store a spare one, for the digests
 * @param run gives each call the same clock and numbers
 * @throws INVALID_OPTION
 */
export function checkInitial(version: Version, store: StateStore<object>, run: Runner): void {
  const digestOf = (): Buffer =>
    Buffer.concat([...(store.digest(run(() => initialState(version))) ?? [])]);
  if (digestOf().equals(digestOf())) return;
  throw invalidOption(
    'initial',
    'gives another state at each call, so each replica would begin with its own. For a random value, call crypto.randomUUID() there, which gives all replicas the same, or pass the value to a command',
  );
}
