// A service with something of everything that the routes of services must handle.

import { z } from 'zod';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';

const Seats = z.object({ show: z.string().max(100), seats: z.int().positive() });
const key = ({ show }: { readonly show: string }): string => show;

export const shop = defineMachine({
  initial: () => ({ free: new Map<string, number>(), notes: new Map<string, unknown>() }),
  keyed: true,
  commands: {
    offer: command({ input: Seats, key, public: true }, (state, { show, seats }) => {
      state.free.set(show, (state.free.get(show) ?? 0) + seats);
      return state.free.get(show);
    }),
    book: command(
      {
        input: Seats,
        key,
        public: true,
        result: z.object({ free: z.int() }),
        refusals: { SOLD_OUT: z.object({ free: z.int() }) },
      },
      (state, { show, seats }, context) => {
        const free = state.free.get(show) ?? 0;
        if (free < seats) return context.refuse('SOLD_OUT', { free });
        state.free.set(show, free - seats);
        return { free: free - seats };
      },
    ),
    note: command(
      { input: unchecked<{ show: string; note: unknown }>(), key, public: true },
      (state, { show, note }) => {
        if (note === 'throw') throw new Error('no such note');
        state.notes.set(show, note);
        return note;
      },
    ),
    open: command(
      {
        input: z.object({ show: z.string().default(() => crypto.randomUUID()) }),
        key,
        public: true,
      },
      (state, { show }) => {
        state.free.set(show, 0);
        return show;
      },
    ),
    reset: command({ input: z.string(), key: (show) => show }, (state, show) => {
      state.free.delete(show);
    }),
  },
  queries: {
    free: query(
      { input: z.string(), key: (show) => show, public: true, result: z.int() },
      (state, show) => state.free.get(show) ?? 0,
    ),
    noteOf: query({ input: z.string(), key: (show) => show, public: true }, (state, show) =>
      state.notes.get(show),
    ),
    total: query(
      { public: true, combine: (parts: number[]) => parts.reduce((sum, part) => sum + part) },
      (state) => [...state.free.values()].reduce((sum, free) => sum + free, 0),
    ),
  },
  authorize(call) {
    if (call.key === 'broken') throw new Error('a secret of the hook');
    if (call.key === 'later') return Promise.resolve(call.kind === 'query');
    return call.name !== 'book' || (call.input as { seats: number }).seats !== 13;
  },
});
