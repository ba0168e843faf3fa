// A map from text to JSON. Every change has a revision, and the latest changes are part of the
// state. Watchers read the changes there, because the log has the commands but not their effects. A
// watch therefore continues across snapshots.

import {
  aborted,
  ask,
  type Context,
  type RecipeWriteOptions,
  send,
  writeOptions,
} from '../calls/context.ts';
import { copyable } from '../calls/copyable.ts';
import { waitFor } from '../calls/state-waits.ts';
import { KommanderError, type ReadOptions } from '../library.ts';
import { anOption, optionsCheck } from '../operation.ts';
import type { StoredChange } from '../state.ts';
import type { ChangesPage } from './history.ts';
import { type KeepOptions, type KeptEntry, keepAlive } from './renewed-entries.ts';
import { get, list, remove, set, setExpiring, since } from './table.ts';

/** A key of a map with its value, and the revision to pass as `ifRevision`. */
export interface MapEntry<Value> {
  readonly key: string;
  readonly value: Value;
  /**
   * The revision of the entry's last change. Revisions grow with every change of any map of the
   * partition.
   */
  readonly revision: number;
}

/** A change that `watch` reports. `value` is undefined if the key was deleted. */
export type MapChange<Value> = MapEntry<Value | undefined>;

/** Makes a change of a map conditional, as in compare-and-set. */
export interface MapWriteOptions extends RecipeWriteOptions {
  /** Changes nothing unless the key has this revision. 0: unless it is absent. */
  readonly ifRevision?: number;
}

/** The condition of a `set`, and how long its entry lives. */
export interface MapSetOptions extends MapWriteOptions {
  /**
   * Deletes the entry after these milliseconds, 1 to ten years, unless it is set again. Its key may
   * have up to 4,096 characters. Default: the entry stays, even if its last value was to expire.
   */
  readonly ttlMs?: number;
}

/** Which keys of a map `watch` follows, and from which revision on. */
export interface WatchOptions {
  readonly prefix?: string;
  /** Begins with the changes after this revision. Default: with the present entries. */
  readonly after?: number;
  /** Ends the iteration with ABORTED. */
  readonly signal?: AbortSignal;
}

/** A map from text to JSON values that all nodes and clients share, and can watch. */
export interface ReplicatedMap<Value> {
  get(key: string, options?: ReadOptions): Promise<Value | undefined>;
  entry(key: string, options?: ReadOptions): Promise<MapEntry<Value> | undefined>;
  /** The entries at one moment, in the order of their revisions. */
  entries(options?: ReadOptions & { readonly prefix?: string }): Promise<MapEntry<Value>[]>;
  /**
   * Resolves with the new revision, or undefined if `ifRevision` does not hold.
   * @throws STATE_FULL, and as `replicate`
   */
  set(key: string, value: Value, options?: MapSetOptions): Promise<number | undefined>;
  /**
   * Sets an entry that expires, and renews it until it is stopped. Watchers see no renewals.
   * @throws as `set`
   */
  keepAlive(key: string, value: Value, options?: KeepOptions): Promise<KeptEntry>;
  /** Resolves with whether the key was deleted. */
  delete(key: string, options?: MapWriteOptions): Promise<boolean>;
  /**
   * Every change once, in order.
   * @throws REVISION_GONE the watcher is too far behind, or its revision was lost in a restore or
   *   recovery; ABORTED, NODE_CLOSED
   */
  watch(options?: WatchOptions): AsyncGenerator<MapChange<Value>, void, undefined>;
}

/**
 * The name that watchers wait for. All maps share one history, so a watcher must move on with the
 * changes of the other maps too, or the history would drop its revision.
 */
export const anyMap = 'any map';

const checkWatch = optionsCheck({ prefix: anOption, after: anOption, signal: anOption });
const checkOptions = optionsCheck({ ...writeOptions, ifRevision: anOption });
const checkSet = optionsCheck({ ...writeOptions, ifRevision: anOption, ttlMs: anOption });
const checkedSet = { ...set, checkOptions: checkSet };

/** @throws INVALID_ARGUMENT */
export function mapOf<Value>(context: Context, name: string): ReplicatedMap<Value> {
  list.check({ name, prefix: '' });
  const entry: ReplicatedMap<Value>['entry'] = async (key, options) => {
    const found = await ask(context, get, { name, key }, options);
    return found && entryOf(found);
  };
  return {
    entry,
    get: async (key, options) => (await entry(key, options))?.value,
    entries: async ({ prefix = '', ...options } = {}) =>
      (await ask(context, list, { name, prefix }, options)).changes.map(entryOf<Value>),
    set(key, value, given = {}) {
      const { ifRevision, ttlMs, ...options } = copyable(given);
      const write = { name, key, value, ifRevision };
      return ttlMs === undefined
        ? send(context, checkedSet, write, options)
        : send(context, { ...setExpiring, checkOptions: checkSet }, { ...write, ttlMs }, options);
    },
    keepAlive: (key, value, options) => keepAlive(context, { name, key, value }, options),
    delete(key, given = {}) {
      const { ifRevision, ...options } = copyable(given);
      return send(context, { ...remove, checkOptions }, { name, key, ifRevision }, options);
    },
    watch: (options) => watchMap(context, name, options),
  };
}

async function* watchMap<Value>(
  context: Context,
  name: string,
  options: WatchOptions = {},
): AsyncGenerator<MapChange<Value>, void, undefined> {
  checkWatch(options);
  const { prefix = '' } = options;
  let { after } = options;
  async function nextChanges(signal: AbortSignal): Promise<StoredChange[] | undefined> {
    const page = await (after === undefined
      ? ask(context, list, { name, prefix }, { signal })
      : pageAfter(context, { name, prefix, after }, signal));
    after = page.revision;
    return page.changes.length > 0 ? page.changes : undefined;
  }
  for (;;) {
    const wait = { signal: options.signal, name: anyMap };
    for (const change of await waitFor(context, wait, nextChanges)) {
      if (options.signal?.aborted) throw aborted(options.signal);
      yield entryOf(change);
    }
  }
}

/** @throws REVISION_GONE */
async function pageAfter(
  context: Context,
  range: { readonly name: string; readonly prefix: string; readonly after: number },
  signal: AbortSignal,
): Promise<ChangesPage> {
  let page = await ask(context, since, range, { signal, consistency: 'local' });
  // This replica may just lag behind the one that gave the revision.
  if (page?.isAhead) page = await ask(context, since, range, { signal });
  if (page !== undefined && !page.isAhead) return page;
  const reason =
    page === undefined
      ? 'it is too old, or was lost in a restore or recovery'
      : 'the cluster has not reached it, as after a restore or recovery';
  throw new KommanderError(
    `the watch cannot continue after revision ${range.after}: ${reason}; forget what you have, and watch again without "after"`,
    { code: 'REVISION_GONE', details: { reason } },
  );
}

function entryOf<Value>({ key, json, revision }: StoredChange): MapEntry<Value> {
  return { key, value: (json === undefined ? undefined : JSON.parse(json)) as Value, revision };
}
