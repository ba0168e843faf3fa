// Draws the workloads on which two releases are compared. Their steady load is below the capacity,
// and their bursts fit into their timeouts, so no release has a reason to refuse a call.

import { seededRandom } from '../../../src/base/random.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { type Id, nodeIds } from '../../support/timed-cluster.ts';

/** Callers that behave alike. */
export interface Source {
  readonly name: string;
  readonly at: Id | 'client';
  /**
   * By default a call is a write. The others end only when their timer has fired, their message has
   * arrived, their event is consumed, or their lock has been held for a while.
   */
  readonly action?: 'timer' | 'message' | 'event' | 'lock';
  readonly service?: 'main' | 'other';
  /** By default the calls are spread over many keys. */
  readonly key?: string;
  readonly fromMs?: number;
  /** Either a number of calls, by default all at once, or random arrivals at a rate. */
  readonly calls:
    | { readonly count: number; readonly concurrency?: number }
    | { readonly perSecond: number; readonly seconds: number };
  /** The time of one call in the state machine. */
  readonly costMs?: number;
  /** This share of the calls has nine tenths of the cost of all. */
  readonly dearShare?: number;
  readonly bytes?: number;
  readonly timeoutMs?: number;
  /** Each call is aborted after this time. */
  readonly abortMs?: number;
  /** All calls are cancelled at this time, which does not count as their failure. */
  readonly cancelAtMs?: number;
  readonly hasIdempotencyKeys?: boolean;
}

/** What happens beside the calls. `incidents.ts` says what each kind does with `ms`. */
export interface Incident {
  readonly kind:
    | 'pause'
    | 'busy'
    | 'stall'
    | 'slowSyncs'
    | 'kill'
    | 'transfer'
    | 'checkpoint'
    | 'split';
  readonly atMs: number;
  readonly on: readonly Id[];
  readonly ms: number;
}

export interface Workload {
  readonly seed?: number;
  /** By default a service. `async` is a raw machine that waits for `callMs` in each call. */
  readonly machine?: 'service' | 'raw' | 'async';
  readonly callMs?: number;
  readonly partitions?: number;
  readonly roundTripMs?: number;
  readonly syncMs?: number;
  readonly diskBytesPerMs?: number;
  /** These nodes run the earlier release in both runs. */
  readonly earlier?: readonly Id[];
  readonly sources: readonly Source[];
  readonly incidents?: readonly Incident[];
}

type Draw = <const Values extends readonly unknown[]>(...values: Values) => Values[number];

/** The first generation that has all that the workloads of services use. */
const serviceGeneration = 9;

export function defaultTimeoutMsOf({ machine = 'service' }: Pick<Workload, 'machine'>): number {
  return machine === 'service' ? 30_000 : 5_000;
}

/** @param generation that of the earlier release, which must be able to run the workload */
export function workloadOf(seed: number, generation: number): Workload {
  const random = seededRandom(seed);
  const draw: Draw = (...values) => oneOf(random, values);
  const hasServices = generation >= serviceGeneration;
  const earlier = random.below(8) === 0 ? draw(['a'], ['b'], ['c'], ['b', 'c']) : [];
  if (hasServices && random.below(3) === 0) return { seed, earlier, ...besideBulkWork(draw) };
  const machine = hasServices && random.below(2) === 0 ? 'service' : draw('raw', 'raw', 'async');
  return { seed, earlier, ...mixed(draw, machine) };
}

/** Steady traffic, mostly with a burst, and with an incident. */
function mixed(draw: Draw, machine: NonNullable<Workload['machine']>): Workload {
  const isService = machine === 'service';
  const seconds = isService ? 16 : 8;
  const diskBytesPerMs = draw(500_000, 100_000, 5_000);
  const incidents = incidentsOf(draw, seconds).filter(({ kind }) => isService || kind !== 'split');
  const nodes: Id[] = incidents[0]?.kind === 'kill' ? ['b', 'c'] : ['a', ...nodeIds];
  const sites = isService ? ([...nodes, 'client'] as const) : nodes;
  const home = draw(...sites);
  const steady = (name: string): Source => {
    const perSecond = draw(5, 50, 200);
    return {
      name,
      at: draw(home, home, draw(...sites)),
      calls: { perSecond, seconds },
      costMs: Math.min(20, draw(10, 100, 350) / perSecond),
      ...draw({}, {}, { dearShare: 0.02 }),
      ...draw({}, {}, {}, { timeoutMs: 1_000 }, { timeoutMs: 3_000 }, { abortMs: 2_000 }),
    };
  };
  const count = draw(100, 1_000, 4_000);
  const workMs = defaultTimeoutMsOf({ machine }) * draw(0.01, 0.1, 0.3, 0.6);
  const costMs = workMs / count;
  const bytes = Math.round(Math.min(workMs * diskBytesPerMs, 20_000_000) / count);
  const burst: Source = {
    name: 'burst',
    at: home,
    fromMs: draw(1_000, 3_000),
    calls: { count, concurrency: draw(count, count, count, 256) },
    ...draw({ costMs }, { costMs }, { costMs, dearShare: 0.05 }, { bytes }),
    ...draw({}, {}, {}, { hasIdempotencyKeys: isService }, { cancelAtMs: 5_000 }),
  };
  return {
    machine,
    callMs: machine === 'async' ? draw(0, 5, 30, 100) : 0,
    partitions: draw(1, 1, 1, 4, isService ? 2 : 16),
    roundTripMs: draw(1, 1, 1, 10, 70, 150),
    syncMs: draw(1, 1, 5, 20),
    diskBytesPerMs,
    sources: [
      steady('steady'),
      ...draw([], [], [steady('second')]),
      ...draw([], [burst], [burst]),
      ...(isService ? draw([], [background(draw, draw(...nodes))]) : []),
    ],
    incidents,
  };
}

function incidentsOf(draw: Draw, seconds: number): Incident[] {
  const atMs = draw(500, 2_000, 4_000);
  const ms = draw(400, 800, 2_500);
  const on = draw(['a'], ['b'], nodeIds);
  const stallAt = (_: unknown, at: number): Incident => ({
    kind: 'stall',
    atMs: 2_000 * at,
    on: nodeIds,
    ms: 500,
  });
  return draw<Incident[][]>(
    [],
    [],
    [{ kind: draw('pause', 'stall'), atMs, on, ms }],
    Array.from({ length: seconds / 2 }, stallAt),
    [{ kind: 'slowSyncs', atMs, on: draw(nodeIds, ['b', 'c']), ms: ms / 5 }],
    [{ kind: 'busy', atMs, on: draw(['a'], ['b']), ms: draw(20, 100, 500) }],
    [{ kind: draw('kill', 'transfer'), atMs, on: ['a'], ms }],
    [{ kind: draw('checkpoint', 'split'), atMs, on: ['a'], ms }],
  );
}

/** Light, cheap traffic beside work that keeps the machine or the disk busy for 8 s. */
function besideBulkWork(draw: Draw): Workload {
  const diskBytesPerMs = 3_000;
  const concurrency = draw(32, 100, 256);
  const costMs = draw(200, 400, 600, 1_000) / concurrency;
  const count = Math.round(8_000 / costMs);
  const bulk = { name: 'bulk', at: draw(...nodeIds), fromMs: 1_000 };
  const cancelled = { ...bulk, name: 'cancelled', fromMs: 2_000, cancelAtMs: 3_500 };
  const burst = { calls: { count: 1_600 }, costMs: 5 };
  const work = draw<Source[][]>(
    [{ ...bulk, calls: { count, concurrency }, costMs }],
    [{ ...bulk, calls: { count, concurrency }, bytes: Math.round(costMs * diskBytesPerMs) }],
    [{ ...bulk, ...burst, action: draw('timer', 'message') }],
    [
      { ...bulk, ...burst },
      { ...cancelled, ...burst },
    ],
  );
  const light: Source = {
    name: 'light',
    at: draw('a', 'b', 'b', 'client'),
    service: draw('main', 'other'),
    calls: { perSecond: draw(50, 150, 300), seconds: 9 },
    costMs: 0.02,
    timeoutMs: draw(3_000, 8_000, 30_000),
  };
  return {
    roundTripMs: draw(1, 1, 10, 70),
    syncMs: draw(1, 5),
    diskBytesPerMs,
    sources: [...work, light, background(draw, bulk.at)],
  };
}

/** A few calls that need further writes of the library's own. */
function background(draw: Draw, at: Id): Source {
  const action = draw('timer', 'message', 'event', 'lock');
  return { name: `${action}s`, at, action, calls: { perSecond: 2, seconds: 8 } };
}
