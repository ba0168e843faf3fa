// A service may keep its data within the memory that the nodes have. Memory is not replicated, so
// the leader tells it that room by a step. Only the service of the workflows does this.

import type { Room, RoomFacts } from '../../ports/service-steps.ts';
import { encodeValue } from './formats.ts';
import type { ServiceStore } from './store.ts';
import type { Version } from './versions.ts';

/** What such a service has under `roomKey`. The service must be keyed and in memory. */
interface RoomKeeping {
  readonly factsOf: (state: unknown, timeMs: number) => RoomFacts | undefined;
  /** The inputs for `command`, at most one for each key. */
  readonly plan: (state: unknown, room: Room, timeMs: number) => readonly { key: string }[];
  readonly command: string;
}

const roomKey = Symbol.for('kommander.room');

/** Undefined if this version of the service needs no room told. */
export function roomFactsOf(store: ServiceStore, version: Version): RoomFacts | undefined {
  return keepingOf(version)?.factsOf(store.state, store.header.timeMs);
}

/** Gives each key that has something to do a timer, because only commands change the state. */
export function tellRoom(store: ServiceStore, version: Version, step: Room): void {
  const keeping = keepingOf(version);
  if (keeping === undefined) return;
  const { command, plan } = keeping;
  const { runBytes, unsettledBytes } = step;
  const dueMs = store.header.timeMs;
  for (const input of plan(store.state, { runBytes, unsettledBytes }, dueMs))
    store.timers.set({ key: input.key, id: command, dueMs, command, input: encodeValue(input) });
}

function keepingOf({ definition }: Version): RoomKeeping | undefined {
  return Reflect.get(definition, roomKey) as RoomKeeping | undefined;
}
