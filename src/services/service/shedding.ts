// A service may keep data that it can do without, and drop (shed) it while a node's memory is full.
// It reports the size of that data in its agenda, and the leader appends a step when some must go.
// Only the service of the workflows does this.

import { sheddingMs } from '../../ports/service-steps.ts';
import { encodeValue } from './formats.ts';
import type { ServiceStore } from './store.ts';
import type { Version } from './versions.ts';

/** What such a service has under `sheddingKey`. The service must be keyed and in memory. */
interface Shedding {
  /** The bytes of each kind of data that can go. The kind with the lowest rank goes first. */
  readonly sizesOf: (state: unknown) => readonly number[];
  /** The inputs for `command` that drop half of one kind, at most one for each key. */
  readonly plan: (state: unknown, rank: number, timeMs: number) => readonly { key: string }[];
  readonly command: string;
}

const sheddingKey = Symbol.for('kommander.shedding');

/** Undefined if this version of the service drops nothing. */
export function sheddableBytesOf(
  store: ServiceStore,
  version: Version,
): readonly number[] | undefined {
  return sheddingOf(version)?.sizesOf(store.state);
}

/** Gives each key a timer of its own, so that no entry has to drop the data of all keys. */
export function beginShedding(store: ServiceStore, version: Version, rank: number): void {
  const shedding = sheddingOf(version);
  if (shedding === undefined) return;
  const { command, plan } = shedding;
  const { timeMs } = store.header;
  const inputs = plan(store.state, rank, timeMs);
  for (const [at, input] of inputs.entries()) {
    const dueMs = timeMs + Math.floor((sheddingMs * at) / inputs.length);
    store.timers.set({ key: input.key, id: command, dueMs, command, input: encodeValue(input) });
  }
}

function sheddingOf({ definition }: Version): Shedding | undefined {
  return Reflect.get(definition, sheddingKey) as Shedding | undefined;
}
