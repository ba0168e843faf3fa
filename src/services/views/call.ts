// What is known about the command or query that runs. Views act by it: in a command they write to
// the state and note how to undo that, and at any other time they refuse. Calls are synchronous, so
// all replicas of a thread share this.

import { keyedMapsIn } from '../data/keyed-maps.ts';

/** An object by its properties. */
export type Fields = Record<PropertyKey, unknown>;
export type Collection = Map<unknown, unknown> | Set<unknown>;

/** Takes one write back. It never throws. */
export type Undo = (raw: never, place: never, old: never) => unknown;

/**
 * What a command has done to a Map or Set since it first deleted from it. A deleted entry could not
 * be put back in its place, so deletions wait for the commit, and so do the additions after them.
 */
export interface Draft {
  /** The keys that the collection still has, although the command has deleted them. */
  readonly hidden: Set<unknown>;
  /** The entries that follow those of the collection. A member of a Set is its own value. */
  readonly appended: Map<unknown, unknown>;
  /** How many hidden keys the command's loops have passed. */
  skippedCount: number;
  /** The collection as the command sees it, if that was asked for since its last change. */
  contents: Collection | undefined;
}

/** The heap that a replica has for views and notes (`room.ts`). */
export interface Room {
  /** False while the views of a scan would not fit for good. */
  readonly keepsViews: boolean;
  /**
   * Called before a scan makes a view, or a command a note.
   * @param lastingBytes how much of that outlives the call @throws MEMORY_FULL, APPLY_FAILED
   */
  take(call: Call, lastingBytes: number): void;
}

let lastNumber = 0;

export class Call {
  readonly kind: 'command' | 'query' | 'none';
  /** Of the command or query, for errors. */
  readonly name: string;
  readonly state: object;
  /** The only key that the call may use in the Maps of a `keyed` state. */
  readonly key: string | undefined;
  readonly number: number = ++lastNumber;
  /** A query may begin inside another call, if the application's code asks for one. */
  readonly outer: Call | undefined;
  /** The views that end with the call. Each takes two cells: the real object, and its view. */
  readonly brief: object[];
  /** The further views of a scan that keeps none. */
  passing: Map<object, object> | undefined;
  room: Room | undefined;
  /** The views and notes for which the call has asked its `room`. */
  heldCount = 0;
  /** Four cells for each write: its `Undo`, and the three arguments. */
  readonly undos: unknown[] = [];
  /** The writes to each array or Map, once `undos` is long. Infinite if it is saved whole. */
  writeCounts: Map<object, number> | undefined;
  /** The objects that the command has made and stored. They are new, so they need no views. */
  readonly added: object[] = [];
  /** For each of `added`, two cells: the object of the state that it went into, and its key. */
  readonly places: unknown[] = [];
  /**
   * Three cells for each write of NaN, a function or a symbol, or under a symbol: the object of the
   * state, the key and the value (`unfit-values.ts`).
   */
  unfit: unknown[] | undefined;
  /** Whether the commit looks for those, and for what is not data. */
  checksValues = false;
  /** The same as `added`, once that is too long to search. */
  addedSet: Set<object> | undefined;
  /** Two cells for each Date or byte array that was read: itself, and what it held. */
  readonly saved: unknown[] = [];
  savedByteCount = 0;
  /** Those of them that are not extensible. */
  savedLocked: Set<object> | undefined;
  drafts: Map<Collection, Draft> | undefined;
  /** Whether the command may loop over the Maps of a `keyed` state (`earlier/loops.ts`). */
  mayReadAll = false;
  hasReadAll = false;
  /** The fields that the command has added to a `keyed` state. */
  newFields: PropertyKey[] | undefined;
  /** The Map or Set whose method was asked for last, which spares that method a trap. */
  calledView: object | undefined;
  calledRaw: object | undefined;
  /** A Map or Set whose kind some code has asked for, and whose entries nobody has read since. */
  examined: object | undefined;
  /** The first rule that the call has broken. It fails with this, even if it catches the error. */
  violation: Error | undefined;
  /**
   * Whether a kept view may be handed out unchecked, which makes a scan a quarter quicker. It must
   * not be if its object may have been frozen since, or is among `added`.
   */
  trustsKeptViews = false;
  /** Of the command's writes. From 0, writing zeros would not change it. */
  hash = 0x1f83_d9ab;
  /** The heap for the views of what the call has added, less the views that it has kept. */
  unviewedBytes = 0;
  #keyedMaps: unknown[] | undefined;

  constructor(
    kind: Call['kind'],
    name: string,
    state: object,
    key: string | undefined,
    outer: Call | undefined,
  ) {
    this.kind = kind;
    this.name = name;
    this.state = state;
    this.key = key;
    this.outer = outer;
    // An object must have one view for as long as the outer call lasts.
    this.brief = outer?.outer === undefined ? [] : outer.brief;
    this.passing = outer?.passing;
  }

  /** Whether the call may use only its own key in this object. */
  isKeyed(raw: object): boolean {
    if (this.key === undefined) return false;
    this.#keyedMaps ??= keyedMapsIn(this.state);
    return this.#keyedMaps.includes(raw);
  }
}

/** The innermost call. Between calls, its kind is `none`. */
export let call: Call = new Call('none', '', {}, undefined, undefined);

export function enter(
  kind: 'command' | 'query',
  name: string,
  state: object,
  key: string | undefined,
): Call {
  call = new Call(kind, name, state, key, call);
  return call;
}

export function leave(ended: Call): void {
  call = ended.outer ?? call;
}
