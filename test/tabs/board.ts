// The service of the test of tabs: a counter for each room. It imports the built library, as the
// servers that run it do.

import { z } from 'zod';
import type * as library from '../../src/index.ts';

const built = new URL('../../dist/index.js', import.meta.url).href;
const { command, defineMachine, query } = (await import(built)) as typeof library;
const ofRoom = { input: z.string(), key: (room: string) => room, public: true } as const;

export const board = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    add: command(ofRoom, (rooms, room) => {
      rooms.set(room, (rooms.get(room) ?? 0) + 1);
    }),
  },
  queries: { count: query(ofRoom, (rooms, room) => rooms.get(room) ?? 0) },
});
