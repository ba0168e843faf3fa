// The store of a simulated state machine: a series of states, each with the index of its last
// entry. It outlives processes. The synced state stays, and a power loss leaves either that state
// or any later one.

import { must } from '../../../base/assert.ts';
import type { Random } from '../../../base/random.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { CrashKind } from './disk.ts';

export interface StoredState {
  /** The last entry that was applied to this state; 0 for none. */
  readonly index: LogIndex;
  /** The snapshot of the user's machine; undefined for its initial state. */
  readonly bytes: Uint8Array | undefined;
}

export interface MachineStore {
  synced: StoredState;
  /** Written since, oldest first. */
  unsynced: StoredState[];
  /** The last crash came between the deletion of a state and the restore of another. */
  isEmptied: boolean;
}

/** With so many unsynced states the store syncs by itself, as databases do. */
const unsyncedMax = 32;

const noState: StoredState = { index: 0, bytes: undefined };
/** The state of a machine that has deleted its data for a restore. It is compared by identity. */
export const deletedState: StoredState = { index: 0, bytes: undefined };

export function newMachineStore(): MachineStore {
  return { synced: noState, unsynced: [], isEmptied: false };
}

/** Copies the store for an image of the disk. */
export function copyMachineStore({ synced, unsynced, isEmptied }: MachineStore): MachineStore {
  return { synced, unsynced: [...unsynced], isEmptied };
}

/** The newest state, synced or not. */
export function presentState({ synced, unsynced }: MachineStore): StoredState {
  return unsynced.at(-1) ?? synced;
}

export function writeState(store: MachineStore, state: StoredState): void {
  if (store.unsynced.length === unsyncedMax) syncStates(store);
  store.unsynced.push(state);
}

export function syncStates(store: MachineStore): void {
  store.synced = presentState(store);
  store.unsynced = [];
}

/** Called when the process has died or the host has lost power. */
export function crashMachineStore(store: MachineStore, random: Random, kind: CrashKind): void {
  const states = [store.synced, ...store.unsynced];
  if (kind === 'power') {
    store.synced = must(states[random.below(states.length)], 'there is what was synced');
    store.unsynced = [];
  }
  store.isEmptied = presentState(store) === deletedState;
}
