// The model of the place of a continuous backup. For seconds at a time the store is away or full,
// or some nodes find an empty place there, an older copy, or the backup of a twin. That twin also
// tries to use the real place. In the end, one such mishap or the loss of a base lasts.
//
// Whatever a node calls current is restored, nobody writes to a place that is not theirs, and a
// mishap that passes leaves no gap.

import { recordsPrefix } from '../../../src/backup/format.ts';
import { mergeLimits } from '../../../src/backup/record-merges.ts';
import { spanAt } from '../../../src/backup/spans.ts';
import { messageOf } from '../../../src/base/thrown.ts';
import { continuousSource, findCut } from '../../../src/offline/backup/continuous-source.ts';
import type { BackupStore } from '../../../src/ports/backup-store.ts';
import type { KeyValueMachine } from '../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { newestRecord } from './support/newest-record.ts';
import { checkRestore, objectsOf, type Stored, type Write, writing } from './support/restores.ts';
import { runTwin } from './support/twin.ts';

const counters = {
  claims: 'times that a backup was called current, and restored',
  mishaps: 'mishaps that have begun',
  twins: 'attempts of the twin at the real place',
  findings: 'nodes that have told a lasting mishap',
  bundles: 'bundles of merged records',
} as const;

const exchanges = ['empty', 'older', 'foreign'] as const;

interface Mishap {
  readonly kind: 'away' | 'full' | (typeof exchanges)[number];
  /** The only node that meets it, if not all do. */
  readonly nodeId: string | undefined;
  /** What these nodes find in the place. */
  readonly found: Stored;
  readonly untilMs: number;
  /** How often each node has written to or deleted from a wrong place. */
  readonly strayCounts: Map<string, number>;
}

interface Places {
  readonly run: ModelRun<keyof typeof counters>;
  readonly writes: Write[];
  readonly real: Stored;
  /** The backup of the twin. */
  readonly foreign: Stored;
  /** The real place when its first cut was listed. No mishap begins before. */
  older: Stored | undefined;
  /** A record of the real place whose writer has yet to find it there. */
  unconfirmed?: { readonly nodeId: string; readonly name: string } | undefined;
  mishap: Mishap | undefined;
}

/** The calls that may have passed their look when a place is exchanged. */
const strayMax = { putIfAbsent: 4, delete: 8 } as const;
/** Within this time, a lasting mishap is told or repaired. */
const noticeMs = 30_000;

export const model: Model<KeyValueMachine, keyof typeof counters> = {
  profiles: ['calm', 'quick', 'swarm', 'snapshots', 'ranges', 'elastic'],
  counters,
  cluster: (random) => ({
    partitions: 1 + random.below(2),
    clients: 1,
    settings: { tickMs: 100, electionTicks: 6, heartbeatTicks: 2 },
  }),
  begin(run) {
    const places: Places = {
      run,
      writes: [],
      real: new Map(),
      foreign: new Map(),
      older: undefined,
      mishap: undefined,
    };
    const keep = oneOf(run.random, ['10s', '7d']);
    const usualLimits = { ...mergeLimits };
    Object.assign(mergeLimits, { blockRecords: 4, wideBlockRecords: 16, graceMs: 3_000 });
    const processes = new Map<string, ModelProcess>();
    let isDirected = false;
    const parts = writing(run, places.writes);
    return {
      ...parts,
      async client(client) {
        await parts.client?.(client);
        await run.sleep(500);
      },
      nodeOptions(nodeId) {
        processes.delete(nodeId);
        return { backup: { to: storeOf(places, nodeId, processes), keep } };
      },
      async actor(process) {
        processes.set(process.node.nodeId, process);
        const startMs = run.nowMs();
        if (!isDirected) void direct(places, processes);
        isDirected = true;
        if (places.foreign.size === 0)
          void runTwin(process, memoryStore(undefined, places.foreign), 2_500);
        while (!run.isOver) {
          await checkClaim(places, process, { stored: places.real, startMs });
          await process.sleep(process.random.below(3_000));
        }
      },
      async finish(running) {
        try {
          places.mishap = undefined;
          await checkCaughtUp(places, running, keep);
          await checkLastingMishap(places, running);
        } finally {
          Object.assign(mergeLimits, usualLimits);
        }
      },
    };
  },
};

function mishapAt({ run, mishap }: Places, nodeId: string): Mishap | undefined {
  const isMet = mishap !== undefined && (mishap.nodeId ?? nodeId) === nodeId;
  return isMet && run.nowMs() < mishap.untilMs ? mishap : undefined;
}

/** Each call goes to what the node finds in its place at that moment. */
function storeOf(
  places: Places,
  nodeId: string,
  processes: Map<string, ModelProcess>,
): BackupStore {
  const { run, real } = places;
  const reach = async (call: keyof BackupStore, name: string): Promise<BackupStore> => {
    // By the clock of the process, so that a pause or a crash meets the call.
    await processes.get(nodeId)?.sleep(run.random.below(oneOf(run.random, [2, 20, 100])));
    const { kind, found = real, strayCounts } = mishapAt(places, nodeId) ?? {};
    if (kind === 'away' || (kind === 'full' && call === 'putIfAbsent')) throw new Error(kind);
    if (call === 'putIfAbsent' && name.startsWith('merged/')) run.count('bundles');
    if (found === real && name.startsWith(recordsPrefix)) {
      if (call === 'putIfAbsent' && !real.has(name)) places.unconfirmed = { nodeId, name };
      else if (call === 'list' && places.unconfirmed?.nodeId === nodeId)
        places.unconfirmed = undefined;
    }
    if (found !== real && (call === 'putIfAbsent' || call === 'delete')) {
      const count = (strayCounts?.get(`${nodeId} ${call}`) ?? 0) + 1;
      strayCounts?.set(`${nodeId} ${call}`, count);
      const what = (): string => `${nodeId} calls ${call} for ${name}, and the place is ${kind}`;
      run.check(count <= strayMax[call], 'Nothing is written to a wrong place', what);
    }
    return memoryStore(undefined, found);
  };
  return {
    putIfAbsent: async (name, ...rest) =>
      (await reach('putIfAbsent', name)).putIfAbsent(name, ...rest),
    get: async (name, call) => (await reach('get', name)).get(name, call),
    list: async (prefix, call) => (await reach('list', prefix)).list(prefix, call),
    delete: async (name, call) => (await reach('delete', name)).delete(name, call),
  };
}

/** Causes one mishap after the other, each with a change of the shipper in it. */
async function direct(places: Places, processes: Map<string, ModelProcess>): Promise<void> {
  const { run, real } = places;
  const { random } = run;
  const informedIds = new Set<string>();
  while (!run.isOver) {
    await run.sleep(300 + random.below(1_000));
    if (run.isOver || !(await newestRecord(objectsOf(real)))?.spans.length) continue;
    places.older ??= new Map(real);
    const durationMs = 3_000 + random.below(6_000);
    const kind = oneOf(random, ['away', 'full', ...exchanges] as const);
    for (const [nodeId, { node }] of processes)
      if (node.status({ limit: 0 }).backup?.newestCutMs !== undefined) informedIds.add(nodeId);
    // A majority that has never heard of the backup must be able to begin one in an empty place.
    if (kind === 'empty' && 2 * informedIds.size <= run.settings.nodeIds.length) continue;
    beginMishap(places, { kind, nodeIds: [...processes.keys()], durationMs });
    const process = processes.size > 0 ? oneOf(random, [...processes.values()]) : undefined;
    if (process !== undefined) void within(process, () => tryAsTwin(places, process));
    await run.sleep(durationMs * oneOf(random, [0.3, 0.9]));
    if (!run.isOver) changeShipper(run, [...processes.values()]);
    while (!run.isOver && run.nowMs() < (places.mishap?.untilMs ?? 0)) await run.sleep(200);
  }
}

function beginMishap(
  places: Places,
  given: { kind: Mishap['kind']; nodeIds: readonly string[]; durationMs: number },
): void {
  const { run, real, older, foreign } = places;
  const { kind, nodeIds, durationMs } = given;
  const others: Partial<Record<string, Stored>> = { empty: new Map(), older, foreign };
  const other = others[kind];
  // A copy that is as long as the backup is no mishap: nothing tells it from the original. An
  // unconfirmed record does not count, because its writer must assume that it went astray.
  const confirmed = new Map(real);
  confirmed.delete(places.unconfirmed?.name ?? '');
  const isOlder =
    kind !== 'older' || ![real, confirmed].map(newestName).includes(newestName(older));
  places.mishap = {
    kind,
    nodeId:
      nodeIds.length > 0 && run.random.below(3) === 0 ? oneOf(run.random, nodeIds) : undefined,
    found: other === undefined || !isOlder ? real : new Map(other),
    untilMs: run.nowMs() + durationMs,
    strayCounts: new Map(),
  };
  run.note('mishap', { kind, nodeId: places.mishap.nodeId, durationMs });
  run.count('mishaps');
}

function newestName(stored: Stored | undefined): string | undefined {
  return [...(stored?.keys() ?? [])].filter((name) => name.startsWith(recordsPrefix)).sort()[0];
}

function tryAsTwin({ run, real }: Places, process: ModelProcess): Promise<void> {
  run.count('twins');
  const store = memoryStore((call, _moment, name) => {
    if (call === 'get' || call === 'list') return;
    run.check(false, 'Another cluster writes nothing to the backup', () => `${call} of ${name}`);
  }, real);
  return runTwin(process, store, 1_500);
}

function changeShipper({ random }: Places['run'], processes: readonly ModelProcess[]): void {
  const live = processes.filter(({ clock }) => !clock.isDead);
  const shipper = live.find(
    ({ node }) => node.status({ limit: 0 }).backup?.shipper === node.nodeId,
  );
  if (shipper === undefined) return;
  if (random.below(2) === 0) return shipper.restart(random.below(500));
  const { nodeId } = oneOf(random, live).node;
  void within(shipper, () => shipper.node.transferLeadership(0, nodeId).catch(() => {}));
}

/** Restores what a node says that the backup has. @param startMs when its actor has begun */
async function checkClaim(
  { run, writes }: Places,
  { node }: ModelProcess,
  { stored, startMs }: { readonly stored: Stored; readonly startMs: number },
): Promise<void> {
  const { ageMs = 0, newestCutMs } = node.status({ limit: 0 }).backup ?? {};
  const completeMs = run.nowMs() - 1.1 * ageMs - 1;
  // The age is never more than the time since the start, whatever the backup lacks.
  if (newestCutMs === undefined || completeMs <= startMs) return;
  try {
    const objects = objectsOf(stored);
    const { spans = [] } = (await newestRecord(objects)) ?? {};
    const source = await continuousSource(objects, await findCut(objects, spans, undefined));
    await checkRestore(run, writes, { source, completeMs });
    run.count('claims');
  } catch (error) {
    const what = (): string => `${node.nodeId} tells an age of ${ageMs} ms: ${messageOf(error)}`;
    run.check(false, 'A backup that is called current can be restored', what);
  }
}

async function hasFinding(process: ModelProcess): Promise<boolean> {
  const { findings = [] } = (await within(process, () => process.node.explain())) ?? {};
  return findings.some(({ cause }) => cause === 'backup-behind');
}

function isRunning({ node, clock }: ModelProcess): boolean {
  return !clock.isDead && node.status({ limit: 0 }).state === 'running';
}

async function checkCaughtUp(
  { run, real, older, writes }: Places,
  running: readonly ModelProcess[],
  keep: string,
): Promise<void> {
  const overMs = run.nowMs();
  const statusOf = ({ node }: ModelProcess) => node.status({ limit: 0 }).backup;
  const isCurrent = (process: ModelProcess): boolean =>
    !isRunning(process) ||
    (statusOf(process)?.newestCutMs !== undefined &&
      1.1 * (statusOf(process)?.ageMs ?? 0) < run.nowMs() - overMs);
  while (!running.every(isCurrent) && run.nowMs() < overMs + 20_000) await run.sleep(500);
  run.check(running.every(isCurrent), 'When its place is back, the backup catches up', () =>
    JSON.stringify(running.map(statusOf)),
  );
  // Faults may keep a partition without a leader, and retention gives up old cuts.
  const isCalm = Object.keys(run.settings.profile.weights).length === 0;
  if (!isCalm || keep !== '7d' || older === undefined) return;
  const { spans = [] } = (await newestRecord(objectsOf(real))) ?? {};
  for (const { appliedMs } of writes) {
    const timeMs = appliedMs - run.nowMs() + run.wallMs();
    const isCovered = timeMs < (spans[0]?.fromMs ?? 0) || spanAt(spans, timeMs) !== undefined;
    run.check(isCovered, 'An outage of the store leaves no gap', () => JSON.stringify(spans));
  }
}

async function checkLastingMishap(places: Places, running: readonly ModelProcess[]): Promise<void> {
  const { run, real } = places;
  const startMs = run.nowMs();
  const kind = oneOf(run.random, ['loss', 'loss', ...exchanges] as const);
  const nodeIds = running.map(({ node }) => node.nodeId);
  if (kind !== 'loss') beginMishap(places, { kind, nodeIds, durationMs: Infinity });
  else for (const name of real.keys()) if (/-p\d+-/.test(name)) real.delete(name);
  await run.sleep(noticeMs);
  for (const process of running.filter(isRunning)) {
    const stored = mishapAt(places, process.node.nodeId)?.found ?? real;
    if (await hasFinding(process)) run.count('findings');
    else await checkClaim(places, process, { stored, startMs: startMs - noticeMs });
  }
}
