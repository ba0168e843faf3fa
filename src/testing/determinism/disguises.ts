// Shows the code of a state machine a false clock and false random numbers, and notes which of them
// it reads. The global functions are replaced only while a check runs, and all other code of the
// process gets the true values from them.

import { AsyncLocalStorage } from 'node:async_hooks';
import crypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import process from 'node:process';
import { type Random, seededRandom } from '../../base/random.ts';

/** `low` and `high` give extreme values, which cross every threshold. A number is a seed. */
export type Bias = 'low' | 'high' | number;

/** A function that gives each replica another value, and where a machine first called it. */
export interface NondeterministicCall {
  readonly name: string;
  readonly kind: 'clock' | 'randomness';
  readonly caller: string;
}

/** What one machine sees. */
export interface Disguise {
  readonly bias: Bias;
  readonly random: Random;
  /** By name. */
  readonly sources: Map<string, NondeterministicCall>;
  readCount: number;
  nowMs: number;
}

/** One call into a machine. */
interface Visit {
  readonly disguise: Disguise;
  /** Values stay unique, because the machine may name a directory by them. */
  readonly isGentle: boolean;
  readCount: number;
  isOver: boolean;
}

type AnyFunction = (...given: never[]) => unknown;
type Falsify = (visit: Visit, real: unknown, given: readonly unknown[]) => unknown;

/** Later values of a call are ordinary ones, so that a loop which waits for another value ends. */
const extremesMax = 16;
const dayMs = 86_400_000;
const centuryMs = 36_525 * dayMs;

const visits = new AsyncLocalStorage<Visit>();
/** Checks may overlap. The first one replaces the functions, and the last one puts them back. */
const replaced = { userCount: 0, undoings: [] as (() => void)[] };

export function newDisguise(bias: Bias): Disguise {
  const random = seededRandom(typeof bias === 'number' ? bias : 0);
  const share = { low: 0, high: 2 }[bias] ?? random.unit();
  return { bias, random, sources: new Map(), readCount: 0, nowMs: Math.floor(share * centuryMs) };
}

/** Replaces the global functions, which `disguised` needs, until `work` has ended. */
export async function withDisguises<Value>(work: () => Promise<Value>): Promise<Value> {
  if (replaced.userCount++ === 0) replaceSources();
  try {
    return await work();
  } finally {
    if (--replaced.userCount === 0) {
      for (const undo of replaced.undoings.splice(0)) undo();
      syncBuiltinESMExports();
      visits.disable();
    }
  }
}

/** Runs `call`, and what it awaits, in the disguise. */
export async function disguised<Value>(
  disguise: Disguise,
  call: () => Value | Promise<Value>,
  isGentle = false,
): Promise<Value> {
  const visit = { disguise, isGentle, readCount: 0, isOver: false };
  try {
    return await visits.run(visit, call);
  } finally {
    visit.isOver = true;
  }
}

function replaceSources(): void {
  const clock = (owner: object, name: string, falsify: Falsify): void =>
    replaceFunction(owner, { name, kind: 'clock' }, falsify);
  const randomness = (owner: object, name: string, falsify: Falsify): void =>
    replaceFunction(owner, { name, kind: 'randomness' }, falsify);
  clock(Date, 'Date.now', (visit, real) => timeOf(visit, Number(real)));
  clock(performance, 'performance.now', (visit, real) => timeOf(visit, Number(real)));
  clock(process, 'process.uptime', (visit, real) => timeOf(visit, 1_000 * Number(real)) / 1_000);
  clock(process.hrtime, 'process.hrtime.bigint', (visit, real) =>
    visit.isGentle ? real : BigInt(timeOf(visit, 0)) * 1_000_000n,
  );
  clock(process, 'process.hrtime', (_visit, real) => real);
  randomness(Math, 'Math.random', (visit, real) => (visit.isGentle ? real : shareOf(visit)));
  randomness(crypto, 'crypto.randomInt', falseInteger);
  for (const owner of [crypto, crypto.webcrypto]) randomness(owner, 'crypto.randomUUID', falseId);
  randomness(crypto, 'crypto.randomBytes', falseBytes);
  randomness(crypto, 'crypto.randomFillSync', (_visit, real) => real);
  randomness(crypto.webcrypto, 'crypto.getRandomValues', falseBytes);
  replaceDate();
  // A program that has imported one of them by its name gets the replacement too.
  syncBuiltinESMExports();
}

function replaceFunction(
  owner: object,
  source: Omit<NondeterministicCall, 'caller'>,
  falsify: Falsify,
): void {
  const key = source.name.slice(source.name.lastIndexOf('.') + 1);
  function apply(target: () => unknown, self: unknown, given: unknown[]): unknown {
    const real: unknown = Reflect.apply(target, self, given);
    const visit = noteRead(source, apply);
    return visit === undefined ? real : falsify(visit, real, given);
  }
  replace(owner, key, new Proxy(Reflect.get(owner, key) as () => unknown, { apply }));
}

function replaceDate(): void {
  function construct(target: DateConstructor, given: unknown[], subclass: AnyFunction): Date {
    const date = Reflect.construct(target, given, subclass) as Date;
    const visit = given.length === 0 && noteRead({ name: 'new Date', kind: 'clock' }, construct);
    if (visit) date.setTime(timeOf(visit, date.getTime()));
    return date;
  }
  function apply(target: DateConstructor): string {
    const visit = noteRead({ name: 'Date', kind: 'clock' }, apply);
    return visit === undefined ? target() : String(new target(timeOf(visit, 0)));
  }
  const falseDate = new Proxy(Date, { construct, apply });
  replace(Date.prototype, 'constructor', falseDate);
  replace(globalThis, 'Date', falseDate);
}

function replace(owner: object, key: string, value: unknown): void {
  const before = Object.getOwnPropertyDescriptor(owner, key);
  Reflect.defineProperty(owner, key, { value, writable: true, configurable: true });
  replaced.undoings.push(() => {
    // The fake timers of a test runner may have replaced the function meanwhile.
    if (Reflect.get(owner, key) !== value) return;
    if (before === undefined) Reflect.deleteProperty(owner, key);
    else Reflect.defineProperty(owner, key, before);
  });
}

/** @returns the call of a machine that reads the source; undefined if other code does */
function noteRead(
  source: Omit<NondeterministicCall, 'caller'>,
  trap: AnyFunction,
): Visit | undefined {
  const visit = visits.getStore();
  if (visit === undefined || visit.isOver) return undefined;
  const { disguise } = visit;
  visit.readCount += 1;
  disguise.readCount += 1;
  if (disguise.sources.has(source.name)) return visit;
  const trace = { stack: '' };
  Error.captureStackTrace(trace, trap);
  disguise.sources.set(source.name, {
    ...source,
    caller: trace.stack.split('\n')[1]?.trim() ?? '',
  });
  return visit;
}

/** From 0 to just below 1. */
function shareOf({ disguise: { bias, random }, readCount }: Visit): number {
  if (typeof bias === 'number' || readCount > extremesMax) return random.unit();
  return bias === 'low' ? 0 : 1 - Number.EPSILON / 2;
}

/** The false time, which never goes back. */
function timeOf(visit: Visit, realMs: number): number {
  if (visit.isGentle) return realMs + visit.disguise.nowMs;
  visit.disguise.nowMs += Math.floor(shareOf(visit) * dayMs);
  return visit.disguise.nowMs;
}

function falseInteger(visit: Visit, real: unknown, given: readonly unknown[]): unknown {
  if (visit.isGentle || typeof real !== 'number') return real;
  const [min, end] = given.length === 1 ? [0, Number(given[0])] : given.map(Number);
  return Number(min) + Math.floor(shareOf(visit) * (Number(end) - Number(min)));
}

/** Only the beginning of the id is false, so it stays unique. */
function falseId(visit: Visit, real: unknown): unknown {
  if (visit.isGentle) return real;
  const first = Math.floor(shareOf(visit) * 0x1_0000_0000);
  return first.toString(16).padStart(8, '0') + String(real).slice(8);
}

function falseBytes(visit: Visit, real: unknown): unknown {
  if (visit.isGentle || !ArrayBuffer.isView(real)) return real;
  const first = new Uint8Array(real.buffer, real.byteOffset, Math.min(4, real.byteLength));
  first.set(first.map(() => Math.floor(shareOf(visit) * 256)));
  return real;
}
