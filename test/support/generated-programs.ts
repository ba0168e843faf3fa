// Random commands and queries. A program draws its operations from a seed while it runs, so it does
// the same on views as on plain objects for as long as both behave alike. Its trace has each
// argument and result, with objects numbered by identity, and so shows where they part.

import { type Random, seededRandom } from '../../src/base/random.ts';
import {
  type Draws,
  keyOperations,
  type OperationsByEffect,
  operations,
  wholeMapOperations,
} from './generated-operations.ts';
import {
  contentsOf,
  isObject,
  kindOf,
  lock,
  newObject,
  oneOf,
  primitives,
  primitiveText,
  scan,
} from './generated-states.ts';

/** The keys of a keyed state. */
export const keys = ['k0', 'k1', 'k2', 'k3'];

/** The input of a generated command or query. */
export interface Plan {
  readonly seed: number;
  /** A `query` writes to the state at most once, and a `reader` never. */
  readonly role: 'command' | 'query' | 'reader';
  /** Only in a keyed service. */
  readonly key?: string;
}

/** The part of a context that programs use. Queries have no `emit`. */
export interface ProgramContext {
  refuse(code: string, details?: unknown): unknown;
  emit?(name: string, data: unknown): void;
}

type Effect = keyof OperationsByEffect;
const readingEffects: readonly Effect[] = ['reads', 'copies'];
const allEffects: readonly Effect[] = [...readingEffects, 'writes', 'writes', 'moves', 'removes'];
const builtInPrototypes: readonly unknown[] = [Object.prototype, Array.prototype];
/** Ends every loop, also one that grows its own collection. */
const operationsMax = 60;

/** One run of a plan. Its public fields tell the test what has happened. */
export class Program implements Draws {
  readonly random: Random;
  readonly trace: string[] = [];
  readonly deletions: (readonly [target: object, name: string])[] = [];
  /** It has tried to write to an object that may belong to the state. */
  hasWritten = false;
  /** It has gone beyond its key, caught the error, and returned. */
  hasTrespassed = false;
  /** From this line of the trace on, views may differ from plain objects. */
  comparedCount: number | undefined;
  readonly #plan: Plan;
  readonly #met: object[] = [];
  readonly #made = new Set<object>();
  readonly #iterators: Iterator<unknown>[] = [];
  #rootMaps: Map<string, unknown>[] = [];
  #operationCount = 0;
  #isDoomed = false;

  constructor(plan: Plan) {
    this.random = seededRandom(plan.seed);
    this.#plan = plan;
  }

  run(state: object, context: ProgramContext): unknown {
    const { key } = this.#plan;
    if (key !== undefined)
      this.#rootMaps = (state instanceof Map ? [state] : Object.values(state)) as never;
    for (const root of key === undefined ? [state] : this.#rootMaps.map((map) => map.get(key)))
      this.#explore(root);
    for (let count = 1 + this.random.below(24); count > 0; count--) {
      this.#step(context);
      if (this.hasTrespassed) return 'trespassed';
      if (this.#isDoomed || this.#chance(28)) this.#fail(context);
    }
    return this.#chance(2) ? this.value() : this.#newObject();
  }

  note<Value>(value: Value): Value {
    const isData = isObject(value) && !builtInPrototypes.includes(value);
    if (isData && !this.#met.includes(value)) this.#met.push(value);
    const text = isData ? `${kindOf(value)}#${this.#met.indexOf(value)}` : primitiveText(value);
    this.trace.push(`${this.trace.pop() ?? ''} ${text}`);
    return value;
  }

  value(): unknown {
    if (this.#chance(8)) return this.#newObject();
    const isPrimitive = this.#met.length === 0 || this.#chance(2);
    return this.note(oneOf<unknown>(this.random, isPrimitive ? primitives : this.#met));
  }

  index(): number {
    return this.note(this.random.below(8) - 1);
  }

  another(kind: 'record' | 'set'): object {
    const fitting = this.#met.filter((object) => kindOf(object) === kind);
    return this.note(oneOf(this.random, [...fitting, kind === 'set' ? new Set([1]) : { a: 1 }]));
  }

  callback(target: object): (...given: unknown[]) => boolean {
    return (...given) => {
      this.trace.push('  callback');
      for (const value of given) this.note(value);
      if (this.#chance(3)) this.#operate(target);
      return this.#chance(3);
    };
  }

  keep(iterator: Iterator<unknown>): void {
    this.#iterators.push(iterator);
  }

  deleting(target: object, name: string): void {
    this.deletions.push([target, name]);
  }

  #chance(oneIn: number): boolean {
    return this.random.below(oneIn) === 0;
  }

  /** Meets few objects, so that operations hit the same ones, or more than a call has views for. */
  #explore(root: unknown): void {
    this.trace.push('explore');
    this.note(root);
    if (this.#chance(3)) {
      const objects = scan(root);
      for (let count = 0; count < 6; count++) this.note(oneOf(this.random, objects));
      return;
    }
    for (let count = this.#met.length && 4; count > 0; count--) {
      const object = oneOf(this.random, this.#met);
      if (kindOf(object) === 'bytes') continue;
      const isCollection = object instanceof Map || object instanceof Set;
      this.note(oneOf(this.random, isCollection ? [...object.values()] : Object.values(object)));
    }
  }

  #newObject(): object {
    this.trace.push('  new');
    const object = this.note(newObject(this));
    this.#made.add(object);
    return this.#chance(8) ? lock(this.random, object) : object;
  }

  #step(context: ProgramContext): void {
    const { random } = this;
    if (this.#rootMaps.length > 0 && this.#chance(4)) this.#useKey();
    else if (this.#iterators.length > 0 && this.#chance(3))
      this.#attempt('next', () => nextOf(oneOf(random, this.#iterators)));
    else if (this.#made.size > 0 && this.#chance(16))
      this.#attempt('lock', () => lock(random, oneOf(random, [...this.#made])));
    else if (context.emit !== undefined && this.#chance(16))
      this.#attempt('emit', () => context.emit?.('event', this.value()));
    else if (this.#met.length === 0 || this.#chance(16)) this.#newObject();
    else this.#operate(oneOf(random, this.#met));
  }

  #operate(target: object): void {
    if (this.#operationCount++ >= operationsMax) return;
    const { role } = this.#plan;
    const isOwn = this.#made.has(target);
    const mayWrite = isOwn || role === 'command' || (role === 'query' && !this.hasWritten);
    const table = operations[kindOf(target)];
    const effects = (mayWrite ? allEffects : readingEffects).filter((each) => each in table);
    const effect = oneOf(this.random, effects);
    const [name, operation] = oneOf(this.random, Object.entries(table[effect] ?? {}));
    this.hasWritten ||= !isOwn && !readingEffects.includes(effect);
    const run = () => operation(this.note(target) as never, this);
    if (!isOwn && !Object.isExtensible(target) && mayRemove(effect, target)) {
      // Here views differ from plain objects on purpose. Only the undoing is compared.
      if (!this.#chance(4)) return;
      this.#isDoomed = true;
      this.comparedCount ??= this.trace.length;
    }
    const result = this.#attempt(name, run);
    if (effect === 'copies' && isObject(result)) this.#made.add(result);
  }

  #useKey(): void {
    const { role, key = '' } = this.#plan;
    const isCommand = role === 'command';
    const isTrespass = role !== 'reader' && this.#chance(12);
    const table = isTrespass && isCommand && this.#chance(2) ? wholeMapOperations : keyOperations;
    const choices = Object.entries(table).slice(0, isCommand ? undefined : 2);
    const [name, operation] = oneOf(this.random, choices);
    const otherKeys = [...keys.filter((each) => each !== key), 'absent'];
    const usedKey = isTrespass ? oneOf(this.random, otherKeys) : key;
    this.hasTrespassed = isTrespass;
    if (isTrespass) this.comparedCount = this.trace.length;
    const root = oneOf(this.random, this.#rootMaps);
    this.#attempt(`root ${name} ${usedKey}`, () => operation(root, usedKey, this));
  }

  /** Catches errors, such as that of a write to a frozen object, and goes on. */
  #attempt(name: string, run: () => unknown): unknown {
    this.trace.push(`${name}:`);
    try {
      const result = run();
      const isNew = isObject(result) && !this.#met.includes(result);
      this.trace.push('  gives');
      this.note(result);
      if (isNew) for (const part of contentsOf(result).slice(-6)) this.note(part);
      return result;
    } catch (error) {
      this.trace.push(`  throws ${(error as Error).name}`);
      return undefined;
    }
  }

  #fail(context: ProgramContext): never {
    this.trace.push('fail');
    if (this.#isDoomed) throw new TypeError('it has removed from a locked object');
    if (this.#chance(2)) context.refuse('NO', this.value());
    // A new frozen object would be copied, which changes where a cycle through it is cut.
    const part = this.note(
      oneOf(
        this.random,
        this.#met.filter((each) => !this.#made.has(each)),
      ),
    );
    throw Object.assign(new (this.#chance(2) ? Error : RangeError)('no'), { part });
  }
}

function mayRemove(effect: Effect, target: object): boolean {
  if (effect !== 'moves') return effect === 'removes';
  return [...(target as unknown[]).keys()].some((at) => !(at in target));
}

/** Leaving a loop does not end the iterator of a collection. */
function nextOf(iterator: Iterator<unknown>): unknown {
  for (const item of iterator as IterableIterator<unknown>) return item;
  return 'done';
}
