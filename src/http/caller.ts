// What the caller of a request may do with keys. The guard decides which routes a token reaches; a
// route that is open to tokens with prefixes checks here every key that it reads or writes. Names
// of locks, queues, sequences and elections count as keys.

import { hash } from 'node:crypto';
import type { KommanderError } from '../base/errors.ts';
import { shownJson } from '../base/shown-json.ts';
import type { Claims, TokenKeys } from '../client/protocol/signed-tokens.ts';
import type { Access, Prefixes } from './token-lines.ts';

/** One key, or all keys that have the prefix and lie between the bounds. */
export type Keys =
  | { readonly key: string }
  | {
      readonly prefix?: string | undefined;
      /** The lower bound, inclusive or not. */
      readonly from?: string | undefined;
      /** The upper bound, exclusive. */
      readonly end?: string | undefined;
    };

export interface Caller {
  readonly access: Access;
  /** Who the token says that the caller is. */
  readonly id?: string | undefined;
  /**
   * Returns if the caller may read, or write, all of these keys. Call it before any effect. An
   * answer that lasts long checks again with `(await context.authorize()).check(…)`.
   *
   * @throws PERMISSION_DENIED
   */
  check(action: keyof Prefixes, keys: Keys): void;
  /**
   * As `check`, for a key of a service.
   * @param key undefined for all keys
   */
  checkService(action: keyof Prefixes, service: string, key: string | undefined): void;
  /** Whether `checkService` passes for any key. */
  reachesService(action: keyof Prefixes, service: string): boolean;
  /** Returns if the caller may write some keys. @throws PERMISSION_DENIED */
  checkWriter(): void;
  /**
   * The id under which the store keeps an id that the caller has chosen for a write to `key`, such
   * as an idempotency key. Each prefix has its own ids, so that a caller can neither use up those
   * of other prefixes nor get their results. They do not depend on the token, which may be replaced
   * between two attempts.
   */
  scopedId(id: string, key: string): string;
}

export const fullCaller: Caller = {
  access: 'full',
  check() {},
  checkService() {},
  reachesService: () => true,
  checkWriter() {},
  scopedId: (id) => id,
};

/** @param refusal makes the error from a description of the problem, and logs the refusal */
export function limitedCaller(
  access: Exclude<Access, 'full'>,
  refusal: (problem: string) => KommanderError,
): Caller {
  const prefixes = access === 'read-only' ? { read: [], write: [] } : access;
  const caller: Caller = {
    access,
    check(action, keys) {
      const granted = prefixes[action];
      if (granted.some((prefix) => covers(prefix, keys))) return;
      const only = `only keys that begin with ${granted.map((each) => shownJson(each, 64)).join(' or ')}`;
      throw refusal(
        `the token may not ${action} ${keysText(keys)}: it may ${action} ${granted.length > 0 ? only : 'no keys'}`,
      );
    },
    checkService: (action, _, key) => caller.check(action, key === undefined ? {} : { key }),
    reachesService: (action) => prefixes[action].length > 0,
    checkWriter() {
      if (prefixes.write.length === 0) throw refusal('the token may write no keys');
    },
    scopedId(id, key) {
      const prefix = prefixes.write.find((each) => key.startsWith(each));
      // No writable prefix matches, as in a read-only transaction: scope the id to a readable one.
      if (prefix === undefined)
        return digestOf([prefixes.read.find((each) => key.startsWith(each)), id, 'read']);
      // Whoever may write all keys shares the ids of full tokens.
      return prefix === '' ? id : digestOf([prefix, id]);
    },
  };
  return caller;
}

/** Gives the caller an id, and scopes its idempotency keys to that id. */
export function namedCaller(caller: Caller, id: string | undefined): Caller {
  if (id === undefined) return caller;
  return {
    ...caller,
    id,
    scopedId: (chosenId, key) => digestOf([['id', id], caller.scopedId(chosenId, key)]),
  };
}

/**
 * The caller with a signed token. It reaches only keys of the one service that the token names.
 * @param refusal as for `limitedCaller`
 */
export function signedCaller(claims: Claims, refusal: (problem: string) => KommanderError): Caller {
  const { service, sub, read = [], write = [] } = claims;
  return {
    ...limitedCaller({ read: [], write: [] }, refusal),
    id: sub,
    checkService(action, name, key) {
      if (name !== service) throw refusal(`the token is for the service ${shownJson(service, 64)}`);
      const has = (keys: TokenKeys): boolean =>
        keys === '*' || (key !== undefined && keys.includes(key));
      if (has(write) || (action === 'read' && has(read))) return;
      if (!this.reachesService(action, name)) throw refusal(`the token may not ${action} any key`);
      throw refusal(`the token may not ${action} ${keysText(key === undefined ? {} : { key })}`);
    },
    reachesService: (action, name) =>
      name === service && (write.length > 0 || (action === 'read' && read.length > 0)),
    scopedId: (id) => digestOf([['signed', sub ?? [write]], id]),
  };
}

/**
 * A caller without credentials who may be anywhere. It reaches what services have made public, and
 * no key of a store or a recipe.
 * @param refusal makes the error for all else, and logs the refusal
 */
export function visitingCaller(refusal: () => KommanderError): Caller {
  return {
    ...limitedCaller({ read: [], write: [] }, refusal),
    checkService() {},
    reachesService: () => true,
    // A retry may reach another node directly, and must be recognized there.
    scopedId: (id) => id,
  };
}

function digestOf(parts: readonly unknown[]): string {
  return hash('sha256', JSON.stringify(parts), 'base64url');
}

function covers(granted: string, keys: Keys): boolean {
  if ('key' in keys) return keys.key.startsWith(granted);
  const { prefix = '', from, end } = keys;
  if (prefix.startsWith(granted)) return true;
  if (from === undefined || end === undefined || !from.startsWith(granted)) return false;
  return end.startsWith(granted) || end === endOf(granted);
}

/**
 * The exclusive upper bound of a prefix; undefined if UTF-8 and UTF-16 may order it differently.
 */
function endOf(prefix: string): string | undefined {
  const last = prefix.charCodeAt(prefix.length - 1);
  return last < 0xd7ff ? prefix.slice(0, -1) + String.fromCharCode(last + 1) : undefined;
}

function keysText(keys: Keys): string {
  if ('key' in keys) return `the key ${shownJson(keys.key, 64)}`;
  if ((keys.from ?? keys.end) !== undefined) return 'all keys of this range';
  return keys.prefix ? `all keys that begin with ${shownJson(keys.prefix, 64)}` : 'all keys';
}
