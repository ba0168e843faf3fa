// When the answers of the replicas make a cut, also while a split or merge pauses its ranges. One
// node answers for the replicas 1, 2 and 3, as a test says, and a failed attempt is not repeated.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleLayout } from '../../test/support/sample-backup.ts';
import type { Cut } from '../backup/memory.ts';
import { isKommanderError } from '../base/errors.ts';
import { indexEntries, type PartitionMap, type RangeChange } from '../cluster/partition-map.ts';
import type { BackupWork } from '../node/api/copies/local-copies.ts';
import { virtualClock } from '../testing/virtual-clock.ts';
import { takeCut } from './cut.ts';
import { silenceTopic } from './paused.ts';
import { type LeaderPosition, positionsTopic } from './positions.ts';

const voters = [1, 2, 3];

/** What replica 1 says as the leader, and the terms that the replicas from 1 on name. */
interface Leading extends Partial<LeaderPosition> {
  readonly terms?: readonly number[];
}

/** The step that replica 1 has committed, and the last write or step in each replica's log. */
interface Stepped {
  readonly afterIndexes: readonly number[];
  readonly stepVersion?: number;
  readonly isJoint?: boolean;
}

interface Scene {
  readonly map?: PartitionMap;
  /** The maps from before the changes, by the versions of those. */
  readonly before?: readonly (readonly [number, PartitionMap])[];
  /** By partition, in the given round of questions; the pause begins with round 1. */
  readonly leads?: (round: number) => Record<number, Leading>;
  readonly steps?: (round: number) => Record<number, Stepped>;
  readonly known?: Cut;
}

/** By default, partition n has committed all of its 10 n entries, in term 1. */
function positionsIn(map: PartitionMap, leads: Record<number, Leading>): object[] {
  return [0, ...map.entries.keys()].flatMap((partitionId) => {
    const { term = 1, terms = [term, term], ...more } = leads[partitionId] ?? {};
    const version = map.entries.get(partitionId)?.rangeVersion ?? map.version;
    const [commitIndex, lastIndex] = [10 * partitionId, 10 * partitionId];
    const lead = { term, commitIndex, lastIndex, version, voters, votersOutgoing: [], ...more };
    const all = terms.map((own, at) => ({ partitionId, replicaId: at + 1, term: own }));
    return all.map((each) => (each.replicaId === 1 ? { ...each, lead } : each)).reverse();
  });
}

function silencesIn(steps: Record<number, Stepped>): object[] {
  return Object.entries(steps).flatMap(([id, { afterIndexes, stepVersion = 1, isJoint }]) =>
    afterIndexes.map((afterIndex, at) => ({
      ...{ partitionId: Number(id), replicaId: at + 1, afterIndex, voters, isJoint },
      stepVersion: at === 0 ? stepVersion : undefined,
    })),
  );
}

/** @returns the cut or why there is none, and the pause that each round has asked for */
async function attempt(scene: Scene, isContinuous = true) {
  const { map = sampleLayout.map, before = [], leads = () => ({}), steps = () => ({}) } = scene;
  const [clock, pausesMs] = [virtualClock(), [] as number[]];
  let silenceCount = 0;
  const positions = (pauseMs: number): object[] => {
    clock.stall(10);
    return positionsIn(map, leads(pausesMs.push(pauseMs) - 1));
  };
  const topicHandlers = new Map<string, object>([
    [positionsTopic.name, { answer: positions }],
    [silenceTopic.name, { answer: () => silencesIn(steps(silenceCount++)) }],
  ]);
  const times = { electionMs: 1_000, proposalTimeoutMs: 5_000 };
  const settings = { nodeId: 'a', clock, ...times, queuedEntriesMax: 0 };
  const shared = { settings, node: { state: 'running' }, cluster: { map, genesis: {} } };
  const api = {
    ...shared,
    peers: { ...shared, topicHandlers, table: new Map(), wakeCallbacks: new Set() },
    replicas: {
      partitions: new Map(),
      peers: { ...shared, table: new Map(), replicaIds: new Map() },
    },
    control: { ...shared, mapWork: { beforeHandover: new Map(before) } },
    time: { hybridClock: { now: () => 77 } },
  };
  const work = { api, isContinuous } as unknown as BackupWork;
  const cut = await takeCut(work, scene.known).catch((error: unknown) => {
    assert.ok(isKommanderError(error), error as Error);
    return `${error.code} ${String(error.details.partitionId)}`;
  });
  return { cut, pausesMs };
}

/** Such as `map 0: 1@10 2@20`, or `NO_LEADER 2`. */
async function cutIn(scene: Scene, isContinuous?: boolean): Promise<string> {
  const { cut } = await attempt(scene, isContinuous);
  if (typeof cut === 'string') return cut;
  return `map ${cut.map.version}: ${Array.from(cut.indexes, (each) => each.join('@')).join(' ')}`;
}

test('a cut has what is committed after a pause of two round trips, if that was appended before', async () => {
  const leads = (commitIndex: number) => (round: number) => ({
    2: round < 2 ? { lastIndex: 25 } : { lastIndex: 30, commitIndex },
  });
  assert.deepEqual((await attempt({})).pausesMs, [0, 25, 0]);
  assert.equal(await cutIn({ leads: leads(25) }), 'map 0: 1@10 2@25');
  assert.equal(await cutIn({ leads: leads(26) }), 'PARTITION_BUSY 2');
});

test('no cut is taken across a change of leader, or without one on both sides of its moment', async () => {
  assert.equal(
    await cutIn({ leads: (round) => ({ 0: { term: 1 + (round >> 1) } }) }),
    'PARTITION_BUSY 0',
  );
  const silentIn = (...rounds: number[]): Scene => ({
    leads: (round) => (rounds.includes(round) ? { 1: { terms: [] } } : {}),
  });
  assert.equal(await cutIn(silentIn(1)), 'PARTITION_BUSY 1');
  assert.equal(await cutIn(silentIn(2, 3)), 'NO_LEADER 1');
  assert.equal(await cutIn(silentIn(2)), 'map 0: 1@10 2@20', 'a lost answer is asked for again');
});

test('a leader counts only if a quorum names its term, and no write waits for one that does not', async () => {
  for (const lead of [{ terms: [1] }, { terms: [1, 2, 2] }, { votersOutgoing: [2, 4, 5] }]) {
    const expected = { cut: 'NO_LEADER 2', pausesMs: [0] };
    assert.deepEqual(await attempt({ leads: () => ({ 2: lead }) }), expected);
  }
  assert.equal(await cutIn({ leads: () => ({ 2: { terms: [1, 2, 1] } }) }), 'map 0: 1@10 2@20');
});

test('no cut is taken while a leader has another range or map than this node', async () => {
  for (const id of [0, 2])
    for (const version of [1, undefined])
      assert.equal(await cutIn({ leads: () => ({ [id]: { version } }) }), `PARTITION_BUSY ${id}`);
});

test('an idle cluster stays at the known cut, without a pause', async () => {
  const known = (await attempt({})).cut as Cut;
  const { cut, pausesMs } = await attempt({ known });
  assert.deepEqual([cut === known, pausesMs], [true, [0]]);
  const leads = () => ({ 2: { commitIndex: 21, lastIndex: 21 } });
  assert.equal(await cutIn({ known, leads }), 'map 0: 1@10 2@21');
  assert.equal(await cutIn({ known, map: { ...known.map, version: 1 } }), 'map 1: 1@10 2@20');
});

/** The map in which partition 2 gives keys to partition 3, or all to 1. */
function changing(kind: RangeChange['kind'], phase: RangeChange['phase']): PartitionMap {
  const { map } = sampleLayout;
  const [first = assert.fail(), second = assert.fail()] = map.entries.values();
  const isMoved = phase === 'settling';
  const moved = isMoved ? { rangeVersion: 1 } : {};
  const third = { ...second, ...moved, partitionId: 3, ...(!isMoved && { range: undefined }) };
  const emptied = { ...second, ...moved, ...(isMoved && { range: undefined }) };
  const entries =
    kind === 'split' ? [first, { ...second, ...moved }, third] : [{ ...first, ...moved }, emptied];
  const ids = { sourceId: 2, targetId: kind === 'split' ? 3 : 1 };
  const change = { kind, phase, version: 1, ...ids } as RangeChange;
  return { ...map, ...indexEntries(entries), version: isMoved ? 2 : 1, changes: [change] };
}

/** The leader of a partition that is in the midst of its step. */
const stepping = { version: undefined };
const silent = { afterIndexes: [18, 17, 19] };

test('a partition that has been silent since its step is cut just before that step', async () => {
  const cutWith = (
    source: Stepped,
    phase: RangeChange['phase'] = 'applying',
    isContinuous = true,
  ) =>
    cutIn(
      {
        map: changing('split', phase),
        leads: () => ({ 2: stepping }),
        steps: () => ({ 2: source }),
      },
      isContinuous,
    );
  assert.equal(await cutWith(silent), 'map 1: 1@10 2@17');
  const others = [
    { afterIndexes: [18, 19, 19] },
    { afterIndexes: [18] },
    { stepVersion: 7 },
    { isJoint: true },
  ];
  for (const other of others)
    assert.equal(await cutWith({ ...silent, ...other }), 'PARTITION_BUSY 2', JSON.stringify(other));
  assert.equal(await cutWith(silent, 'aligning'), 'PARTITION_BUSY 2');
  assert.equal(await cutWith(silent, 'applying', false), 'PARTITION_BUSY 2', 'a single backup');
});

test('a partition that is cut before its step needs no leader', async () => {
  const [leads, steps] = [() => ({ 2: { terms: [] } }), () => ({ 2: silent })];
  const map = changing('split', 'applying');
  assert.equal(await cutIn({ map, leads, steps }), 'map 1: 1@10 2@17');
});

test('the target of a merge counts as silent by its own step, wherever that is', async () => {
  const before = [[1, changing('merge', 'applying')]] as const;
  const steps = () => ({ 1: { afterIndexes: [40, 40] }, 2: silent });
  const map = changing('merge', 'settling');
  assert.equal(await cutIn({ map, before, steps }), 'map 1: 1@39 2@17');
});

test('a pause that has ended by the moment of the cut spoils it', async () => {
  const steps = (round: number) => (round === 0 ? { 2: silent } : {});
  assert.equal(await cutIn({ map: changing('split', 'applying'), steps }), 'PARTITION_BUSY 2');
});

test('a change is left out of a cut while both of its partitions are silent', async () => {
  for (const [kind, targetId, whole, changed] of [
    ['split', 3, 'map 1: 1@10 2@17', 'map 2: 1@10 2@20 3@30'],
    ['merge', 1, 'map 1: 1@17 2@17', 'map 2: 1@10'],
  ] as const) {
    const cutWith = (steps: Record<number, Stepped>, earlier = [changing(kind, 'applying')]) =>
      cutIn({
        map: changing(kind, 'settling'),
        before: earlier.map((map) => [1, map] as const),
        leads: () => ({ 2: stepping, [targetId]: stepping }),
        steps: () => steps,
      });
    const [both, written] = [{ 2: silent, [targetId]: silent }, { afterIndexes: [18, 19, 19] }];
    assert.equal(await cutWith(both), whole);
    assert.equal(await cutWith({ ...both, [targetId]: written }), changed);
    assert.equal(await cutWith({ ...both, 2: written }), changed);
    assert.equal(await cutWith(both, []), changed, 'this node has never had the earlier map');
  }
});

test('an earlier map serves only if all other ranges are still those that it has', async () => {
  const earlier = changing('split', 'applying');
  const [first = assert.fail(), ...others] = earlier.entries.values();
  for (const entries of [[{ ...first, rangeVersion: 9 }, ...others], others]) {
    const before = [[1, { ...earlier, ...indexEntries(entries) }]] as const;
    const steps = () => ({ 2: silent, 3: silent });
    const cut = await cutIn({ map: changing('split', 'settling'), before, steps });
    assert.equal(cut, 'map 2: 1@10 2@20 3@30');
  }
});
