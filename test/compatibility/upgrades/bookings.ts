// The services whose data release 0.3.0 has stored: the same commands on a state in memory and on
// one in SQLite. They keep what the context and SQL have drawn, so every later release must draw
// the same from the same log. The release ran versions 1 and 2, whose behaviour must not change.

import {
  type CommandContext,
  command,
  defineMachine,
  query,
  unchecked,
} from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';

type Named = { readonly show: string; readonly id: string };
export type Order = Named & { readonly seats: number; readonly holdMs: number };
export type Booking = Named & {
  seats: number;
  readonly code: string;
  readonly draw: number;
  readonly timeMs: number;
  readonly version: number;
};

export const kinds = ['memory', 'sqlite'] as const;
export type Kind = (typeof kinds)[number];

/** Both kinds have the same handle, because their states show in no call. */
export type Services = Readonly<Record<Kind, ReturnType<typeof inMemory>>>;

/** What each migration adds to every booking, so that one that runs twice or never shows. */
export const migratedSeats = 100;

const events = { booked: unchecked<Booking>(), released: unchecked<{ id: string }>() };
type Context = CommandContext<typeof events>;

interface Keeping<State> {
  add(state: State, booking: Booking): void;
  remove(state: State, named: Named): void;
  all(this: void, state: State): Booking[];
}

/** A version of both services, with all earlier ones. */
export function servicesOf(version: number): Services {
  const previous = version > 1 ? servicesOf(version - 1) : undefined;
  return {
    memory: inMemory(version, previous?.memory),
    sqlite: inSqlite(version, previous?.sqlite) as object as Services['memory'],
  };
}

export function byId<Item extends { readonly id: string }>(items: readonly Item[]): Item[] {
  return items.toSorted((one, other) => (one.id < other.id ? -1 : 1));
}

type Shows = Map<string, Booking[]>;

function inMemory(version: number, previous: object | undefined) {
  return defineMachine({
    keyed: true,
    initial: (): Shows => new Map(),
    ...definitionOf<Shows>(version, {
      add: (shows, booking) =>
        shows.set(booking.show, [...(shows.get(booking.show) ?? []), { ...booking }]),
      remove: (shows, { show, id }) =>
        shows.set(show, shows.get(show)?.filter((each) => each.id !== id) ?? []),
      all: (shows) => [...shows.values()].flat(),
    }),
    ...(previous && {
      previous: previous as never,
      migrate(shows: Shows) {
        for (const booking of [...shows.values()].flat()) booking.seats += migratedSeats;
      },
    }),
  });
}

const schema = `CREATE TABLE bookings (show TEXT, id TEXT, seats INTEGER, code TEXT, draw REAL, timeMs INTEGER, version INTEGER,
  dice INTEGER DEFAULT (abs(random() % 1000000)), at TEXT DEFAULT CURRENT_TIMESTAMP, PRIMARY KEY (show, id))`;

function inSqlite(version: number, previous: object | undefined) {
  return defineMachine({
    initial: sqlite({ schema, keys: { bookings: 'show' } }),
    ...definitionOf<Database>(version, {
      add: (db, booking) =>
        db.run(
          'INSERT INTO bookings (show, id, seats, code, draw, timeMs, version) VALUES (:show, :id, :seats, :code, :draw, :timeMs, :version)',
          booking,
        ),
      remove: (db, named) => db.run('DELETE FROM bookings WHERE show = :show AND id = :id', named),
      all: (db) => db.all<Booking>('SELECT * FROM bookings').map((row) => ({ ...row })),
    }),
    ...(previous && {
      previous: previous as never,
      migrate: `UPDATE bookings SET seats = seats + ${migratedSeats}`,
    }),
  });
}

function definitionOf<State>(version: number, keeping: Keeping<State>) {
  const byShow = { key: ({ show }: { readonly show: string }) => show };
  const book = command(byShow, (state: State, order: Order, context: Context) => {
    const { show, id, seats, holdMs } = order;
    if (seats > 9) return context.refuse('SOLD_OUT', { free: 9 });
    const drawn = { code: context.newId(), draw: context.random(), timeMs: context.timeMs };
    const booking = { show, id, seats, ...drawn, version };
    keeping.add(state, booking);
    context.emit('booked', booking);
    context.setTimer(id, { afterMs: holdMs }, 'release', { show, id });
    return booking;
  });
  const pay = command(byShow, (_: State, { id }: Named, context: Context) =>
    context.cancelTimer(id),
  );
  const release = command(byShow, (state: State, named: Named, context: Context) => {
    keeping.remove(state, named);
    context.emit('released', { id: named.id });
  });
  const all = query({ combine: (parts: Booking[][]) => byId(parts.flat()) }, keeping.all);
  const journal = { keptBytes: 4_000_000 };
  return { version, events, journal, commands: { book, pay, release }, queries: { all } };
}
