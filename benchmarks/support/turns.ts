// How sides that run at once are measured. Case by case they warm up with the case's own calls, and
// then get the load in turns, in an order that is reversed after every round. What is printed of it
// is decided in turns-report.ts.

import { setTimeout as pause } from 'node:timers/promises';
import { numberOf } from './arguments.ts';
import { markMachine, othersCores } from './machine-load.ts';
import type { Measured, RoundLength, RoundRequest } from './side-process.ts';

export interface Side {
  readonly name: string;
  round(request: RoundRequest): Promise<Measured>;
  /** Of all its processes since their start. */
  cpuMs(): Promise<number>;
  /** The same for the bytes that they have written to disk. */
  diskBytes?(): number;
  /** The same for the bytes that they have passed to `write` and its relatives. */
  writtenBytes?(): number;
  /** Whether another node leads than the one for which the callers were placed. */
  hasNewLeader?(): Promise<boolean>;
}

/** Loads whose rounds alternate, and so can be compared. */
export interface Case {
  readonly inFlight: number;
  /** A side takes them in this order. */
  readonly loads: readonly string[];
  readonly sides: readonly Side[];
  /** One of them that has had this case before, and needs no warm-up. */
  readonly warmSide?: Side | undefined;
}

export interface Schedule {
  readonly warmUpCalls: number;
  readonly warmUpMs: number;
  readonly roundMs: number;
  readonly roundCount: number;
  readonly runCount: number;
}

export interface Round extends Measured {
  /** Of the whole side, until it was at rest again. */
  readonly cpuMs: number;
  /** The same for `Side.writtenBytes`. */
  readonly writtenBytes?: number;
  /** Cores that the idle sides and all other programs used meanwhile. */
  readonly othersCores: number;
}

/** One load on one side in one run. */
export interface Result {
  readonly side: string;
  readonly load: string;
  readonly inFlight: number;
  readonly warmUps: Round[];
  readonly rounds: Round[];
  /** During the warm-up and the rounds; NaN if the side does not count them. */
  diskBytes: number;
  hasNewLeader: boolean;
}

/** The calls of a case that are shown apart, because V8 has hardly compiled their path. */
export const firstCallCount = 1_000;
/** V8 is still compiling after 10,000 single calls. */
export const usualWarmUpCalls = 30_000;
/** V8 shrinks the heap of a process that waits for long, so the sides warm up in turns too. */
const warmUpSliceMs = 1_000;
/** A side is at rest when it has used less than a fifth of a core for `restMs`. */
const restMs = 25;
const restCpuMsMax = restMs / 5;
const restChecksMax = 200;

/** For `parseArgs`. */
export const scheduleOptions = {
  'in-flight': { type: 'string' },
  'warm-up-calls': { type: 'string' },
  'warm-up': { type: 'string' },
  milliseconds: { type: 'string' },
  repeat: { type: 'string' },
  runs: { type: 'string' },
  table: { type: 'boolean' },
} as const;

type ScheduleValues = Partial<Record<Exclude<keyof typeof scheduleOptions, 'table'>, string>>;

export function scheduleOf(
  values: ScheduleValues,
  usual: Pick<Schedule, 'roundMs' | 'roundCount'>,
): Schedule {
  const read = (name: keyof ScheduleValues, fallback: number, min: number, max: number): number =>
    numberOf(name, values[name] ?? `${fallback}`, { min, max });
  return {
    warmUpCalls: read('warm-up-calls', usualWarmUpCalls, 1, 1_000_000),
    warmUpMs: read('warm-up', 500, 0, 600_000),
    roundMs: read('milliseconds', usual.roundMs, 50, 30_000),
    roundCount: read('repeat', usual.roundCount, 1, 1_000),
    runCount: read('runs', 1, 1, 99),
  };
}

export function inFlightsOf(values: ScheduleValues): number[] {
  return (values['in-flight'] ?? '1,8,64,512')
    .split(',')
    .map((each) => numberOf('in-flight', each, { min: 1, max: 4_096 }));
}

export async function measureCase(asked: Case, schedule: Schedule): Promise<Result[]> {
  const { roundMs, roundCount } = schedule;
  const takers = asked.sides.map((side) => new TurnTaker(side, asked));
  const cold = takers.filter((_, at) => asked.sides[at] !== asked.warmSide);
  for (const length of warmUpSlices(schedule))
    for (const taker of cold) await taker.takeTurn('warmUps', length);
  for (let round = 0; round < roundCount; round++)
    // Forward and backward, so that a drift of the machine favours nobody.
    for (const taker of round % 2 === 0 ? takers : takers.toReversed())
      await taker.takeTurn('rounds', { ms: roundMs, count: 1 });
  return (await Promise.all(takers.map((taker) => taker.finish()))).flat();
}

function warmUpSlices({ warmUpCalls, warmUpMs }: Schedule): RoundLength[] {
  const first = { count: Math.min(firstCallCount, warmUpCalls), ms: 0 };
  const restCount = warmUpCalls - first.count;
  const sliceCount = Math.ceil(Math.max(restCount / firstCallCount, warmUpMs / warmUpSliceMs));
  const slice = { count: Math.max(1, restCount / sliceCount), ms: warmUpMs / sliceCount };
  return [first, ...Array.from({ length: sliceCount }, () => slice)];
}

/** One side during one case. */
class TurnTaker {
  readonly #side: Side;
  readonly #results: readonly Result[];
  /** What the side writes until its next round belongs to its last one, such as a late commit. */
  #last: { readonly result: Result; readonly diskBytes: number } | undefined;

  constructor(side: Side, { loads, inFlight }: Case) {
    this.#side = side;
    this.#results = loads.map((load) => {
      const empty = { warmUps: [], rounds: [], diskBytes: 0, hasNewLeader: false };
      return { side: side.name, load, inFlight, ...empty };
    });
  }

  async takeTurn(kind: 'warmUps' | 'rounds', length: RoundLength): Promise<void> {
    for (const result of this.#results) {
      this.#last = { result, diskBytes: this.#bookDiskBytes() };
      const { load, inFlight } = result;
      result[kind].push(await measureRound(this.#side, { load, inFlight, ...length }));
    }
  }

  async finish(): Promise<readonly Result[]> {
    this.#bookDiskBytes();
    const hasNewLeader = (await this.#side.hasNewLeader?.()) ?? false;
    return this.#results.map((result) => ({ ...result, hasNewLeader }));
  }

  /** @returns the side's count */
  #bookDiskBytes(): number {
    const diskBytes = this.#side.diskBytes?.() ?? Number.NaN;
    if (this.#last) this.#last.result.diskBytes += diskBytes - this.#last.diskBytes;
    return diskBytes;
  }
}

async function measureRound(side: Side, request: RoundRequest): Promise<Round> {
  const writtenBytes = (): number => side.writtenBytes?.() ?? Number.NaN;
  const bytesBefore = writtenBytes();
  const [beforeMs, machine] = [await side.cpuMs(), markMachine()];
  const measured = await side.round(request);
  const cpuMs = (await cpuMsAtRest(side)) - beforeMs;
  const costs = { cpuMs, writtenBytes: writtenBytes() - bytesBefore };
  return { ...measured, ...costs, othersCores: othersCores(machine, 1_000 * cpuMs) };
}

/** A replica that lags, or a checkpoint, is the cost of this round and must not slow the next. */
async function cpuMsAtRest(side: Side): Promise<number> {
  let cpuMs = await side.cpuMs();
  for (let checks = 0; checks < restChecksMax; checks++) {
    const earlierMs = cpuMs;
    await pause(restMs);
    cpuMs = await side.cpuMs();
    // It is NaN where the system does not tell.
    if (!(cpuMs - earlierMs > restCpuMsMax)) break;
  }
  return cpuMs;
}
