// A partition has only the entries of its range. But `initial` knows no range, so a partition that
// has begun without the step `confine` has a *copy* of each entry, and a migration may add further
// ones. This file finds such copies, and drops them.
//
// A copy is what `initial` and the migrations alone have made of a key. Anything else outside the
// range is data in the wrong place, and stays (`service/stranded-rows.ts`). Telling them apart
// takes the code of earlier versions, which not every replica has. So the leader does it, and its
// step lists the copies, each with a digest that protects it if a command changes it meanwhile.

import { createHash } from 'node:crypto';
import { types } from 'node:util';
import type { InitialCopy } from '../../ports/service-steps.ts';
import type { ForeignEntry, KeyRange } from '../../ports/state-machine.ts';
import { copyOf } from '../data/copy.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';
import type { AnyDefinition } from '../definition.ts';
import { isOfLibrary } from '../service/commands.ts';
import { firstHeader } from '../service/header.ts';
import { storageOf } from '../service/store.ts';
import { findVersion, type Version, type Versions } from '../service/versions.ts';
import { plainViewOf } from '../state/plain-view.ts';
import { dataCodec } from '../table/data-codec.ts';
import { contentsOf, initialState, migrate } from './contents.ts';
import { keyedRows, mapsOf, rangesOf } from './keyed.ts';

type Key = string | Uint8Array;
/** By `idOf`. */
type Keys = ReadonlyMap<string, Key>;

/** What all partitions of a version share. */
interface InitialEntries {
  /** The keys of this version's `initial`. */
  readonly ownKeys: Keys;
  /** Those of the earlier versions too. */
  readonly keys: Keys;
  /** This version and the earlier ones, in which a partition may have begun. */
  readonly origins: readonly Version[];
  /** The `fieldDigests` of all copies. Made when a partition first has such a key. */
  digests?: ReadonlySet<string>;
}

/** Each earlier build must be loaded, so only so many are looked at. */
const earlierBuildsMax = 16;

function initialEntriesOf(versions: Versions, version: Version): InitialEntries {
  version.initialEntries ??= findInitialEntries(versions, version);
  return version.initialEntries as InitialEntries;
}

function findInitialEntries(versions: Versions, version: Version): InitialEntries {
  const { definition } = version;
  if (!rangesOf(definition) || storageOf(definition) || isOfLibrary(definition))
    return { ownKeys: new Map(), keys: new Map(), origins: [] };
  const origins = [version];
  const countMax = versions.builds === undefined ? version.number : 1 + earlierBuildsMax;
  while (origins.length < Math.min(countMax, version.number)) {
    const earlier = attempt(() => findVersion(versions, version.number - origins.length));
    if (earlier === undefined) break;
    origins.push(earlier);
  }
  // A version from before `keyed` is read as a later one would read it.
  const keysByOrigin = origins.map((origin) => {
    const reader = rangesOf(origin.definition) ? origin.definition : definition;
    return attempt(() => keysIn(reader, initialState(origin))) ?? new Map<string, Key>();
  });
  const keys = new Map(keysByOrigin.flatMap((each) => [...each]));
  return { ownKeys: keysByOrigin[0] as Keys, keys, origins };
}

/** Whether a partition in this version may have copies. It costs nothing after the first call. */
export function hasInitialEntries(versions: Versions, version: Version): boolean {
  return initialEntriesOf(versions, version).keys.size > 0;
}

/** The keys outside `range` with which a partition would begin. */
export function foreignFirstEntries(
  versions: Versions,
  version: Version,
  range: KeyRange,
): ForeignEntry[] {
  const { definition } = version;
  const foreign = outside(initialEntriesOf(versions, version).ownKeys, range);
  if (foreign.size === 0) return [];
  // The application's `split` may ask for a key under which it has nothing yet.
  const bytesOf = (keeps: (key: Key) => boolean): Uint8Array =>
    (definition.stateCodec ?? dataCodec).encode(split(definition, initialState(version), keeps));
  if (
    !definition.keyed &&
    Buffer.compare(
      bytesOf((key) => range.has(key)),
      bytesOf(() => true),
    ) === 0
  )
    return [];
  return Array.from(foreign, ([id, key]) => ({ id, key, digest: '', isCopy: true }));
}

/**
 * The entries of `state` outside `range` whose keys some `initial` has. The state may change
 * between the steps: each entry is then as one of them has seen it.
 */
export function* foreignEntries(
  versions: Versions,
  version: Version,
  state: object,
  range: KeyRange,
): Steps<ForeignEntry[]> {
  const keys = outside(initialEntriesOf(versions, version).keys, range);
  const entries: ForeignEntry[] = [];
  yield* visitJudged(versions, version, { state, keys }, ({ id, key, digest }, isCopy) =>
    entries.push({ id, key, digest, isCopy }),
  );
  return entries;
}

/** The rows of a keyed state that are as `initial` and the migrations have made them. */
export function* unchangedRows(
  versions: Versions,
  version: Version,
  state: object,
): Steps<(readonly [name: string, key: string])[]> {
  const { keys } = initialEntriesOf(versions, version);
  const rows: (readonly [name: string, key: string])[] = [];
  yield* visitJudged(versions, version, { state, keys }, ({ part }, isCopy) => {
    if (isCopy) rows.push(...keyedRows(part));
  });
  return rows;
}

/** The state without those of `copies` that are still as they were listed. It consumes `state`. */
export function withoutCopies(
  definition: AnyDefinition,
  state: object,
  copies: readonly InitialCopy[],
): object {
  const digests = new Map(copies.map(({ id, digest }) => [id, digest]));
  const keys = new Map(copies.map(({ id }) => [id, keyOf(id)]));
  const dropped = [...entriesIn(definition, state, keys)].filter(
    ({ id, digest }) => digests.get(id) === digest,
  );
  if (dropped.length === 0) return state;
  if (!definition.keyed) {
    const ids = new Set(dropped.map(({ id }) => id));
    return split(definition, state, (key) => !ids.has(idOf(key)));
  }
  for (const [, map] of mapsOf(state))
    for (const { key } of dropped) for (const form of formsIn(map, key)) map.delete(form);
  return state;
}

/** Whether this version's `initial` has the key. That is the same on every replica. */
export function isInitialKey(versions: Versions, version: Version, key: string): boolean {
  return initialEntriesOf(versions, version).ownKeys.has(idOf(key));
}

/** What a state has under one key. */
interface Entry {
  readonly id: string;
  readonly key: Key;
  /** The state with only this key. */
  readonly part: object;
  /** Equal on all replicas. */
  readonly digest: string;
  /** The names and hashes of the fields that have something under the key. */
  readonly fields: readonly (readonly [name: string, hash: string])[];
}

/** Of a keyed state, each entry is read when it is asked for. */
function* entriesIn(definition: AnyDefinition, state: object, keys: Keys): Generator<Entry> {
  if (keys.size === 0) return;
  if (!definition.keyed) return yield* splitEntries(definition, state, [...keys.keys()]);
  const emptyFields = fieldsOf(definition, keyedPart(state, undefined));
  for (const [id, key] of keys) {
    if (mapsOf(state).every(([, map]) => formsIn(map, key).length === 0)) continue;
    const entry = entryOf(definition, { id, key, part: keyedPart(state, key) }, emptyFields);
    if (entry !== undefined) yield entry;
  }
}

/** The most keys of a state from which the application's `split` takes them one by one. */
const singleSplitsMax = 16;

/** The application's `split` reads all of a state, so it gets ever smaller parts of it. */
function splitEntries(definition: AnyDefinition, state: object, ids: readonly string[]): Entry[] {
  const wanted = new Set(ids);
  const narrowed = split(definition, state, (key) => wanted.has(idOf(key)));
  const keys = [...keysIn(definition, narrowed)].filter(([id]) => wanted.has(id));
  if (keys.length > singleSplitsMax) {
    const present = keys.map(([id]) => id);
    const halves = [present.splice(0, present.length >> 1), present];
    return halves.flatMap((half) => splitEntries(definition, narrowed, half));
  }
  const emptyFields = fieldsOf(
    definition,
    split(definition, narrowed, () => false),
  );
  return keys.flatMap(([id, key]) => {
    const part = split(definition, narrowed, (each) => idOf(each) === id);
    return entryOf(definition, { id, key, part }, emptyFields) ?? [];
  });
}

/** Leaves out the fields that belong to no key, such as a counter. Undefined if none is left. */
function entryOf(
  definition: AnyDefinition,
  { id, key, part }: Pick<Entry, 'id' | 'key' | 'part'>,
  emptyFields: ReadonlyMap<string, string>,
): Entry | undefined {
  const fields = [...fieldsOf(definition, part)]
    .filter(([name, hash]) => emptyFields.get(name) !== hash)
    .sort(([one], [other]) => (one < other ? -1 : 1));
  if (fields.length === 0) return undefined;
  return { id, key, part, digest: hashOf(JSON.stringify(fields)), fields };
}

/** The hash of each field. With a `stateCodec`, it sees what the comparison of replicas sees. */
function fieldsOf({ stateCodec }: AnyDefinition, part: object): Map<string, string> {
  const view = stateCodec ? plainViewOf(stateCodec.decode(stateCodec.encode(part))) : part;
  const fields: [string, unknown][] = Symbol.iterator in view ? [['', view]] : Object.entries(view);
  return new Map(fields.map(([name, value]) => [name, hashOf(dataCodec.encode(value))]));
}

/** Tells of each entry whether it is a copy. */
function* visitJudged(
  versions: Versions,
  version: Version,
  { state, keys }: { readonly state: object; readonly keys: Keys },
  visit: (entry: Entry, isCopy: boolean) => void,
): Steps {
  const initial = initialEntriesOf(versions, version);
  let count = 0;
  for (const entry of entriesIn(version.definition, state, keys)) {
    // Field by field, because a migration may add a copy to one Map after another has lost its own.
    const fields = fieldDigests(version.definition, entry);
    initial.digests ??= yield* copyDigestsOf(versions, version);
    const { digests } = initial;
    visit(
      entry,
      fields.every((digest) => digests.has(digest)),
    );
    if (++count % stepWork === 0 && version.definition.keyed) yield pause;
  }
}

/** They also cover private fields. No step has them, as a codec's bytes may differ by replica. */
function fieldDigests({ keyed, stateCodec }: AnyDefinition, entry: Entry): string[] {
  const { id, key, part, fields } = entry;
  return fields.map(([name, hash]) => {
    const bytes = stateCodec?.encode(keyed ? keyedPart(part, key, name) : part);
    return JSON.stringify([id, name, hash, bytes && hashOf(bytes)]);
  });
}

function* copyDigestsOf(versions: Versions, version: Version): Steps<ReadonlySet<string>> {
  const { keys, origins } = initialEntriesOf(versions, version);
  const digests = new Set<string>();
  for (const origin of origins) {
    let count = 0;
    try {
      const { stateCodec } = origin.definition;
      const first = initialState(origin);
      // `initial` may return shared objects, which a migration would change.
      const state = stateCodec ? stateCodec.decode(stateCodec.encode(first)) : copyOf(first);
      const contents = contentsOf(state, firstHeader(origin.number));
      if (origin !== version) migrate(versions, contents, version.number);
      for (const entry of entriesIn(version.definition, contents.state, keys)) {
        for (const digest of fieldDigests(version.definition, entry)) digests.add(digest);
        if (++count % stepWork === 0 && version.definition.keyed) yield pause;
      }
    } catch {
      // As in `attempt`.
    }
  }
  return digests;
}

/** Code that fails here only leaves copies unrecognized, and they are then kept. */
function attempt<Result>(run: () => Result): Result | undefined {
  try {
    return run();
  } catch {
    return undefined;
  }
}

/** The keys for which `split` asks. */
function keysIn(definition: AnyDefinition, state: object): Keys {
  const keys = new Map<string, Key>();
  split(definition, state, (key) => {
    keys.set(idOf(key), key);
    return false;
  });
  return keys;
}

function split(definition: AnyDefinition, state: object, keeps: (key: Key) => boolean): object {
  return rangesOf(definition)?.split(state, keeps) ?? state;
}

/** As `splitKeyed` for one key or none, in a time that does not depend on the size of the state. */
function keyedPart(state: object, key: Key | undefined, onlyName?: string): object {
  const parts = mapsOf(state).map(([name, map]) => {
    const forms = key === undefined || name !== (onlyName ?? name) ? [] : formsIn(map, key);
    return [name, new Map(forms.map((form) => [form, map.get(form)]))] as const;
  });
  return types.isMap(state) ? (parts[0]?.[1] as object) : Object.fromEntries(parts);
}

/** A Map may have a key as a number. */
function formsIn(map: ReadonlyMap<unknown, unknown>, key: Key): string[] {
  const forms = String(Number(key)) === key ? [key, Number(key)] : [key];
  return forms.filter((form) => map.has(form)) as string[];
}

function outside(keys: Keys, range: KeyRange): Keys {
  return new Map([...keys].filter(([, key]) => !range.has(key)));
}

/** A key as the step has it: `s` and the string, or `b` and the bytes in hexadecimal. */
function idOf(key: Key): string {
  return typeof key === 'string' ? `s${key}` : `b${Buffer.from(key).toString('hex')}`;
}

function keyOf(id: string): Key {
  return id.startsWith('b') ? Buffer.from(id.slice(1), 'hex') : id.slice(1);
}

function hashOf(data: string | Uint8Array): string {
  return createHash('sha256').update(data).digest('hex').slice(0, 32);
}
