// Serializes the plain data of what `apply` has thrown as JSON of a bounded size, and rebuilds the
// thrown value from that JSON when a retried write gets the cached outcome. Equal errors give equal
// JSON on every replica: stacks are left out, and so are all getters but those for name, message
// and code. docs/internals/stored-formats.md#typed-machines describes the format.

import { types } from 'node:util';
import { MalformedBytesError } from '../../base/bytes.ts';
import { UntypedKommanderError } from '../../base/errors.ts';
import { builtInOf } from '../../base/json-flaws.ts';
import { presentOf } from '../views/present.ts';
import { errorClassOf, propertyOf, reasonOf } from './thrown.ts';

/** JSON is stored as is. Other values, and objects with a key `$`, become `{ $: kind, value }`. */
export type StoredValue = string | number | boolean | null | readonly StoredValue[] | StoredFields;
type StoredFields = { readonly [name: string]: StoredValue };

/**
 * The size budget of a thrown value, not counting its message. A character or byte costs 1, and
 * each value costs `valueSize`.
 */
export const causeSizeMax = 16_384;
const valueSize = 8;
const depthMax = 16;
/** The most top-level properties kept. Each may cost a walk of up to `causeSizeMax`. */
const propertiesMax = 64;
const namedProperties = ['name', 'message', 'code'];
const errorClasses = [TypeError, RangeError, ReferenceError, SyntaxError, URIError, EvalError];

interface Walk {
  /** What is left of `causeSizeMax`; negative once the value has turned out to be too large. */
  remainingSize: number;
  /** The objects that contain the present value, outermost first. */
  readonly path: object[];
}

/** Leaves out what is not data or closes a cycle, and each property that does not fit whole. */
export function serializeCause(thrown: unknown): StoredValue | undefined {
  if (typeof thrown === 'string') return reasonOf(thrown);
  const walk: Walk = { remainingSize: causeSizeMax, path: [] };
  const stored = thrown === undefined ? undefined : storedValue(thrown, walk);
  return walk.remainingSize < 0 ? undefined : stored;
}

/** Builds a new value. Errors get the nearest built-in class. @throws MalformedBytesError */
export function deserializeCause(stored: unknown, depth = 0): unknown {
  if (typeof stored !== 'object' || stored === null) return stored;
  // The entries of a Map are a level of their own.
  if (depth > 2 * depthMax) throw new MalformedBytesError('the cause of a failure is too deep');
  if (Array.isArray(stored)) return stored.map((item) => deserializeCause(item, depth + 1));
  if (!Object.hasOwn(stored, '$')) return withFields({}, stored, { depth, enumerable: true });
  const { $: kind, value, hidden } = stored as Record<string, unknown>;
  if (kind === 'Object') return withFields({}, value, { depth, enumerable: true });
  if (typeof kind === 'string' && kind.endsWith('Error')) {
    const error = withFields(emptyError(kind), hidden, { depth, enumerable: false });
    withFields(error, value, { depth, enumerable: true });
    const name = typeof error.name === 'string' ? error.name : kind;
    // The stack of this function would mislead.
    return Object.defineProperty(error, 'stack', { value: `${name}: ${reasonOf(error)}` });
  }
  if (!Array.isArray(value)) return typeof value === 'string' ? scalarFrom(kind, value) : undefined;
  const items = deserializeCause(value, depth) as unknown[];
  if (kind === 'Set') return new Set(items);
  return kind === 'Map' ? new Map(items.filter(Array.isArray) as [unknown, unknown][]) : undefined;
}

function storedValue(given: unknown, walk: Walk): StoredValue | undefined {
  const value = presentOf(given);
  walk.remainingSize -= valueSize + (typeof value === 'string' ? value.length : 0);
  if (walk.remainingSize < 0) return undefined;
  if (typeof value !== 'object') return storedPrimitive(value, walk);
  if (value === null) return null;
  if (types.isProxy(value) || walk.path.includes(value) || walk.path.length === depthMax)
    return undefined;
  walk.path.push(value);
  try {
    return storedObject(value, walk);
  } catch {
    // The application has replaced a method or a getter by one that throws, so this is not plain
    // data.
    return undefined;
  } finally {
    walk.path.pop();
  }
}

function storedPrimitive(value: unknown, walk: Walk): StoredValue | undefined {
  if (typeof value === 'string' || typeof value === 'boolean') return value;
  if (value === undefined) return { $: 'undefined' };
  if (Object.is(value, -0)) return { $: 'number', value: '-0' };
  if (typeof value === 'number')
    return Number.isFinite(value) ? value : { $: 'number', value: String(value) };
  if (typeof value !== 'bigint') return undefined;
  // Only the hexadecimal digits of a huge number are quick to compute.
  walk.remainingSize -= value.toString(16).length;
  return walk.remainingSize < 0 ? undefined : { $: 'bigint', value: String(value) };
}

function storedObject(object: object, walk: Walk): StoredValue | undefined {
  if (Array.isArray(object)) return storedItems(object, walk);
  if (types.isSet(object)) return { $: 'Set', value: storedItems(object, walk) };
  if (types.isMap(object)) return { $: 'Map', value: storedItems(object, walk) };
  if (types.isDate(object)) return { $: 'Date', value: String(Number(object.getTime())) };
  if (types.isUint8Array(object)) {
    walk.remainingSize -= object.length;
    const kind = Buffer.isBuffer(object) ? 'Buffer' : 'Uint8Array';
    return walk.remainingSize < 0
      ? undefined
      : { $: kind, value: Buffer.from(object).toString('base64') };
  }
  if (ArrayBuffer.isView(object)) return undefined;
  const errorClass = errorClassOf(object);
  if (errorClass !== undefined) {
    const kind = object instanceof UntypedKommanderError ? 'KommanderError' : errorClass;
    return { $: kind, ...storedProperties(object, walk, true) };
  }
  const prototype: unknown = Object.getPrototypeOf(object);
  const isPlain = prototype === null || builtInOf(prototype) === 'Object';
  // The thrown value may be an instance of any class. An instance deeper inside is more likely a
  // connection than data.
  if (!isPlain && walk.path.length > 1) return undefined;
  const { value, hidden } = storedProperties(object, walk, !isPlain);
  const fields = { ...hidden, ...value };
  return Object.hasOwn(fields, '$') ? { $: 'Object', value: fields } : fields;
}

function storedItems(items: Iterable<unknown>, walk: Walk): StoredValue[] {
  const stored: StoredValue[] = [];
  for (const item of items) {
    stored.push(storedValue(item, walk) ?? (item === null ? null : { $: 'undefined' }));
    if (walk.remainingSize < 0) break;
  }
  return stored;
}

/** @returns the enumerable properties as `value`, and the others of an instance as `hidden` */
function storedProperties(
  object: object,
  walk: Walk,
  isInstance: boolean,
): { readonly value: StoredFields; readonly hidden: StoredFields } {
  const isTopLevel = walk.path.length === 1;
  const ownNames = isInstance ? Object.getOwnPropertyNames(object) : Object.keys(object);
  // Name, message and code come first, so that there is room for them.
  const priorityNames = isInstance || isTopLevel ? namedProperties : [];
  const names = new Set([
    ...priorityNames,
    ...ownNames.slice(0, isTopLevel ? propertiesMax : causeSizeMax),
  ]);
  if (isInstance || isTopLevel) names.delete('stack');
  const value: [string, StoredValue][] = [];
  const hidden: [string, StoredValue][] = [];
  for (const name of names) {
    if (walk.remainingSize < 0) break;
    const descriptor = Object.getOwnPropertyDescriptor(object, name);
    const property: unknown = priorityNames.includes(name)
      ? propertyOf(object, name)
      : descriptor?.value;
    if (property === undefined && !(descriptor !== undefined && 'value' in descriptor)) continue;
    const { remainingSize: budgetBefore } = walk;
    walk.remainingSize -= name.length;
    const isMessage = isTopLevel && name === 'message' && typeof property === 'string';
    const stored = isMessage ? reasonOf(property) : storedValue(property, walk);
    if (walk.remainingSize < 0 && isTopLevel) walk.remainingSize = budgetBefore;
    else if (stored !== undefined)
      (descriptor?.enumerable === true ? value : hidden).push([name, stored]);
  }
  return { value: Object.fromEntries(value), hidden: Object.fromEntries(hidden) };
}

function emptyError(kind: string): Error {
  if (kind === 'KommanderError') return new UntypedKommanderError('', { code: 'COMMAND_FAILED' });
  if (kind === 'AggregateError') return new AggregateError([]);
  return new (errorClasses.find(({ name }) => name === kind) ?? Error)();
}

function withFields<Target extends object>(
  target: Target,
  fields: unknown,
  { depth, enumerable }: { readonly depth: number; readonly enumerable: boolean },
): Target {
  // An assignment to `__proto__` would change the prototype.
  for (const [name, stored] of Object.entries(fields ?? {})) {
    const value = deserializeCause(stored, depth + 1);
    Object.defineProperty(target, name, { value, enumerable, writable: true, configurable: true });
  }
  return target;
}

/** Undefined for a kind that only a later release knows. */
function scalarFrom(kind: unknown, text: string): unknown {
  if (kind === 'number') return Number(text);
  if (kind === 'bigint') return /^-?\d+$/.test(text) ? BigInt(text) : undefined;
  if (kind === 'Date') return new Date(Number(text));
  if (kind === 'Buffer') return Buffer.from(text, 'base64');
  return kind === 'Uint8Array' ? new Uint8Array(Buffer.from(text, 'base64')) : undefined;
}
