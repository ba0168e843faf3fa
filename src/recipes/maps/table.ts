// The commands and queries of replicated maps. An entry that expires has a timer, which deletes it
// like any other deletion. So an entry exists until the log removes it, and reads and watchers need
// no clock.

import * as v from 'valibot';
import {
  aName,
  aNumber,
  aValue,
  type Log,
  laterOperation,
  type Operation,
  type Operations,
  operation,
  runAt,
} from '../operation.ts';
import { reserveSize, type State, type StoredChange } from '../state.ts';
import {
  type ChangesPage,
  changeSize,
  changesAfter,
  historyStartOf,
  recordChange,
} from './history.ts';

export interface Key {
  readonly name: string;
  readonly key: string;
}

type Write = Key & { readonly ifRevision?: number | undefined };
type Expiring = Write & { readonly value: unknown; readonly ttlMs: number };
type Range = { readonly name: string; readonly prefix: string };

const aKey = { name: aName, key: v.string() };
const aWrite = { ...aKey, ifRevision: v.optional(aNumber()) };
const aRange = { name: aName, prefix: v.string() };
const ttlMsMax = 3_653 * 86_400_000;
/** The key is short, because the entry's timer has it too. */
const anExpiring = { name: aName, key: v.pipe(v.string(), v.maxLength(4_096)), value: aValue };

export const set: Operation<Write & { value: unknown }, number | undefined> = operation(
  'map.set',
  { ...aWrite, value: aValue },
  (state, write, log) => tryChange(state, write, { json: JSON.stringify(write.value) }, log),
);

export const setExpiring: Operation<Expiring, number | undefined> = laterOperation(
  'map.setExpiring',
  { ...aWrite, ...anExpiring, ttlMs: aNumber(1, ttlMsMax) },
  (state, write, log) => {
    const content = { json: JSON.stringify(write.value), isExpiring: true } as const;
    return expireLater(write, tryChange(state, write, content, log), log);
  },
);

/** Like `setExpiring`, but if an expiring entry already has this value, only renews its timer. */
export const keep: Operation<Expiring, number | undefined> = laterOperation(
  'map.keep',
  { ...anExpiring, ttlMs: aNumber(100, ttlMsMax) },
  (state, { name, key, value, ttlMs }, log) => {
    const old = state.maps.get(name)?.get(key);
    return old?.isExpiring && old.json === JSON.stringify(value)
      ? expireLater({ name, key, ttlMs }, old.revision, log)
      : setExpiring.run(state, { name, key, value, ttlMs }, log);
  },
);

export const remove: Operation<Write, boolean> = operation(
  'map.delete',
  aWrite,
  (state, write, log) => tryChange(state, write, { json: undefined }, log) !== undefined,
);

export const get: Operation<Key, StoredChange | undefined> = operation(
  'map.get',
  aKey,
  (state, { name, key }) => state.maps.get(name)?.get(key),
);

export const list: Operation<Range, ChangesPage> = operation(
  'map.list',
  aRange,
  ({ maps, revision }, { name, prefix }) => ({
    revision,
    changes: [...(maps.get(name)?.values() ?? [])].filter(({ key }) => key.startsWith(prefix)),
  }),
);

export const since: Operation<Range & { after: number }, ChangesPage | undefined> = operation(
  'map.since',
  { ...aRange, after: aNumber() },
  changesAfter,
);

/**
 * `freeing` commands work while memory is full. `keep` is among them, so that a live service does
 * not drop out of a registry.
 */
export const mapOperations: Operations = {
  commands: [set, setExpiring, keep, remove],
  freeing: [keep, remove],
  queries: [get, list, since],
};

function tryChange(
  state: State,
  { name, key, ifRevision }: Write,
  content: Pick<StoredChange, 'json' | 'isExpiring'>,
  log: Log | undefined,
): number | undefined {
  const { json } = content;
  const map = state.maps.get(name) ?? new Map<string, StoredChange>();
  const old = map.get(key);
  if (ifRevision !== undefined && ifRevision !== (old?.revision ?? 0)) return undefined;
  if (old === undefined && json === undefined) return undefined;
  const change = { name, key, ...content, revision: state.revision + 1 };
  reserveSize(state, (json === undefined ? 0 : changeSize(change)) - changeSize(old));
  if (old?.isExpiring) log?.cancelTimer(timerIdOf(old.revision));
  map.delete(key);
  if (json !== undefined) map.set(key, change);
  state.maps.set(name, map);
  // A map's horizon is the revision after which the history has all its changes.
  state.horizons.set(name, historyStartOf(state, name));
  if (map.size === 0) for (const table of [state.maps, state.horizons]) table.delete(name);
  recordChange(state, change);
  return change.revision;
}

function expireLater(
  { name, key, ttlMs }: Omit<Expiring, 'value'>,
  revision: number | undefined,
  log: Log,
): number | undefined {
  if (revision === undefined) return undefined;
  const timer = { id: timerIdOf(revision), atMs: log.timeMs + ttlMs };
  runAt(log, timer, remove, { name, key, ifRevision: revision });
  return revision;
}

function timerIdOf(revision: number): string {
  return `map ${revision}`;
}
