// Helps to find out whether a state machine depends on the real clock or on real random numbers,
// which would make its replicas differ. The check runs the same entries on copies of the machine
// that each have another "disguise": a fake clock and fake random numbers. The disguise also
// records which of these functions the machine has called.
//
// While a check runs, the disguises are the sources (`base/sources.ts`) of all code that has none
// of its own, as a command has. An `AsyncLocalStorage` tells whether a machine is calling. All
// other code of the process gets the true values.

import { AsyncLocalStorage } from 'node:async_hooks';
import { syncBuiltinESMExports } from 'node:module';
import process from 'node:process';
import { type Random, seededRandom } from '../../base/random.ts';
import { type Reader, type Sources, sourceState, useSources } from '../../base/sources.ts';
import { wrapGlobalSources } from '../../time/global-sources.ts';

/**
 * Which fake values a disguise gives. `low` and `high` give extremes, so that a test such as
 * `Math.random() < 0.001` comes out differently in the two. A number is the seed of random values.
 */
export type Bias = 'low' | 'high' | number;

/** A function that gives each replica another value, and where a machine first called it. */
export interface NondeterministicCall {
  readonly name: string;
  readonly kind: 'clock' | 'randomness';
  readonly caller: string;
}

/** The fake clock and random numbers of one machine. */
export interface Disguise {
  readonly bias: Bias;
  readonly random: Random;
  /** By name. */
  readonly sources: Map<string, NondeterministicCall>;
  readCount: number;
  nowMs: number;
}

/** One call into a machine. */
interface MachineCall {
  readonly disguise: Disguise;
  /**
   * If set, random values are real and the clock is only shifted, so that values stay unique. This
   * is for the factory of a raw state machine, which may name a directory by them.
   */
  readonly isGentle: boolean;
  readCount: number;
  isOver: boolean;
}

type Fake = (machineCall: MachineCall, real: unknown, args: readonly unknown[]) => unknown;

/**
 * How many extreme values one call into a machine gets. Later values are random, so that a loop
 * which waits for another value ends.
 */
const extremesMax = 16;
const dayMs = 86_400_000;
const centuryMs = 36_525 * dayMs;

const machineCalls = new AsyncLocalStorage<MachineCall>();
/** Checks may overlap. The first one replaces the functions, and the last one puts them back. */
const replaced = { userCount: 0, undoings: [] as (() => void)[] };

export function newDisguise(bias: Bias): Disguise {
  const random = seededRandom(typeof bias === 'number' ? bias : 0);
  const share = { low: 0, high: 2 }[bias] ?? random.unit();
  return { bias, random, sources: new Map(), readCount: 0, nowMs: Math.floor(share * centuryMs) };
}

/** Replaces the global functions, which `disguised` needs, until `work` has ended. */
export async function withDisguises<Value>(work: () => Promise<Value>): Promise<Value> {
  if (replaced.userCount++ === 0) {
    wrapGlobalSources();
    setBackground(disguisedSources);
    replaceStopwatches();
  }
  try {
    return await work();
  } finally {
    if (--replaced.userCount === 0) {
      setBackground(undefined);
      for (const undo of replaced.undoings.splice(0)) undo();
      syncBuiltinESMExports();
      machineCalls.disable();
    }
  }
}

/** Runs `call`, and what it awaits, in the disguise. */
export async function disguised<Value>(
  disguise: Disguise,
  call: () => Value | Promise<Value>,
  isGentle = false,
): Promise<Value> {
  const machineCall = { disguise, isGentle, readCount: 0, isOver: false };
  try {
    return await machineCalls.run(machineCall, call);
  } finally {
    machineCall.isOver = true;
  }
}

/** What `crypto` gives in place of its real value. The other functions are only recorded. */
const fakeSecrets: Readonly<Record<string, Fake>> = {
  'crypto.randomInt': fakeInteger,
  'crypto.randomUUID': fakeId,
  'crypto.randomBytes': fakeBytes,
  'crypto.getRandomValues': fakeBytes,
};

const disguisedSources: Sources = {
  timeMs(name, reader) {
    const machineCall = noteRead({ name, kind: 'clock' }, reader);
    return machineCall && fakeTimeMs(machineCall, machineCalls.exit(Date.now));
  },
  fraction(name, reader) {
    const machineCall = noteRead({ name, kind: 'randomness' }, reader);
    return machineCall === undefined || machineCall.isGentle
      ? undefined
      : fakeFraction(machineCall);
  },
  secret(name, reader, draw, args) {
    const real = draw();
    const machineCall = noteRead({ name, kind: 'randomness' }, reader);
    const fake = fakeSecrets[name];
    return machineCall && fake ? fake(machineCall, real, args) : real;
  },
};

function setBackground(sources: Sources | undefined): void {
  sourceState.background = sources;
  useSources(undefined);
}

/** A node leaves these clocks real even in a command, because loggers and metrics need them. */
function replaceStopwatches(): void {
  replaceClock(performance, 'performance.now', (machineCall, real) =>
    fakeTimeMs(machineCall, Number(real)),
  );
  replaceClock(
    process,
    'process.uptime',
    (machineCall, real) => fakeTimeMs(machineCall, 1_000 * Number(real)) / 1_000,
  );
  replaceClock(process.hrtime, 'process.hrtime.bigint', (machineCall, real) =>
    machineCall.isGentle ? real : BigInt(fakeTimeMs(machineCall, 0)) * 1_000_000n,
  );
  replaceClock(process, 'process.hrtime', (_machineCall, real) => real);
  // A program that has imported one of them by its name gets the replacement too.
  syncBuiltinESMExports();
}

function replaceClock(owner: object, name: string, fake: Fake): void {
  const key = name.slice(name.lastIndexOf('.') + 1);
  function apply(target: () => unknown, self: unknown, args: unknown[]): unknown {
    const real: unknown = Reflect.apply(target, self, args);
    const machineCall = noteRead({ name, kind: 'clock' }, apply);
    return machineCall === undefined ? real : fake(machineCall, real, args);
  }
  const value = new Proxy(Reflect.get(owner, key) as () => unknown, { apply });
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
  trap: Reader,
): MachineCall | undefined {
  const machineCall = machineCalls.getStore();
  if (machineCall === undefined || machineCall.isOver) return undefined;
  const { disguise } = machineCall;
  machineCall.readCount += 1;
  disguise.readCount += 1;
  if (disguise.sources.has(source.name)) return machineCall;
  const trace = { stack: '' };
  Error.captureStackTrace(trace, trap);
  disguise.sources.set(source.name, {
    ...source,
    caller: trace.stack.split('\n')[1]?.trim() ?? '',
  });
  return machineCall;
}

/** From 0 to just below 1. */
function fakeFraction({ disguise: { bias, random }, readCount }: MachineCall): number {
  if (typeof bias === 'number' || readCount > extremesMax) return random.unit();
  return bias === 'low' ? 0 : 1 - Number.EPSILON / 2;
}

/** The false time, which never goes back. */
function fakeTimeMs(machineCall: MachineCall, realMs: number): number {
  if (machineCall.isGentle) return realMs + machineCall.disguise.nowMs;
  machineCall.disguise.nowMs += Math.floor(fakeFraction(machineCall) * dayMs);
  return machineCall.disguise.nowMs;
}

function fakeInteger(machineCall: MachineCall, real: unknown, args: readonly unknown[]): unknown {
  if (machineCall.isGentle || typeof real !== 'number') return real;
  const [min, end] = args.length === 1 ? [0, Number(args[0])] : args.map(Number);
  return Number(min) + Math.floor(fakeFraction(machineCall) * (Number(end) - Number(min)));
}

/** Only the beginning of the id is false, so it stays unique. */
function fakeId(machineCall: MachineCall, real: unknown): unknown {
  if (machineCall.isGentle) return real;
  const first = Math.floor(fakeFraction(machineCall) * 0x1_0000_0000);
  return first.toString(16).padStart(8, '0') + String(real).slice(8);
}

function fakeBytes(machineCall: MachineCall, real: unknown): unknown {
  if (machineCall.isGentle || !ArrayBuffer.isView(real)) return real;
  const first = new Uint8Array(real.buffer, real.byteOffset, Math.min(4, real.byteLength));
  first.set(first.map(() => Math.floor(fakeFraction(machineCall) * 256)));
  return real;
}
