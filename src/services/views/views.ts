// Gives each object of a state its *view*: a `Proxy` through which commands and queries use it. The
// state holds only the real (*raw*) objects, so snapshots, splits and migrations never meet a view.
//
// Within a call, an object has one view, so `===` works. The views of a call that needs few end
// with it. Those of a scan are kept on their objects, so that the next scan makes none. Which views
// are kept differs between replicas, and so must never change what a call does.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { call, type Fields } from './call.ts';
import {
  constantSizeOf,
  type Kind,
  kindOf,
  lockedBytesOf,
  shallowCopyOf,
  viewBytes,
} from './kinds.ts';
import { Lender } from './lent-fields.ts';
import { saveBytes, saveDate } from './saved-values.ts';
import { hashValue } from './write-hash.ts';

export type Handlers = Readonly<Record<Kind, ProxyHandler<never>>>;

/** A view answers this key with its raw object. */
export const rawKey: unique symbol = Symbol('raw');

/** A call on one record needs fewer views, and so leaves nothing on the heap. */
const briefCountMax = 16;
/** Up to this many objects that a command has added, a search is quicker than a Set. */
const searchedCountMax = 16;

let handlers: Handlers;

/** The handlers make further views, so this file cannot import them. */
export function setHandlers(given: Handlers): void {
  handlers = given;
}

class Kept extends Lender {
  readonly #view: object;

  constructor(raw: object, view: object) {
    super(raw);
    this.#view = view;
  }

  static viewOf(raw: object): object | undefined {
    return #view in raw ? raw.#view : undefined;
  }
}

/** The view of an object that is not extensible. */
interface LockedView {
  /** The object itself, if nothing can write to it. */
  readonly view: object;
  readonly isFrozen: boolean;
  /** The target of a frozen object's view, while that target still holds raw objects. */
  unfilledTarget?: Fields | undefined;
}

/** JavaScript may come to refuse a private field to an object that is not extensible. */
let lockedViews = new WeakMap<object, LockedView>();

/**
 * For after code without views may have frozen objects. The view of a frozen object holds the views
 * that its parts had then, and may itself have become a constant. No call may be running.
 */
export function forgetLockedViews(): void {
  lockedViews = new WeakMap();
}

/** What the application's code gets for a value of the state. */
export function viewOf<Value>(value: Value): Value {
  if (typeof value !== 'object' || value === null) return value;
  const kept = Kept.viewOf(value);
  return (kept !== undefined && call.trustsKeptViews ? kept : checkedViewOf(value, kept)) as Value;
}

function checkedViewOf(raw: object, kept: object | undefined): object {
  // An object inherits views if the command has given it a new object as its prototype.
  if (call.added.length > 0 && (isAdded(raw) || rawOf(raw) !== raw)) return raw;
  if (!Object.isExtensible(raw)) return handedLockedViewOf(raw);
  return kept ?? briefViewOf(raw);
}

/** The raw object of a view; any other value itself. */
export function rawOf<Value>(value: Value): Value {
  if (typeof value !== 'object' || value === null) return value;
  const raw = (value as Fields)[rawKey];
  // An object whose prototype is a view inherits the answer.
  return raw !== undefined && types.isProxy(value) ? (raw as Value) : value;
}

/** What goes into `container`, under `key`, for a value that a command writes. */
export function stored(value: unknown, container: object, key: unknown): unknown {
  const raw = rawOf(value);
  hashValue(raw);
  if (isUnfit(raw) || typeof key === 'symbol') noteUnfit(raw, container, key);
  if (raw === value && isObject(raw)) {
    call.added.push(raw);
    call.addedSet?.add(raw);
    call.places.push(container, key);
    // The application has kept this object from an earlier call.
    if (Kept.viewOf(raw) !== undefined) call.trustsKeptViews = false;
  }
  return raw;
}

/** Whether it is NaN, a function or a symbol. */
export function isUnfit(value: unknown): boolean {
  return typeof value === 'function' || typeof value === 'symbol' || Number.isNaN(value);
}

export function noteUnfit(value: unknown, container: object, key: unknown): void {
  if (!call.checksValues) return;
  call.unfit ??= [];
  call.unfit.push(container, key, value);
}

function isAdded(object: object): boolean {
  if (call.added.length <= searchedCountMax) return call.added.includes(object);
  call.addedSet ??= new Set(call.added);
  return call.addedSet.has(object);
}

function briefViewOf(raw: object): object {
  const { brief } = call;
  if (brief.length > 2 * briefCountMax || call.kind === 'none') return scanViewOf(raw);
  for (let at = 0; at < brief.length; at += 2)
    if (brief[at] === raw) return brief[at + 1] as object;
  const kind = kindOf(raw);
  if (kind === undefined) return saved(raw);
  const view = new Proxy(raw as never, handlers[kind]);
  if (brief.push(raw, view) > 2 * briefCountMax)
    for (let at = 0; at < brief.length; at += 2) hold(brief[at] as object, brief[at + 1] as object);
  return view;
}

function scanViewOf(raw: object): object {
  const passing = call.passing?.get(raw);
  if (passing !== undefined) return passing;
  const kind = kindOf(raw);
  if (kind === undefined) return saved(raw);
  call.room?.take(call, call.room.keepsViews ? viewBytes : 0);
  const view = new Proxy(raw as never, handlers[kind]);
  hold(raw, view);
  return view;
}

function hold(raw: object, view: object): void {
  if (call.room?.keepsViews !== false || call.outer?.kind !== 'none') keep(raw, view);
  else {
    call.passing ??= new Map();
    call.passing.set(raw, view);
  }
}

export function keep(raw: object, view: object): void {
  if (Kept.viewOf(raw) !== undefined || !Object.isExtensible(raw)) return;
  new Kept(raw, view);
  call.unviewedBytes -= viewBytes;
}

function saved(raw: object): object {
  if (types.isDate(raw)) saveDate(raw);
  else if (types.isUint8Array(raw)) saveBytes(raw);
  return raw;
}

function handedLockedViewOf(raw: object): object {
  const locked = lockedViewOf(raw);
  if (locked === undefined) return saved(raw);
  if (locked.unfilledTarget !== undefined) {
    fill(locked.unfilledTarget, raw);
    locked.unfilledTarget = undefined;
  }
  return locked.view;
}

/** Puts views into the target of a frozen object's view, unless it has them. */
function fill(target: Fields, raw: object): void {
  if (!Object.isExtensible(target)) return;
  for (const [name, value] of Object.entries(raw))
    if (isObject(value)) Reflect.set(target, name, lastingViewOf(value));
  Object.freeze(target);
}

/** The view of an object, which is kept. That of a frozen object may still be unfilled. */
function lastingViewOf(raw: object): object {
  if (!Object.isExtensible(raw)) return lockedViewOf(raw)?.view ?? raw;
  if (kindOf(raw) === undefined) return raw;
  const view = Kept.viewOf(raw) ?? briefViewOf(raw);
  keep(raw, view);
  return view;
}

/** Undefined for an object that gets no view. */
function lockedViewOf(raw: object): LockedView | undefined {
  const known = lockedViews.get(raw);
  const kind = known?.isFrozen ? undefined : kindOf(raw);
  if (kind === undefined) return known;
  // The entries of a frozen Map or Set can still change.
  const isFrozen = (kind === 'Object' || kind === 'Array') && Object.isFrozen(raw);
  if (known !== undefined && !isFrozen) return known;
  const size = isFrozen ? constantSizeOf(raw) : undefined;
  const bytes = lockedBytesOf(raw, size);
  if (bytes === 0) return { view: raw, isFrozen };
  call.room?.take(call, bytes);
  let locked: LockedView = { view: raw, isFrozen };
  if (!isFrozen) locked = { view: new Proxy(raw as never, handlers[kind]), isFrozen };
  else if (size === undefined) locked = frozenViewOf(raw);
  lockedViews.set(raw, locked);
  call.unviewedBytes -= bytes;
  return locked;
}

/**
 * A proxy of a frozen object must answer with the very values of its target. So its target is a
 * frozen copy that holds views. It is filled when the view is first handed out, because filling the
 * copies of all frozen objects below it at once would recurse.
 */
function frozenViewOf(raw: object): LockedView {
  const values = Object.values(raw);
  // V8 calls a sealed array without items frozen, although its length can change.
  const isImmutable = values.length > 0 || !Array.isArray(raw);
  if (isImmutable && !values.some(isObject)) return { view: raw, isFrozen: true };
  const unfilledTarget = shallowCopyOf(raw) as Fields;
  const view = new Proxy(unfilledTarget, {
    get(target, name) {
      if (name === rawKey) return raw;
      // An asynchronous read may reach a view that was forgotten before it was filled.
      fill(target, raw);
      // This fills a frozen value, and saves a Date.
      viewOf((raw as Fields)[name]);
      return target[name];
    },
  });
  return { view, isFrozen: true, unfilledTarget };
}
