// The order of measurements. The clusters of all candidates run side by side and get the load in
// turn, so that each warms up once, and the rounds that are compared lie seconds apart.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import { type Candidate, type Case, caseName, type RunningCluster } from './candidate.ts';
import { disturbancesOf, measureRound, type Round, type Timing } from './round.ts';
import { firstCallCount } from './turns.ts';

export interface Schedule extends Timing {
  readonly roundCount: number;
  /** Calls with which each case warms up, even if that takes longer than `warmUpMs`. */
  readonly warmUpCalls?: number;
  /** The warm-up goes on until a call's CPU time is steady, but no longer than this. */
  readonly steadyMsMax?: number;
  /** Directory of the stores; removed at the end. */
  readonly directory: string;
}

export interface Outcome {
  readonly asked: Case;
  /** By the name of the candidate, in the order of the candidates. */
  readonly rounds: ReadonlyMap<string, readonly Round[]>;
  /** The rates of the first calls of the warm-up, if that counts its calls. */
  readonly firstRates: ReadonlyMap<string, number>;
  /** The candidates whose calls were still getting cheaper after `steadyMsMax`. */
  readonly unsteady: readonly string[];
}

interface Turn {
  readonly name: string;
  readonly cluster: RunningCluster;
  /** What is left of it. */
  warmUpMs: number;
  /** It was compiled ahead of time, or has little to compile. */
  readonly isSteadyAtOnce: boolean;
  readonly rounds: Round[];
}

const warmUpSliceMs = 1_500;
const steadySliceMs = 1_000;
/** Fewer slices in a window would let noise end the warm-up. */
const windowSlicesMin = 4;
/** A cost that has fallen by less than this share from one window to the next is steady. */
const steadyFall = 0.03;
/** Times that a round is measured while leadership moves or calls fail. */
const attemptsMax = 3;
/** A round begins with this much load that is not measured. */
const leadInMs = 200;
/** The part of the warm-up that a further case on the same cluster gets. */
const rewarmShare = 1 / 3;

/**
 * Measures `cases`, which have the same nodes and partitions, on one cluster of each candidate that
 * can run them.
 */
export async function* alternate(
  candidates: readonly Candidate[],
  cases: Iterable<Case>,
  schedule: Schedule,
): AsyncGenerator<Outcome> {
  const clusters = new Map<Candidate, RunningCluster>();
  try {
    for (const asked of cases) {
      const able = candidates.filter((candidate) => candidate.canRun(asked));
      const turns: Turn[] = [];
      for (const candidate of able) {
        const { name, warmUpMsMax = Infinity } = candidate;
        const share = clusters.has(candidate) ? rewarmShare : 1;
        const directory = join(schedule.directory, String(candidates.indexOf(candidate)));
        const cluster = clusters.get(candidate) ?? (await candidate.start(asked, directory));
        clusters.set(candidate, cluster);
        const warmUpMs = share * Math.min(schedule.warmUpMs, warmUpMsMax);
        turns.push({ name, cluster, warmUpMs, isSteadyAtOnce: warmUpMsMax < Infinity, rounds: [] });
      }
      const firstRates = await warmUpByCalls(turns, asked, schedule.warmUpCalls ?? 0);
      await warmUp(turns, asked);
      const unsteady = await warmUpUntilSteady(turns, asked, schedule.steadyMsMax ?? 0);
      for (let round = 0; round < schedule.roundCount; round++) {
        // Forward and backward, so that a drift of the machine favours nobody.
        for (const turn of round % 2 === 0 ? turns : turns.toReversed()) {
          const profileDirectory = turn === turns[0] ? schedule.profileDirectory : undefined;
          const timing = {
            ...schedule,
            warmUpMs: Math.min(leadInMs, schedule.warmUpMs),
            profileDirectory,
          };
          turn.rounds.push(await undisturbed(turn, asked, timing));
        }
      }
      const rounds = new Map(turns.map((turn) => [turn.name, turn.rounds]));
      yield { asked, rounds, firstRates, unsteady };
    }
  } finally {
    for (const cluster of clusters.values()) await cluster[Symbol.asyncDispose]();
    rmSync(schedule.directory, { recursive: true, force: true });
  }
}

/** @returns the rate of each candidate's first calls */
async function warmUpByCalls(
  turns: readonly Turn[],
  asked: Case,
  callCount: number,
): Promise<Outcome['firstRates']> {
  const firstRates = new Map<string, number>();
  for (let restCount = callCount; restCount > 0; restCount -= firstCallCount) {
    const timing = { warmUpMs: 0, measureMs: 0, callCountMin: Math.min(restCount, firstCallCount) };
    for (const turn of turns) {
      const startMs = performance.now();
      const { perSecond } = await measureRound(turn.cluster, asked, timing);
      turn.warmUpMs -= performance.now() - startMs;
      if (restCount === callCount) firstRates.set(turn.name, perSecond);
    }
  }
  return firstRates;
}

/**
 * The clusters warm up in turns too. V8 shrinks the heap of a process that is idle for several
 * seconds, so one that had waited for the warm-up of the others was a tenth slower than its twin.
 */
async function warmUp(turns: readonly Turn[], asked: Case): Promise<void> {
  const longestMs = Math.max(...turns.map(({ warmUpMs }) => warmUpMs));
  for (let doneMs = 0; doneMs < longestMs; doneMs += warmUpSliceMs) {
    for (const { cluster, warmUpMs } of turns) {
      const sliceMs = Math.min(warmUpSliceMs, warmUpMs - doneMs);
      if (sliceMs > 0) await measureRound(cluster, asked, { warmUpMs: sliceMs, measureMs: 0 });
    }
  }
}

/**
 * V8 compiles a function when it has run often, and much of a node runs once for a round of Raft
 * and not for a call. So no number of calls suits all cases. All go on until the last is steady.
 *
 * @returns the names of those that are not steady
 */
async function warmUpUntilSteady(
  turns: readonly Turn[],
  asked: Case,
  msMax: number,
): Promise<string[]> {
  const warming = turns.filter((turn) => !turn.isSteadyAtOnce && msMax > 0);
  const costs = new Map(warming.map((turn): [Turn, number[]] => [turn, []]));
  const timing = { warmUpMs: 0, measureMs: Math.min(steadySliceMs, msMax) };
  for (let doneMs = 0; doneMs < msMax && costs.size > 0; doneMs += steadySliceMs) {
    for (const turn of warming) {
      const { cpuMicrosPerEntry } = await measureRound(turn.cluster, asked, timing);
      const own = costs.get(turn);
      own?.push(cpuMicrosPerEntry);
      if (own !== undefined && isSteady(own)) costs.delete(turn);
    }
  }
  return [...costs.keys()].map(({ name }) => name);
}

/**
 * Compares the last third of the costs with the third before it. The windows grow, because a cost
 * falls ever more slowly. The lowest of each counts, because a disturbance only raises a cost.
 */
export function isSteady(costs: readonly number[]): boolean {
  const length = Math.floor(costs.length / 3);
  if (length < windowSlicesMin) return false;
  const earlier = Math.min(...costs.slice(-2 * length, -length));
  return Math.min(...costs.slice(-length)) >= (1 - steadyFall) * earlier;
}

/** The rounds of the first candidate, with which the others are compared. */
export function ourRounds({ rounds }: Outcome): readonly Round[] {
  return must(rounds.values().next().value, 'the first candidate runs every case');
}

async function undisturbed({ name, cluster }: Turn, asked: Case, timing: Timing): Promise<Round> {
  for (let attempt = 1; ; attempt++) {
    const round = await measureRound(cluster, asked, timing);
    const disturbances = disturbancesOf(round);
    if (disturbances.length === 0 || attempt === attemptsMax) return round;
    console.error(`${name}, ${caseName(asked)}: ${disturbances.join(', ')}; measuring again`);
  }
}
