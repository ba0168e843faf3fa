// Interns the states that a linearizability search has visited: each gets a number, so that the
// rest of the search compares only numbers. States that the model calls equal share a number.

import { isDeepStrictEqual } from 'node:util';
import type { SequentialModel } from './history.ts';

/** Bytes that a state costs beside its hash, roughly. */
const stateOverheadBytes = 128;

export interface StateTable<State> {
  /** By number. */
  readonly states: State[];
  /** Another state with the same hash, or -1, by number. */
  readonly nextWithSameHash: number[];
  readonly firstByHash: Map<string, number>;
  hash(state: State): string;
  equals(a: State, b: State): boolean;
  /** An estimate, which assumes that a state is about as large as its hash. */
  bytes: number;
}

export function stateTable<State>(
  model: SequentialModel<State, unknown, unknown>,
): StateTable<State> {
  return {
    states: [],
    nextWithSameHash: [],
    firstByHash: new Map(),
    hash: (state) => model.hash?.(state) ?? jsonHash(state),
    equals: equalityOf(model),
    bytes: 0,
  };
}

/** The number of `state`, which is kept when it is new. */
export function numberOfState<State>(table: StateTable<State>, state: State): number {
  const { states, nextWithSameHash, firstByHash } = table;
  const hash = table.hash(state);
  const first = firstByHash.get(hash) ?? -1;
  for (let at = first; at >= 0; at = nextWithSameHash[at] as number) {
    if (table.equals(states[at] as State, state)) return at;
  }
  const number = states.length;
  states.push(state);
  nextWithSameHash.push(first);
  firstByHash.set(hash, number);
  // The hash and the state, two bytes a character.
  table.bytes += 4 * hash.length + stateOverheadBytes;
  return number;
}

function equalityOf<State>(
  model: SequentialModel<State, unknown, unknown>,
): (a: State, b: State) => boolean {
  if (model.equals !== undefined) return (a, b) => model.equals?.(a, b) ?? false;
  if (model.hash !== undefined) return () => true;
  // Different states can have the same JSON, for example with undefined fields, NaN or a Map.
  return (a, b) => Object.is(a, b) || isDeepStrictEqual(a, b);
}

function jsonHash(state: unknown): string {
  if (typeof state === 'bigint') return String(state);
  return JSON.stringify(state) ?? String(state);
}
