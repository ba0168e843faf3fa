// Migrations that take longer than an election timeout: the nodes take turns, the leaders keep or
// hand over their offices, and the status tells what runs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../../src/base/codec.ts';
import { sleep } from '../../../src/base/sleep.ts';
import { upgradeText } from '../../../src/cli/text/upgrade.ts';
import {
  defineMachine,
  type MachineVersions,
  type NodeOptions,
  type StateMachine,
} from '../../../src/index.ts';
import { underWayLimits } from '../../../src/node/replica/services/steps/running-migrations.ts';
import {
  type Agenda,
  serviceStepCodec,
  serviceStepOf,
  serviceStepType,
} from '../../../src/ports/service-steps.ts';
import { electionMs, type NodeCluster } from '../../support/node-cluster.ts';
import { countedCluster, keys, v1, v2 } from '../../support/versioned-machines.ts';

const holdVersions = { stateMachine: 1 };
const longMs = 8 * electionMs;

interface Bench {
  readonly cluster: NodeCluster;
  /** The nodes that are in a dry run, and the most that have been at once. */
  readonly trying: Set<string>;
  mostAtOnce: number;
  /** For each dry run, how many partitions its node led. */
  readonly ledCounts: number[];
  switchMs: number;
  deploy(nodeIds: string, settings?: Partial<NodeOptions>): Promise<void>;
}

/** A `blocking` dry run makes its node stand still. A switch takes `switchMs` in the background. */
function benchOf(cluster: NodeCluster, kind: 'blocking' | 'concurrent'): Bench {
  const machineAt = (nodeId: string): StateMachine => {
    const machine = v2();
    return {
      ...machine,
      agenda() {
        const agenda = machine.agenda?.() as Agenda;
        return { ...agenda, _migrations: { kinds: [kind], step: 'statement 1 of 1' } };
      },
      async apply(entries) {
        if (entries.some((entry) => serviceStepOf(entry)?.kind === 'switch'))
          await sleep(cluster.time, bench.switchMs);
        return await machine.apply(entries);
      },
      async tryVersion() {
        const { clock, node } = cluster.seat(nodeId);
        const led = node?.status().partitions.filter(({ role }) => role === 'leader');
        bench.ledCounts.push(led?.length ?? 0);
        bench.mostAtOnce = Math.max(bench.mostAtOnce, bench.trying.add(nodeId).size);
        if (kind === 'blocking') clock?.pause();
        await sleep(cluster.time, longMs);
        bench.trying.delete(nodeId);
        if (clock?.isPaused) clock.resume();
      },
    };
  };
  const bench: Bench = {
    cluster,
    trying: new Set(),
    mostAtOnce: 0,
    ledCounts: [],
    switchMs: 0,
    async deploy(nodeIds, settings) {
      for (const nodeId of nodeIds)
        await cluster.restart(nodeId, { stateMachine: () => machineAt(nodeId), ...settings });
    },
  };
  return bench;
}

function hasSwitched(cluster: NodeCluster): boolean {
  const { partitions } = cluster.node('a').status();
  return partitions.slice(1).every(({ machineVersion }) => machineVersion === 2);
}

/** Writes until all partitions have switched. @returns the longest time of a write */
async function writeThrough({ cluster, trying }: Bench): Promise<number> {
  let longestMs = 0;
  for (let count = 0; !hasSwitched(cluster); count++) {
    assert.ok(count < 200, 'the partitions switch');
    await cluster.run(electionMs);
    const node = cluster.node(cluster.nodeIds.find((id) => !trying.has(id)) ?? 'a');
    const key = keys[count % keys.length] as string;
    const { type, data } = v1.encode({ name: 'add', input: { key } });
    const beganMs = cluster.time.monotonicMs();
    await cluster.drive(node.replicate(node.partitionOf(key), type, data).catch(() => {}));
    longestMs = Math.max(longestMs, cluster.time.monotonicMs() - beganMs);
  }
  return longestMs;
}

async function statusAt(cluster: NodeCluster, nodeId: string): Promise<MachineVersions> {
  const status = await cluster.drive(cluster.node(nodeId).upgradeStatus({ timeoutMs: electionMs }));
  return status.machines?.[0] ?? assert.fail();
}

/** Lets time pass until a dry run begins. @returns its node, and another one */
async function nextDryRun({
  cluster,
  trying,
  ledCounts,
}: Bench): Promise<[busy: string, other: string]> {
  const count = ledCounts.length;
  await cluster.until(() => ledCounts.length > count, 'a trial');
  const [busy = ''] = trying;
  return [busy, cluster.followers(busy)[0] ?? ''];
}

test('trials that hold their nodes run one at a time, on nodes that lead nothing (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 3 });
  const bench = benchOf(cluster, 'blocking');
  await bench.deploy('abc');
  await writeThrough(bench);
  assert.equal(bench.mostAtOnce, 1);
  // Under a virtual clock, the first dry run is expected to take no time.
  assert.deepEqual(bench.ledCounts.slice(1), Array(8).fill(0));
});

test('writes go on during trials in a process, and no leader changes (slow)', async () => {
  await using cluster = await countedCluster();
  const bench = benchOf(cluster, 'concurrent');
  await bench.deploy('abc');
  await nextDryRun(bench);
  const terms = () =>
    cluster
      .node('a')
      .status()
      .partitions.map(({ term }) => term);
  const before = terms();
  const beganMs = cluster.time.monotonicMs();
  await cluster.drive(cluster.node('c').service(v2).add({ key: 'first call' }));
  assert.ok(cluster.time.monotonicMs() - beganMs < 2 * electionMs);
  assert.ok((await writeThrough(bench)) < electionMs);
  assert.deepEqual([terms(), bench.mostAtOnce, bench.ledCounts.length], [before, 1, 3]);
});

test('nodes that hold the version take turns too, and wait for a voter that is away (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 2 });
  const bench = benchOf(cluster, 'blocking');
  await bench.deploy('a', { holdVersions });
  await nextDryRun(bench);
  await cluster.crash('b');
  await cluster.run(longMs + 15 * electionMs);
  assert.equal(bench.ledCounts.length, 1);
  await bench.deploy('bc', { holdVersions });
  await cluster.until(() => bench.ledCounts.length === 6, 'all have tried');
  assert.equal(bench.mostAtOnce, 1);
});

test('a node in its trial is called busy, and down only when that has lasted too long (slow)', async () => {
  await using cluster = await countedCluster();
  const bench = benchOf(cluster, 'blocking');
  await bench.deploy('abc');
  await nextDryRun(bench);
  const [busy, other] = await nextDryRun(bench);
  // The connections to a node that stands still end after some time.
  cluster.isolate([busy], 'cut');
  await cluster.run(3 * electionMs);
  const { nodes, machines } = await cluster.drive(
    cluster.node(other).upgradeStatus({ timeoutMs: electionMs }),
  );
  assert.ok(nodes.every(({ isUp }) => isUp));
  assert.match(
    machines?.[0]?.heldBackBy.map(({ message }) => message).join() ?? '',
    /^"." has been busy for .* with the dry run of the migration of partition 1 to version 2; wait for it$/,
  );
  const { findings } = await cluster.drive(cluster.node(other).explain());
  assert.deepEqual(
    findings.filter(({ nodeId }) => nodeId === busy).map(({ summary }) => summary),
    [`node ${busy} does not answer while it runs a migration`],
  );
  await cluster.crash(busy);
  await cluster.run(100 * electionMs);
  assert.deepEqual(
    (await statusAt(cluster, other)).heldBackBy.map(({ reason }) => reason),
    ['down'],
  );
});

test('a node that is restarted in its trial gives up its turn (slow)', async () => {
  await using cluster = await countedCluster();
  const bench = benchOf(cluster, 'blocking');
  await bench.deploy('abc');
  await nextDryRun(bench);
  const [busy, other] = await nextDryRun(bench);
  await cluster.restart(busy, { stateMachine: v1 });
  await cluster.run((underWayLimits.heardElectionsMax + 2) * electionMs);
  assert.deepEqual((await statusAt(cluster, other)).progress?.running, []);
});

test('the status follows the trials and a switch that outlasts every timeout (slow)', async () => {
  await using cluster = await countedCluster({ settings: { proposalTimeoutMs: 5 * electionMs } });
  const bench = benchOf(cluster, 'concurrent');
  bench.switchMs = 30 * electionMs;
  await bench.deploy('abc');
  await nextDryRun(bench);
  const [busy, other] = await nextDryRun(bench);
  await cluster.run(electionMs);
  const { running: [dryRun] = [], ...counts } = (await statusAt(cluster, other)).progress ?? {};
  assert.deepEqual(counts, { trialCount: 3, passedCount: 1 });
  assert.deepEqual(
    [dryRun?.nodeId, dryRun?.stage, dryRun?.step],
    [busy, 'trial', 'statement 1 of 1'],
  );
  await cluster.run(2 * longMs + 10 * electionMs);
  const { running = [] } = (await statusAt(cluster, other)).progress ?? {};
  assert.deepEqual(
    running.map(({ stage }) => stage),
    ['switch', 'switch', 'switch'],
  );
  await cluster.run(30 * electionMs);
  assert.equal((await statusAt(cluster, other)).progress, undefined);
  const events = [...cluster.seats.values()].flatMap(({ observed }) => observed);
  assert.equal(events.filter(({ name }) => name === 'version-switched').length, 1);
  assert.equal(bench.ledCounts.length, 3);
});

test('a node whose switch takes longer than those of its peers does not count as slow (slow)', async () => {
  await using cluster = await countedCluster();
  const [quick, slow] = [benchOf(cluster, 'concurrent'), benchOf(cluster, 'concurrent')];
  slow.switchMs = 100 * electionMs;
  await quick.deploy('ab');
  await slow.deploy('c');
  await cluster.until(() => hasSwitched(cluster), 'the switch on a');
  await cluster.run(10 * electionMs);
  assert.ok(cluster.seat('c').observed.some(({ name }) => name === 'replica-lagging'));
  assert.equal(cluster.node('c').status().lagging, false);
});

test('a leader that is killed in the switch starts again without waiting for it (slow)', async () => {
  await using cluster = await countedCluster();
  const bench = benchOf(cluster, 'concurrent');
  bench.switchMs = 30 * electionMs;
  await bench.deploy('abc');
  await cluster.until(() => bench.ledCounts.length === 3, 'the last trial');
  await cluster.run(longMs + 3 * electionMs);
  const leader = await cluster.leader(1);
  // With a later entry, the log stores that the switch is committed.
  const { type, data } = v2.encode({ name: 'add', input: { key: 'later' } });
  cluster
    .node(leader)
    .replicate(1, type, data)
    .catch(() => {});
  await cluster.run(electionMs);
  await cluster.crash(leader);
  const beganMs = cluster.time.monotonicMs();
  await bench.deploy(leader);
  assert.ok(cluster.time.monotonicMs() - beganMs < 5 * electionMs);
  const { count } = cluster.node(leader).service(v2);
  const options = { consistency: 'local', timeoutMs: 100 * electionMs } as const;
  assert.equal(await cluster.drive(count({ key: keys[0] as string }, options)), 100);
});

test('a version without a migration does not read a state in memory', async () => {
  const same = defineMachine({ ...v1.definition, version: 2, previous: v1 } as never);
  const machine = same() as Required<StateMachine> & { readonly state: unknown };
  const data = encode(serviceStepCodec, { kind: 'begin', version: 1 });
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 0, restored: false };
  await machine.apply([{ ...place, type: serviceStepType, data }]);
  assert.deepEqual((await machine.agenda())._migrations?.kinds, ['none']);
  // No snapshot could have this value.
  (machine.state as Map<string, unknown>).set('key', () => {});
  await machine.tryVersion(2);
});

test('upgrade status prints the progress', () => {
  const running = [
    { node: 'b', partition: 1, version: 2, stage: 'trial', elapsedMs: 4_000, step: 'copying' },
    { node: 'c', partition: 3, version: 2, stage: 'switch', elapsedMs: 9_000 },
  ] as const;
  const progress = { trialCount: 6, passedCount: 4, running };
  const machine = { machine: 'blog', nodes: [], versions: [], heldBackBy: [], neededVersion: 1 };
  const wayBack = { generation: 8, endedBy: [], isCertain: true, waitsFor: [] };
  const text = upgradeText({
    nodes: [],
    features: [],
    wayBack,
    machines: [{ ...machine, progress }],
  });
  assert.deepEqual(text.split('\n').slice(-5, -2), [
    '  dry runs: 4 of 6 have passed',
    '  b tries the migration of partition 1 to version 2, for 4 s so far; copying',
    '  c migrates partition 3 to version 2, for 9 s so far',
  ]);
});
