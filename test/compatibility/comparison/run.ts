// Runs a workload in virtual time, and sums up how each of its sources was served.

import assert from 'node:assert/strict';
import type { KommanderError } from '../../../src/base/errors.ts';
import { type Random, seededRandom } from '../../../src/base/random.ts';
import type { Client } from '../../../src/client/with-recipes.ts';
import { replaceGlobalTime } from '../../support/virtual-fetch.ts';
import { type Caller, callerOf } from './callers.ts';
import { carryOut } from './incidents.ts';
import type { Library } from './libraries.ts';
import { openStage, type Stage } from './stage.ts';
import type { Source, Workload } from './workloads.ts';

export interface Summary {
  readonly callCount: number;
  readonly failedCount: number;
  readonly codes: readonly string[];
  /** The latencies of the calls that have succeeded. */
  readonly p99Ms: number;
  readonly longestMs: number;
}

interface Outcome {
  readonly serial: number;
  readonly ms: number;
  readonly error: KommanderError | undefined;
}

interface Run extends Stage {
  callCount: number;
}

/** The calls that arrive within this time are made together. */
const stepMs = 50;

/**
 * @returns a summary for each source, by its name
 * @throws if a write was applied twice, or its caller got a false answer
 */
export async function runWorkload(
  workload: Workload,
  library: Library,
  earlier: Library = library,
): Promise<Record<string, Summary>> {
  const run = { ...(await openStage(workload, library, earlier)), callCount: 0 };
  const { cluster } = run;
  const restoreTime = replaceGlobalTime(() => cluster.running);
  try {
    let client: Client | undefined;
    const sharedClient = (): Client => (client ??= library.createClient(cluster.clientOptions()));
    for (const source of workload.sources) {
      const { action: _action, bytes: _bytes, ...plain } = source;
      await cluster.drive(warmUp(run, plain, callerOf(run, plain, sharedClient)));
    }
    await cluster.time.run(500);
    // Maintenance may be refused. Only what it does to the calls is compared.
    for (const incident of workload.incidents ?? [])
      for (const id of incident.on)
        cluster.loops[id].setTimer(incident.atMs, () => {
          carryOut(run, id, incident).catch(() => {});
        });
    const offering = workload.sources.map(async (source) => ({
      source,
      outcomes: await offer(run, source, callerOf(run, source, sharedClient)),
    }));
    const results = await cluster.drive(Promise.all(offering));
    await cluster.time.run(1_000);
    // Such calls would fail alike on both releases, and their source would compare nothing.
    for (const { error } of results.flatMap(({ outcomes }) => outcomes))
      if (error?.code === 'COMMAND_FAILED') throw error;
    checkAnswers(
      run,
      results.flatMap(({ source, outcomes }) => (source.action ? [] : outcomes)),
    );
    return Object.fromEntries(
      results.map(({ source, outcomes }) => [source.name, summaryOf(source, outcomes)]),
    );
  } finally {
    await cluster.close().finally(restoreTime);
  }
}

/** A node in service has written before. */
async function warmUp(run: Run, { at, costMs = 0 }: Source, caller: Caller): Promise<void> {
  const call = () =>
    caller({ key: `k${run.callCount}`, serial: run.callCount++, costMs: Math.min(costMs, 20) }, {});
  const length = run.workload.partitions ?? 1;
  for (let round = 0; round < 3; round++)
    await run.cluster.loops[at].run(() => Promise.all(Array.from({ length }, call)));
}

async function offer(run: Run, source: Source, caller: Caller): Promise<Outcome[]> {
  const { cluster, workload } = run;
  const { calls, fromMs = 0, timeoutMs, abortMs, cancelAtMs } = source;
  const loop = cluster.loops[source.at];
  const seed = 64 * (workload.seed ?? 1) + workload.sources.indexOf(source);
  // Two streams, so that the arrivals do not depend on when the calls are made.
  const [arrivals, costs] = [seededRandom(seed), seededRandom(-seed)];
  const sleep = (ms: number) => new Promise<void>((resolve) => cluster.time.setTimer(ms, resolve));
  const signalIn = (ms: number | undefined): AbortSignal | undefined => {
    if (ms === undefined) return undefined;
    const controller = new AbortController();
    loop.setTimer(ms, () => controller.abort());
    return controller.signal;
  };
  const cancellation = signalIn(cancelAtMs);
  const outcomes: Promise<Outcome>[] = [];

  function callOnce(arrivedMs: number): Promise<Outcome> {
    const serial = run.callCount++;
    const signal = cancellation ?? signalIn(abortMs);
    const call = {
      key: source.key ?? `k${outcomes.length % 1_000}`,
      serial,
      costMs: costMsOf(source, costs),
    };
    const options = {
      ...(timeoutMs && { timeoutMs }),
      ...(signal && { signal }),
      ...(source.hasIdempotencyKeys && { idempotencyKey: `call ${serial}` }),
    };
    const end = (error?: KommanderError) => ({ serial, ms: loop.monotonicMs() - arrivedMs, error });
    const outcome = caller(call, options).then(() => end(), end);
    outcomes.push(outcome);
    return outcome;
  }

  await sleep(fromMs);
  if ('count' in calls) {
    const keepCalling = async (): Promise<void> => {
      while (outcomes.length < calls.count) await callOnce(loop.monotonicMs());
    };
    const length = calls.concurrency ?? calls.count;
    await loop.run(() => Promise.all(Array.from({ length }, keepCalling)));
  } else {
    let dueMs = 0;
    for (let ms = 0; ms < 1_000 * calls.seconds; ms += stepMs) {
      let length = 0;
      for (; dueMs <= ms; length++)
        dueMs -= (1_000 * Math.log(1 - arrivals.unit())) / calls.perSecond;
      const arrivedMs = cluster.time.monotonicMs();
      if (length > 0) loop.defer(() => Array.from({ length }, () => callOnce(arrivedMs)));
      await sleep(stepMs);
    }
  }
  return await loop.run(() => Promise.all(outcomes));
}

function costMsOf({ costMs = 0, dearShare }: Source, random: Random): number {
  if (dearShare === undefined) return costMs;
  return random.unit() < dearShare ? (0.9 * costMs) / dearShare : 0.1 * costMs;
}

function checkAnswers({ hosts }: Stage, writes: readonly Outcome[]): void {
  const lists = Object.values(hosts).map(({ applied }) => applied);
  for (const list of lists)
    assert.equal(new Set(list).size, list.length, 'no write is applied twice');
  const applied = new Set(lists.flat());
  for (const { serial, error } of writes)
    if (!error?.mayHaveCommitted)
      assert.equal(applied.has(serial), error === undefined, error?.message ?? 'a write is lost');
}

function summaryOf({ cancelAtMs }: Source, outcomes: readonly Outcome[]): Summary {
  const codes = outcomes
    .flatMap(({ error }): string | [] => error?.code ?? error?.message ?? [])
    .filter((code) => cancelAtMs === undefined || code !== 'ABORTED');
  const times = Uint32Array.from(outcomes.flatMap(({ error, ms }) => (error ? [] : ms))).sort();
  return {
    callCount: outcomes.length,
    failedCount: codes.length,
    codes: [...new Set(codes)],
    p99Ms: times[Math.floor(0.99 * (times.length - 1))] ?? 0,
    longestMs: times.at(-1) ?? 0,
  };
}
