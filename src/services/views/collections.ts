// The views of Maps and Sets. A native method throws on a view, so each is replaced.

import { type Collection, call, type Fields } from './call.ts';
import {
  addEntry,
  clearEntries,
  DraftIterator,
  deleteEntry,
  entryOf,
  hasEntry,
  replaceEntry,
  sizeOf,
} from './entries.ts';
import { PairIterator, ViewIterator } from './iterators.ts';
import { writeTraps } from './objects.ts';
import { checkKey, checkWhole, checkWrite, refuseProperty, violated } from './rules.ts';
import { rawKey, rawOf, stored, viewOf } from './views.ts';

type AnyMap = Map<unknown, unknown>;
type AnySet = Set<unknown>;
type Visit = (this: unknown, value: unknown, key: unknown, collection: unknown) => void;

function rawIn<Raw extends Collection>(view: Raw): Raw {
  if (view === call.calledView) return call.calledRaw as Raw;
  return ((view as unknown as Fields)[rawKey] ?? view) as Raw;
}

/** The raw form of a key that the call may use. */
function keyIn(raw: Collection, key: unknown): unknown {
  checkKey(raw, key);
  return rawOf(key);
}

function iteratorOf(view: Collection, part: 'keys' | 'values' | 'entries'): Iterable<unknown> {
  const raw = rawIn(view);
  checkWhole(raw, 'it loops over a Map');
  call.examined = undefined;
  let iterator: object;
  if (call.kind === 'command') iterator = new DraftIterator(raw, part);
  else iterator = part === 'entries' ? new PairIterator(raw) : new ViewIterator(raw[part]());
  return iterator as Iterable<unknown>;
}

function sharedMethods(kind: 'Map' | 'Set'): Fields {
  const [deleting, clearing] = [`delete() of a ${kind}`, `clear() of a ${kind}`] as const;
  return {
    has(this: Collection, key: unknown) {
      const raw = rawIn(this);
      return hasEntry(raw, keyIn(raw, key));
    },
    keys(this: Collection) {
      return iteratorOf(this, 'keys');
    },
    values(this: Collection) {
      return iteratorOf(this, 'values');
    },
    entries(this: Collection) {
      return iteratorOf(this, 'entries');
    },
    [Symbol.iterator](this: Collection) {
      return iteratorOf(this, kind === 'Map' ? 'entries' : 'values');
    },
    forEach(this: Collection, visit: Visit, self: unknown) {
      for (const [key, value] of iteratorOf(this, 'entries') as Iterable<unknown[]>)
        visit.call(self, value, key, this);
    },
    delete(this: Collection, given: unknown) {
      checkWrite(deleting);
      const raw = rawIn(this);
      const key = keyIn(raw, given);
      const isPresent = hasEntry(raw, key);
      if (isPresent) deleteEntry(raw, key);
      return isPresent;
    },
    clear(this: Collection) {
      checkWrite(clearing);
      const raw = rawIn(this);
      checkWhole(raw, 'it clears a Map', false);
      clearEntries(raw);
    },
  };
}

const mapMethods: Fields = {
  ...sharedMethods('Map'),
  get(this: AnyMap, key: unknown) {
    const raw = rawIn(this);
    return viewOf(entryOf(raw, keyIn(raw, key)));
  },
  set(this: AnyMap, given: unknown, value: unknown) {
    checkWrite('set() of a Map');
    const raw = rawIn(this);
    const key = keyIn(raw, given);
    const old = entryOf(raw, key);
    if (old !== undefined || hasEntry(raw, key)) replaceEntry(raw, key, old, value);
    else addEntry(raw, stored(given, raw, key), stored(value, raw, key));
    return this;
  },
  getOrInsert(this: AnyMap, key: unknown, value: unknown) {
    return (this.has(key) ? this : this.set(key, value)).get(key);
  },
  getOrInsertComputed(this: AnyMap, key: unknown, make: (key: unknown) => unknown) {
    // As a key, -0 becomes 0.
    return (this.has(key) ? this : this.set(key, make(key === 0 ? 0 : key))).get(key);
  },
};

const setMethods: Fields = {
  ...sharedMethods('Set'),
  add(this: AnySet, given: unknown) {
    checkWrite('add() of a Set');
    const raw = rawIn(this);
    const member = rawOf(given);
    // As a key, -0 becomes 0.
    if (!hasEntry(raw, member))
      addEntry(raw, stored(given, raw, member), member === 0 ? 0 : member);
    return this;
  },
};

for (const name of [
  'union',
  'intersection',
  'difference',
  'symmetricDifference',
  'isSubsetOf',
  'isSupersetOf',
  'isDisjointFrom',
])
  setMethods[name] = function (this: AnySet, other: unknown): unknown {
    const copy = new Set(this);
    return (Reflect.get(copy, name) as (other: unknown) => unknown).call(copy, other);
  };

/** A method that a later JavaScript adds stays the native one, which throws. */
function handlerOf(methods: Fields, prototype: object): ProxyHandler<Collection> {
  const names = Reflect.ownKeys(methods).filter((name) => name in prototype);
  const byName = new Map(names.map((name) => [name, methods[name]]));
  return {
    get(raw, name, view: object) {
      const method = byName.get(name);
      if (method !== undefined) {
        if (call.kind === 'none') return method;
        call.calledView = view;
        call.calledRaw = raw;
        return method;
      }
      if (name === rawKey) return raw;
      if (name === 'size') {
        checkWhole(raw, 'it reads the size of a Map');
        return sizeOf(raw);
      }
      if (name === Symbol.toStringTag && call.kind !== 'none') call.examined = raw;
      // `JSON.stringify` asks for this, and makes `{}` of a real Map too.
      else if (name === 'toJSON') call.examined = undefined;
      return (raw as unknown as Fields)[name];
    },
    ...(writeTraps as ProxyHandler<object>),
    defineProperty: (_, name) => refuseProperty(name),
    // lodash tries to set the tag to learn the kind of an object, which fails on a real Map too.
    set: (_, name) => name !== Symbol.toStringTag && refuseProperty(name),
    // Code that asks for the tag and then lists the properties, but not the entries, has taken the
    // view for no Map. It would make an empty copy, or find two different Maps equal.
    ownKeys(raw) {
      if (call.examined !== raw) return Reflect.ownKeys(raw);
      throw violated(
        new TypeError(
          `${call.name} gives a Map or Set of the state to a function that would miss its entries, such as isDeepStrictEqual or lodash's cloneDeep; give it structuredClone(value)`,
        ),
      );
    },
  };
}

export const mapHandler: ProxyHandler<Collection> = handlerOf(mapMethods, Map.prototype);
export const setHandler: ProxyHandler<Collection> = handlerOf(setMethods, Set.prototype);
