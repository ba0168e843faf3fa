// Reads and changes the entries of a raw Map or Set for a view. A Set counts as a Map in which each
// member is its own value.
//
// A failed command must leave their order as it was: a Map may serve as a queue. But no entry can
// be put back in its place. So from a command's first deletion on, the collection has a `Draft`.

import { type Collection, call, type Draft } from './call.ts';
import { NativeIterator } from './iterators.ts';
import { isSavedWhole, needsNote, noteUndo, put, saveWhole, undos } from './undo-log.ts';
import { stored, viewOf } from './views.ts';
import { hashValue } from './write-hash.ts';

function draftOf(raw: Collection): Draft | undefined {
  return call.drafts?.get(raw);
}

export function sizeOf(raw: Collection): number {
  const draft = draftOf(raw);
  return draft === undefined ? raw.size : raw.size - draft.hidden.size + draft.appended.size;
}

export function hasEntry(raw: Collection, key: unknown): boolean {
  const draft = draftOf(raw);
  if (draft === undefined) return raw.has(key);
  return draft.appended.has(key) || (raw.has(key) && !draft.hidden.has(key));
}

export function entryOf(raw: Map<unknown, unknown>, key: unknown): unknown {
  const draft = draftOf(raw);
  const isAppended = draft !== undefined && (draft.hidden.has(key) || !raw.has(key));
  return isAppended ? draft.appended.get(key) : raw.get(key);
}

/** Adds an entry whose key is absent. @param key raw @param value left out for a Set */
export function addEntry(raw: Collection, key: unknown, value: unknown): void {
  const draft = draftOf(raw);
  if (draft === undefined) {
    if (needsNote(raw)) noteUndo(undos.delete, raw, key, 0);
    put(raw, key, value);
  } else {
    draft.appended.set(key, value);
    draft.contents = undefined;
  }
}

/** Gives a key that is present another value than `old`. @param key raw */
export function replaceEntry(
  raw: Map<unknown, unknown>,
  key: unknown,
  old: unknown,
  given: unknown,
): void {
  const draft = draftOf(raw);
  hashValue(key);
  const value = stored(given, raw, key);
  if (draft !== undefined) draft.contents = undefined;
  if (draft?.appended.has(key)) draft.appended.set(key, value);
  else {
    if (needsNote(raw)) noteUndo(undos.set, raw, key, old);
    raw.set(key, value);
  }
}

/** Deletes an entry that is present. @param key raw */
export function deleteEntry(raw: Collection, key: unknown): void {
  const draft = changedDraftOf(raw);
  hashValue('delete');
  hashValue(key);
  if (draft.appended.delete(key)) return;
  if (isSavedWhole(raw)) raw.delete(key);
  else draft.hidden.add(key);
}

export function clearEntries(raw: Collection): void {
  const draft = changedDraftOf(raw);
  hashValue('clear');
  deleteHidden(raw, draft);
  raw.clear();
  draft.appended.clear();
}

function changedDraftOf(raw: Collection): Draft {
  call.drafts ??= new Map();
  let draft = call.drafts.get(raw);
  if (draft === undefined) {
    draft = {
      hidden: new Set(),
      appended: new Map(),
      skippedCount: 0,
      contents: undefined,
    };
    call.drafts.set(raw, draft);
  }
  draft.contents = undefined;
  return draft;
}

/** Lets the undo restore the whole collection, and makes the deletions that were waiting. */
function deleteHidden(raw: Collection, draft: Draft): void {
  saveWhole(raw);
  for (const key of draft.hidden) raw.delete(key);
  draft.hidden.clear();
}

/** For the commit: makes the changes that the drafts hold. */
export function applyDrafts(drafts: ReadonlyMap<Collection, Draft>): void {
  for (const [raw, { hidden, appended }] of drafts) {
    for (const key of hidden) raw.delete(key);
    for (const [key, value] of appended) put(raw, key, value);
  }
}

/** For the library's own reads during a command: `raw`, or a copy with the changes of its draft. */
export function presentContentsOf<Raw>(raw: Raw): Raw {
  const collection = raw as Collection;
  const draft = draftOf(collection);
  if (draft === undefined) return raw;
  if (draft.contents === undefined) {
    draft.contents = 'add' in collection ? new Set(collection) : new Map(collection);
    applyDrafts(new Map([[draft.contents, draft]]));
  }
  return draft.contents as Raw;
}

/** Iterates in a command, where the collection may have a draft, or get one at any step. */
export class DraftIterator extends NativeIterator {
  readonly #raw: Collection;
  readonly #part: 'keys' | 'values' | 'entries';
  #keys: Iterator<unknown, unknown>;
  #values: Iterator<unknown, unknown>;
  /** Whether the collection's own entries have ended. */
  #isBeyond = false;

  constructor(raw: Collection, part: 'keys' | 'values' | 'entries') {
    super();
    this.#raw = raw;
    this.#part = part;
    this.#keys = raw.keys();
    this.#values = raw.values();
  }

  next(): IteratorResult<unknown> {
    for (;;) {
      const { done, value: key } = this.#keys.next();
      const { value } = this.#values.next();
      const draft = this.#isBeyond ? undefined : draftOf(this.#raw);
      if (done) {
        this.#isBeyond = true;
        if (draft === undefined) return { done, value: undefined };
        this.#keys = draft.appended.keys();
        this.#values = draft.appended.values();
      } else if (draft?.hidden.has(key)) {
        // A loop that takes the first entry again and again would otherwise be quadratic.
        if (++draft.skippedCount > this.#raw.size) deleteHidden(this.#raw, draft);
      } else return { done: false, value: this.#viewsOf(key, value) };
    }
  }

  #viewsOf(key: unknown, value: unknown): unknown {
    if (this.#part === 'entries') return [viewOf(key), viewOf(value)];
    return viewOf(this.#part === 'keys' ? key : value);
  }
}
