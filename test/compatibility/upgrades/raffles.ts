// The services whose data release 0.13.0 has stored: the same commands on a state in memory and on
// one in SQLite. They keep all that they have drawn, so every later release must draw the same from
// the same log. Their behaviour must not change.

import { randomUUID } from 'node:crypto';
import {
  type CommandContext,
  command,
  defineMachine,
  query,
  unchecked,
} from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';

type Named = { key: string; name: string };
export type Lot = Named & { drawn: string };

interface Keeping<State> {
  all(state: State): Lot[];
  add(state: State, lot: Lot): unknown;
  clear(state: State, key: string): unknown;
  /** What the store itself can draw. */
  draw(state: State): unknown;
}

const events = { added: unchecked<Lot>() };
type Context = CommandContext<typeof events>;

const textOf = ({ key, name }: Named): string => `${key}/${name}`;

function inOrder(lots: readonly Lot[]): Lot[] {
  return lots.toSorted((one, other) => (textOf(one) < textOf(other) ? -1 : 1));
}

function operations<State>(keeping: Keeping<State>) {
  const byKey = { key: ({ key }: Named) => key };
  const define = <Result>(run: (state: State, named: Named, context: Context) => Result) =>
    command(byKey, run);
  function add(state: State, { key, name }: Named, context: Context, ...more: unknown[]): Lot {
    const drawn = [context.newId(), context.random(), context.timeMs, keeping.draw(state), ...more];
    const lot = { key, name, drawn: JSON.stringify(drawn) };
    keeping.add(state, { ...lot });
    context.emit('added', lot);
    return lot;
  }
  /** A command that changes all that it can, and that the release has undone for its `fault`. */
  const undone = (fault: (state: State, named: Named, context: Context) => void) =>
    define((state, named, context) => {
      keeping.clear(state, named.key);
      add(state, named, context);
      context.setTimer(named.name, { afterMs: 0 }, 'draw', named);
      fault(state, named, context);
    });
  const commands = {
    draw: define((state, named, context) => add(state, named, context)),
    stamp: define((state, named, context) => {
      const read = [Date.now(), new Date(), Math.random(), Math.random(), context.random()];
      return add(state, named, context, ...read);
    }),
    clear: define((state, { key }) => void keeping.clear(state, key)),
    refuse: undone((_state, _named, context) => context.refuse('SOLD_OUT')),
    fail: undone(() => {
      throw new Error('the drum is stuck');
    }),
    stray: undone((state, named) =>
      keeping.add(state, { ...named, key: 'another key', drawn: '' }),
    ),
    forge: undone(() => {
      try {
        randomUUID();
      } catch {
        // The release has failed the command all the same.
      }
    }),
    plan: define((_state, named, context) =>
      context.setTimer(named.name, { afterMs: 0 }, 'award', named),
    ),
    award: define((state, named, context) => {
      add(state, named, context);
      // The stored timers have met no stall that was open.
      throw new Error('the stall is closed');
    }),
  };
  const combine = (parts: Lot[][]): Lot[] => inOrder(parts.flat());
  const all = query({ combine }, (state: State) => inOrder(keeping.all(state)));
  return { events, journal: { keptBytes: 4_000_000 }, commands, queries: { all } };
}

type Lots = Map<string, Lot[]>;
const stalls = Array.from({ length: 8 }, (_, place) => `stall ${place}`);

const fairs = defineMachine({
  name: 'fairs',
  keyed: true,
  initial: (): Lots => new Map(stalls.map((key) => [key, [{ key, name: 'initial', drawn: '' }]])),
  ...operations<Lots>({
    all: (lots) => [...lots.values()].flatMap((each) => each.map((lot) => ({ ...lot }))),
    add: (lots, lot) => lots.get(lot.key)?.push(lot) ?? lots.set(lot.key, [lot]),
    clear: (lots, key) => lots.delete(key),
    draw: () => null,
  }),
});

const schema = 'CREATE TABLE lots (key TEXT, name TEXT, drawn TEXT, PRIMARY KEY (key, name))';
const drawing = "SELECT hex(randomblob(8)), random() || '', datetime('now'), 9007199254740993";

const feasts = defineMachine({
  name: 'feasts',
  initial: sqlite({ schema, keys: { lots: 'key' } }),
  ...operations<Database>({
    all: (db) => db.all<Lot>('SELECT * FROM lots').map((row) => ({ ...row })),
    add: (db, lot) => db.run('INSERT INTO lots VALUES (:key, :name, :drawn)', { ...lot }),
    clear: (db, key) => db.run('DELETE FROM lots WHERE key = :key', { key }),
    draw: (db) => Object.values(db.all<Record<string, string>>(drawing)[0] ?? {}).join(),
  }),
});

/** Both have the same handle, because their states show in no call. */
export const raffles = { fairs, feasts: feasts as unknown as typeof fairs };
