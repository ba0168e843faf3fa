// The operations of which `generated-programs.ts` makes its programs: what ordinary JavaScript does
// with records, arrays, Maps, Sets, Dates and bytes.

import {
  type Fields,
  isObject,
  type kindOf,
  names,
  oneOf,
  type Source,
  valueUnder,
} from './generated-states.ts';

/** What an operation draws its arguments from. Each draw goes into the program's trace. */
export interface Draws extends Source {
  /** Puts a value into the trace, and lets later operations use it. */
  note<Value>(value: Value): Value;
  /** A number from -1 to 6. */
  index(): number;
  /** An object of this kind that the program has met, or else a new one. */
  another(kind: 'record' | 'set'): object;
  /** Notes its arguments, may run another operation on `target`, and returns true or false. */
  callback(target: object): (...given: unknown[]) => boolean;
  /** Keeps an iterator, which later operations advance. */
  keep(iterator: Iterator<unknown>): void;
  /** Announces the deletion of a property. */
  deleting(target: object, name: string): void;
}

type Operations<Target> = Readonly<Record<string, (target: Target, draws: Draws) => unknown>>;

/** The operations on one kind of object, by their effect on it. */
export interface OperationsByEffect<Target = never> {
  readonly reads?: Operations<Target>;
  /** These return a new object, which the program may lock. */
  readonly copies?: Operations<Target>;
  readonly writes?: Operations<Target>;
  /** These remove a property if the array has holes. */
  readonly moves?: Operations<Target>;
  /** These may remove a property. */
  readonly removes?: Operations<Target>;
}

type Argument = (draws: Draws, target: never) => unknown;
type Methods = Readonly<Record<string, (...given: unknown[]) => unknown>>;

const index: Argument = (draws) => draws.index();
const value: Argument = (draws) => draws.value();
const callback: Argument = (draws, target) => draws.callback(target);
const otherSet: Argument = (draws) => draws.another('set');
/** Orders objects too, and leaves many ties. */
const comparison: Argument = () => (one: unknown, other: unknown) => rankOf(one) - rankOf(other);
const rankOf = (item: unknown): number => (typeof item).length + (Array.isArray(item) ? 1 : 0);
/** Mostly a key or member that the collection has. */
const member = (draws: Draws, target: { keys(): Iterable<unknown> }): unknown =>
  draws.random.below(3) === 0 ? draws.value() : draws.note(oneOf(draws.random, [...target.keys()]));
const nameOf = (draws: Draws): string => draws.note(oneOf(draws.random, names));

/**
 * An operation for each of the methods that this release of Node.js has. Those of arrays are also
 * called as `Array.prototype.name.call(target)`.
 */
function methods(owner: { prototype: object }, list: string, ...parameters: Argument[]) {
  const present = list.split(' ').filter((name) => name in owner.prototype);
  const call = (name: string) => (target: object, draws: Draws) => {
    const holder = owner === Array && draws.note(draws.random.below(3) === 0) ? [] : target;
    const given = parameters.map((draw) => draw(draws, target as never));
    return (holder as Methods)[name]?.apply(target, given);
  };
  return Object.fromEntries(present.map((name) => [name, call(name)]));
}

const anyObject = {
  reads: {
    locks: (target) =>
      [Object.isExtensible, Object.isSealed, Object.isFrozen].map((is) => is(target)),
    json: (target) => JSON.stringify(target).slice(0, 200),
  },
  copies: { structuredClone: (target) => structuredClone(target) },
} satisfies OperationsByEffect<object>;

const withProperties = {
  reads: {
    ...anyObject.reads,
    // Not for a Map or Set, whose view refuses to list its properties once its tag was read.
    tag: (target) => Object.prototype.toString.call(target),
    get(target, draws) {
      const name = nameOf(draws);
      // A new record whose prototype is a view would get the prototype of that view.
      const isPrototype = name === '__proto__' && !Object.hasOwn(target, name);
      return isPrototype && !Array.isArray(target) ? undefined : (target as Fields)[name];
    },
    in: (target, draws) => nameOf(draws) in target,
    hasOwn: (target, draws) => Object.hasOwn(target, nameOf(draws)),
    forIn(target, draws) {
      for (const name in target) draws.note(name);
    },
  },
  copies: {
    ...anyObject.copies,
    spreadFields: (target) => ({ ...target }),
    objectKeys: (target) => Object.keys(target),
    objectValues: (target) => Object.values<unknown>(target as never),
    objectEntries: (target) => Object.entries(target),
  },
} satisfies OperationsByEffect<object>;

type Collection = unknown[] | Map<unknown, unknown> | Set<unknown>;
const iteratorOf = (target: Collection, draws: Draws) =>
  target[draws.note(oneOf(draws.random, ['keys', 'values', 'entries'] as const))]();

const iterable = {
  reads: {
    iterator: (target, draws) => draws.keep(iteratorOf(target, draws)),
    forEach: (target, draws) => target.forEach(draws.callback(target)),
    forOf(target, draws) {
      const visit = draws.callback(target);
      for (const item of target) if (visit(item) && visit()) break;
    },
    iteratorHelper(target, draws) {
      const name = draws.note(oneOf(draws.random, ['filter', 'map', 'find', 'some']));
      const result = (iteratorOf(target, draws) as unknown as Methods)[name]?.(
        draws.callback(target),
      );
      return name === 'filter' || name === 'map' ? (result as Methods)?.toArray?.() : result;
    },
  },
  copies: { spread: (target) => [...target], toSet: (target) => new Set<unknown>(target) },
} satisfies OperationsByEffect<Collection>;

const record: OperationsByEffect<Fields> = {
  reads: { ...withProperties.reads, isPlain: (target) => target instanceof Object },
  copies: {
    ...withProperties.copies,
    changedCopy: (target, draws) => ({ ...target, b: draws.value() }),
    assignToNew: (target) => Object.assign({}, target),
  },
  writes: {
    set(target, draws) {
      const name = nameOf(draws);
      target[name] = valueUnder(name, draws);
    },
    setDefault: (target, draws) => (target.c ??= draws.value()),
    assign: (target, draws) => Object.assign(target, draws.another('record')),
  },
  removes: {
    delete(target, draws) {
      const name = nameOf(draws);
      draws.deleting(target, name);
      return delete target[name];
    },
  },
};

const array: OperationsByEffect<unknown[]> = {
  reads: {
    ...withProperties.reads,
    ...iterable.reads,
    item: (target, draws) => target[draws.index()],
    ...methods(Array, 'at', index),
    // Objects would give their tags, or lead into a cycle.
    join: (target) => target.some(isObject) || target.join(),
    ...methods(Array, 'indexOf lastIndexOf includes', (draws, target: unknown[]) =>
      member(draws, new Set(target)),
    ),
    ...methods(Array, 'find findIndex findLast findLastIndex some every', callback),
    ...methods(Array, 'reduce reduceRight', callback),
  },
  copies: {
    ...withProperties.copies,
    ...iterable.copies,
    concatToNew: (target) => ([] as unknown[]).concat(target),
    ...methods(Array, 'flat toReversed'),
    ...methods(Array, 'slice', index, index),
    ...methods(Array, 'concat', value),
    ...methods(Array, 'with', index, value),
    ...methods(Array, 'toSpliced', index, index, value),
    ...methods(Array, 'toSorted', comparison),
    ...methods(Array, 'map filter flatMap', callback),
  },
  writes: {
    // The index -1 makes a named property.
    setItem: (target, draws) => (target[draws.index()] = draws.value()),
    ...methods(Array, 'push', value, value),
    ...methods(Array, 'fill', value, index, index),
  },
  moves: {
    ...methods(Array, 'reverse'),
    ...methods(Array, 'sort', comparison),
    ...methods(Array, 'unshift', value),
    ...methods(Array, 'copyWithin', index, index),
  },
  removes: {
    setLength: (target, draws) => (target.length = draws.index()),
    deleteItem: (target, draws) => delete (target as Record<number, unknown>)[draws.index()],
    ...methods(Array, 'pop shift'),
    ...methods(Array, 'splice', index, index, value),
    cut: (target, draws) => target.splice(draws.index()),
  },
};

/** Uses a collection as a queue. */
function takeFirsts(target: Map<unknown, unknown> | Set<unknown>, draws: Draws): void {
  for (let count = draws.index(); count > 0 && target.size > 1; count--)
    target.delete(draws.note(target.keys().next().value));
}

const map: OperationsByEffect<Map<unknown, unknown>> = {
  reads: {
    ...anyObject.reads,
    ...iterable.reads,
    size: (target) => target.size,
    ...methods(Map, 'get has', member),
  },
  copies: { ...anyObject.copies, ...iterable.copies, toMap: (target) => new Map(target) },
  writes: {
    ...methods(Map, 'set getOrInsert', member, value),
    ...methods(Map, 'getOrInsertComputed', member, callback),
    ...methods(Map, 'delete', member),
    ...methods(Map, 'clear'),
    takeFirsts,
    add: (target, draws) => target.set(draws.value(), draws.value()),
    moveToEnd(target, draws) {
      const key = member(draws, target);
      const old = target.get(key);
      return target.delete(key) && target.set(key, old);
    },
  },
};

const set: OperationsByEffect<Set<unknown>> = {
  reads: {
    ...anyObject.reads,
    ...iterable.reads,
    size: (target) => target.size,
    ...methods(Set, 'has', member),
    ...methods(Set, 'isSubsetOf isSupersetOf isDisjointFrom', otherSet),
  },
  copies: {
    ...anyObject.copies,
    ...iterable.copies,
    ...methods(Set, 'union intersection difference symmetricDifference', otherSet),
  },
  writes: {
    ...methods(Set, 'add', value),
    ...methods(Set, 'delete', member),
    ...methods(Set, 'clear'),
    takeFirsts,
    moveToEnd(target, draws) {
      const item = member(draws, target);
      return target.delete(item) && target.add(item);
    },
  },
};

const date: OperationsByEffect<Date> = {
  reads: methods(Date, 'getTime toJSON'),
  copies: { ...anyObject.copies, copy: (target) => new Date(target) },
  writes: methods(Date, 'setTime setUTCFullYear setUTCMilliseconds', index),
};

const bytes: OperationsByEffect<Uint8Array> = {
  reads: { ...methods(Uint8Array, 'at', index), isBuffer: (bytes) => Buffer.isBuffer(bytes) },
  copies: { copy: (target) => new Uint8Array(target) },
  writes: {
    setByte: (target, draws) => (target[draws.index()] = draws.index()),
    fillPart: (target, draws) => target.subarray(draws.index()).fill(draws.index()).length,
    ...methods(Uint8Array, 'reverse sort'),
  },
};

export const operations: Readonly<Record<ReturnType<typeof kindOf>, OperationsByEffect>> = {
  record,
  array,
  map,
  set,
  date,
  bytes,
};

type RootMap = Map<string, unknown>;
type KeyOperations = Readonly<Record<string, (map: RootMap, key: string, draws: Draws) => unknown>>;

/** What a keyed call does with one key of a root Map. A query uses only the first two. */
export const keyOperations: KeyOperations = {
  get: (root, key) => root.get(key),
  has: (root, key) => root.has(key),
  set: (root, key, draws) => root.set(key, draws.value()) === root,
  delete: (root, key) => root.delete(key),
};

/** What no keyed command may do with a root Map. */
export const wholeMapOperations: KeyOperations = {
  size: (root) => root.size,
  clear: (root) => root.clear(),
  forEach: (root) => root.forEach(() => {}),
  spread: (root) => [...root].length,
  iterator: (root, _key, draws) => iteratorOf(root, draws).next().done,
  structuredClone: (root) => structuredClone(root).size,
};
