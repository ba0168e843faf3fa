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
  /** Directory of the stores; removed at the end. */
  readonly directory: string;
}

export interface Outcome {
  readonly asked: Case;
  /** By the name of the candidate, in the order of the candidates. */
  readonly rounds: ReadonlyMap<string, readonly Round[]>;
  /** The rates of the first calls of the warm-up, if that counts its calls. */
  readonly firstRates: ReadonlyMap<string, number>;
}

interface Turn {
  readonly name: string;
  readonly cluster: RunningCluster;
  /** What is left of it. */
  warmUpMs: number;
  readonly rounds: Round[];
}

const warmUpSliceMs = 1_500;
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
        turns.push({ name, cluster, warmUpMs, rounds: [] });
      }
      const firstRates = await warmUpByCalls(turns, asked, schedule.warmUpCalls ?? 0);
      await warmUp(turns, asked);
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
      yield { asked, rounds, firstRates };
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
