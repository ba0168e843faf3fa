// Finds the first path at which the states of two replicas differ, without sending a state. Each
// replica gives an *outline* of one object in its state, the *focus*: the hashes of its *parts*
// (properties, items or entries), or of groups of parts if there are many. The first part or group
// that differs becomes the next focus, until the path is known. This file has the formats, whose
// bytes are untrusted, and the comparison. `state-outline.ts` makes an outline from a state.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { jsonIn } from '../data/json-codec.ts';
import { extendedPath, labelLengthMax, pathLengthMax, unprintable } from '../data/paths.ts';

/** An object of the state, and some of its parts. */
export interface Focus {
  /** The path of the object, as it is shown to people. */
  readonly path: string;
  /** The route to the object, as the hash of each step's key. Positions would shift with writes. */
  readonly keys: readonly string[];
  /** Selects the parts (properties, items or entries) at the positions `from … end - 1`. */
  readonly from: number;
  readonly end: number;
}

/** A part's step in a path, the hashes of its key and value, and whether it has parts itself. */
export type PartOutline = readonly [label: string, key: string, value: string, hasParts: boolean];

export interface Outline {
  /** The kind of the object, or `absent`. */
  readonly kind: string;
  /** The hash of the whole object. */
  readonly hash: string;
  /** The number of all its parts. */
  readonly count: number;
  /** The parts in focus, if they are at most `partsMax`. */
  readonly parts: readonly PartOutline[];
  /** If there are more parts in focus, one hash for each `groupLengthOf` parts. */
  readonly groups: readonly string[];
}

/** With these limits, an outline has less than `bytesMax`. */
const partsMax = 200;
const groupsMax = 2_048;
const bytesMax = 65_536;
const keysMax = 64;

/** The focus on the whole state. */
export const rootFocus: Uint8Array = jsonBytes({ path: '$', keys: [], from: 0, end: partsMax });

/**
 * Compares the outlines that two replicas have given for `focus` at the same index.
 *
 * @returns undefined if the outlines are equal; otherwise the path that differs, with the next
 * focus if the path can be narrowed further
 * @throws MalformedBytesError
 */
export function narrowDifference(
  focus: Uint8Array,
  one: Uint8Array,
  other: Uint8Array,
): { readonly path: string; readonly focus?: Uint8Array } | undefined {
  const decodedFocus = decodeFocus(focus);
  const { path, keys, from, end } = decodedFocus;
  const [left, right] = [decodeOutline(one), decodeOutline(other)];
  if (left.hash === right.hash && left.kind === right.kind) return undefined;
  if (left.kind !== right.kind) return { path };
  const within = (start: number, stop: number) => ({
    path,
    focus: jsonBytes({ path, keys, from: start, end: stop }),
  });
  const group = firstDifference(left.groups, right.groups);
  if (group !== undefined) {
    const length = groupLengthOf(decodedFocus);
    return within(from + group * length, from + (group + 1) * length);
  }
  const at = firstDifference(left.parts.map(hashesOf), right.parts.map(hashesOf));
  if (at !== undefined) return narrowedPart(decodedFocus, [left.parts, right.parts], at);
  const count = Math.max(left.count, right.count);
  return end < count ? within(end, count) : { path };
}

/** How many parts one hash covers, or 1 if the parts are listed. */
export function groupLengthOf({ from, end }: Focus): number {
  return end - from <= partsMax ? 1 : Math.max(partsMax, Math.ceil((end - from) / groupsMax));
}

/** The bytes of a focus or an outline. */
export function jsonBytes(value: Focus | Outline): Uint8Array {
  return utf8Bytes(JSON.stringify(value));
}

/** @throws MalformedBytesError */
export function decodeFocus(bytes: Uint8Array): Focus {
  const { path, keys, from, end } = fieldsIn(bytes);
  if (
    isText(path, pathLengthMax + 1) &&
    isList(keys, keysMax, isHash) &&
    isCount(from) &&
    isCount(end) &&
    from < end
  )
    return { path, keys, from, end };
  throw new MalformedBytesError('not the focus of an outline');
}

/** @throws MalformedBytesError */
export function decodeOutline(bytes: Uint8Array): Outline {
  const { kind, hash, count, parts, groups } = fieldsIn(bytes);
  if (
    isText(kind, labelLengthMax) &&
    isHash(hash) &&
    isCount(count) &&
    isList(parts, partsMax, isPart) &&
    isList(groups, groupsMax, isHash)
  )
    return { kind, hash, count, parts, groups };
  throw new MalformedBytesError('not the outline of a state');
}

function narrowedPart(
  { path, keys }: Focus,
  [left, right]: readonly [readonly PartOutline[], readonly PartOutline[]],
  at: number,
): { readonly path: string; readonly focus?: Uint8Array } {
  const [one, other] = [left[at], right[at]];
  if (one === undefined || other === undefined || one[1] !== other[1]) {
    // The keys differ here. Report the one that only one replica has, not the one that it shifted.
    const isInBoth = one === undefined || right.some(([, key]) => key === one[1]);
    const [label] = (isInBoth ? (other ?? one) : one) as PartOutline;
    return { path: extendedPath(path, label) };
  }
  const [label, key, , hasParts] = one;
  const inner = extendedPath(path, label);
  if (!hasParts || !other[3] || keys.length === keysMax) return { path: inner };
  const focus = jsonBytes({ path: inner, keys: [...keys, key], from: 0, end: partsMax });
  return { path: inner, focus };
}

function hashesOf([, key, value]: PartOutline): string {
  return key + value;
}

function firstDifference(one: readonly string[], other: readonly string[]): number | undefined {
  for (let at = 0; at < one.length || at < other.length; at++) if (one[at] !== other[at]) return at;
  return undefined;
}

function fieldsIn(bytes: Uint8Array): Record<string, unknown> {
  if (bytes.byteLength > bytesMax) throw new MalformedBytesError('too long for an outline');
  return (jsonIn(bytes) ?? {}) as Record<string, unknown>;
}

function isText(value: unknown, lengthMax: number): value is string {
  return typeof value === 'string' && value.length <= lengthMax && !unprintable.test(value);
}

function isHash(value: unknown): value is string {
  return typeof value === 'string' && /^[0-9a-f]{16}$/.test(value);
}

function isCount(value: unknown): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) <= 2 ** 40;
}

function isList<Item>(
  value: unknown,
  lengthMax: number,
  isItem: (item: unknown) => item is Item,
): value is Item[] {
  return Array.isArray(value) && value.length <= lengthMax && value.every(isItem);
}

function isPart(value: unknown): value is PartOutline {
  if (!Array.isArray(value) || value.length !== 4) return false;
  const [label, key, hash, hasParts] = value as unknown[];
  return (
    isText(label, labelLengthMax) && isHash(key) && isHash(hash) && typeof hasParts === 'boolean'
  );
}
