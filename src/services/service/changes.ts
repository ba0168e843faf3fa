// A live query must run again, and a subscription to one key must look for new events, when a
// command has run for that key. So a replica keeps a bounded log of the keys of its latest
// commands. Its own node is notified of each at once, and other nodes poll the log (`changesOf`). A
// change is "wide" if it may affect any key. The log is no part of the state, and is begun only
// when somebody first asks for it.

import type { ChangeLog, Instance } from '../instance.ts';
import type { Invocation } from './context.ts';
import { isKey } from './formats.ts';
import { type ServiceStore, storageOf } from './store.ts';
import type { Version, Versions } from './versions.ts';

/**
 * A log of changes keeps between one and two times this many characters of keys. Each key counts as
 * its length plus 16.
 */
export const keptLength = 262_144;

interface ChangeSource {
  readonly instance: Instance<object>;
  readonly store: ServiceStore;
  readonly versions: Versions;
}

export interface ChangesRequest {
  /** Becomes the id of the replica's log of changes if it has none yet, so it must be unique. */
  readonly id: string;
  /** The `count` of the previous answer. If it is absent, the answer lists no keys. */
  readonly after?: number | undefined;
}

export interface Changes {
  /** Answers with different ids say nothing about what has changed between them. */
  readonly id: string;
  readonly count: number;
  /** The keys of the commands since `after`; undefined if they are no longer known. */
  readonly keys: readonly string[] | undefined;
  /** Since `after`, something may have changed other keys than these. */
  readonly isWide: boolean;
  /** The last position of the journal (the partition's stored events). */
  readonly position: number;
}

/** Called before a command runs, so the journal position excludes that command's records. */
export function noteCommand(
  { instance, store }: ChangeSource,
  { version, entry, key }: Invocation,
): void {
  if (instance.changes === undefined) return;
  instance.listener?.onProgress(entry.index, store.header.marks.lastPosition);
  recordChange(instance, key, key === '' || !isolatesKeys(version));
}

/**
 * Called before a switch (the migration to a later version). A partition without a version already
 * answers from the newest `initial`, so its first switch changes no answer if it leads to the
 * newest version and that version keeps its keys apart. Any other switch may change every answer.
 */
export function noteSwitch({ instance, store, versions }: ChangeSource, version: Version): void {
  const keepsAnswers =
    store.header.version === 0 && version === versions.newest && isolatesKeys(version);
  if (!keepsAnswers) noteChangeOfAnyKey(instance);
}

/** Makes all live queries of the partition run again. Call it while the entry is applied. */
export function noteChangeOfAnyKey(instance: Instance<unknown>): void {
  recordChange(instance, '', true);
}

/** Called when the state is replaced. */
export function forgetChanges(instance: Instance<unknown>): void {
  instance.changes = undefined;
  instance.listener?.onLoss();
}

/** Whether a command of this version may change only the data of its own key. */
function isolatesKeys({ definition }: Version): boolean {
  return storageOf(definition)?.canSplit ?? definition.keyed === true;
}

function recordChange(
  { changes: log, listener }: Instance<unknown>,
  key: string,
  isWide: boolean,
): void {
  if (log === undefined) return;
  if (log.length >= keptLength) [log.older, log.newer, log.length] = [log.newer, [], 0];
  log.newer.push(key);
  log.length += key.length + 16;
  log.count += 1;
  if (isWide) log.wideCount = log.count;
  listener?.onChange(key, isWide);
}

/** The request may come from any client of the network. @throws TypeError */
export function changesOf({ instance, store }: ChangeSource, given: unknown): Changes {
  const { id, after } = Object(given) as ChangesRequest;
  if (!isKey(id) || !(after === undefined || Number.isSafeInteger(after)))
    throw new TypeError('the request for changes is not valid');
  instance.changes ??= { id, count: 0, wideCount: 0, older: [], newer: [], length: 0 };
  const log = instance.changes;
  return {
    id: log.id,
    count: log.count,
    keys: keysAfter(log, after ?? log.count),
    isWide: log.wideCount > (after ?? log.count),
    position: store.header.marks.lastPosition,
  };
}

function keysAfter({ count, older, newer }: ChangeLog, after: number): string[] | undefined {
  const wantedCount = count - after;
  if (wantedCount <= 0) return [];
  if (wantedCount > older.length + newer.length) return undefined;
  const kept = wantedCount > newer.length ? older.concat(newer) : newer;
  return [...new Set(kept.slice(-wantedCount))];
}
