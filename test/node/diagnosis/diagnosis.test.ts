// What real nodes find when something happens to their cluster, from a healthy node and from the
// affected one. Failures of real connections are in test/server/explain.test.ts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { ConnectionFault, withFaultCode } from '../../../src/base/connection-faults.ts';
import { thresholds } from '../../../src/base/thresholds.ts';
import { pagePartitionsMax } from '../../../src/node/api/diagnosis/report-codecs.ts';
import { partitionIdsMax } from '../../../src/node/api/diagnosis/rules.ts';
import type { Finding } from '../../../src/node/shared/api/diagnosis.ts';
import { messageLengthMax } from '../../../src/node/shared/wording.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';
import { talking } from '../../support/quiet-cluster.ts';

const splittable = (): StateMachine => ({
  apply: () => {},
  snapshot: () => text(''),
  restore: () => {},
  snapshotRange: () => text(''),
  restoreRange: () => {},
});

/** a leads partitions 0 and 1. */
async function running(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = nodeCluster(options);
  await cluster.openAll();
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  await cluster.run(electionMs);
  return cluster;
}

function named(findings: readonly Finding[]): string[] {
  return findings.map(({ cause, nodeId = '' }) => `${cause} ${nodeId}`.trim());
}

/** Each of these nodes finds exactly this. @returns the findings of the last, as text */
async function assertFound(
  cluster: NodeCluster,
  nodeIds: string,
  expected: readonly string[],
): Promise<string> {
  let findings: readonly Finding[] = [];
  for (const nodeId of nodeIds) {
    ({ findings } = await cluster.drive(cluster.node(nodeId).explain()));
    assert.deepEqual(named(findings), expected, `${nodeId}: ${JSON.stringify(findings)}`);
  }
  return findings.flatMap((each) => [each.summary, ...each.evidence, each.nextStep]).join('\n');
}

async function assertClears(cluster: NodeCluster): Promise<void> {
  await cluster.run(6 * electionMs);
  await assertFound(cluster, 'abc', []);
}

async function answersOf(
  cluster: NodeCluster,
): Promise<Record<'leader' | 'writes' | 'log', string>> {
  const { partition } = await cluster.drive(cluster.node('a').explain({ key: 'any' }));
  return must(partition, 'a key has a partition').answers;
}

async function write(cluster: NodeCluster, count = 1, pauseMs = 0): Promise<void> {
  for (let done = 0; done < count; done++) {
    await cluster.drive(cluster.node('a').replicate(1, 'put', text('value')));
    await cluster.run(pauseMs);
  }
}

/** Long times pass at no cost while nothing runs. */
async function pauseAll(cluster: NodeCluster, ms: number): Promise<void> {
  for (const { clock } of cluster.seats.values()) clock?.pause();
  await cluster.run(ms);
  for (const { clock } of cluster.seats.values()) clock?.resume();
  await cluster.run(6 * electionMs);
}

test('a cluster that is busy, splits, merges and moves a leader has no findings at any moment (slow)', async () => {
  await using cluster = await running({ machine: splittable });
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 30;
  const node = cluster.node('a');
  let isDone = false;
  const changes = (async () => {
    await node.splitPartition(1);
    await node.transferLeadership(1, 'b');
    await node.mergePartitions(1, 2);
  })().finally(() => {
    isDone = true;
  });
  const writes: Promise<unknown>[] = [];
  for (let round = 0; !isDone || round < 20; round++) {
    writes.push(node.route(`key${round}`).replicate('put', text('value')));
    await cluster.run(25);
    await assertFound(cluster, 'abc'.charAt(round % 3), []);
    assert.deepEqual(node.report().findings, []);
  }
  await cluster.drive(Promise.all([changes, ...writes]));
});

test('asking wakes none of more partitions than a page holds, and their lost quorum is one finding (slow)', async () => {
  await using cluster = await running({ partitions: pagePartitionsMax, machine: undefined });
  await cluster.run(5 * electionMs);
  const node = cluster.node('b');
  const talkers = talking(cluster);
  const asked = Promise.all([node.overview(), node.explain({ partitionId: 1 })]);
  assert.deepEqual(await talkers, []);
  const [{ findings, partitions, nodes }, { partition }] = await asked;
  assert.deepEqual(findings, []);
  assert.equal(
    partitions.filter((each) => each.partitionId > 0 && each.isAsleep && each.leader).length,
    pagePartitionsMax,
  );
  assert.equal(
    nodes.reduce((sum, { report }) => sum + (report?.leaderCount ?? 0), 0),
    partitions.length,
  );
  assert.match(partition?.answers.leader ?? '', /^a leads in term \d+; .* sleeps/);
  assert.equal(partition?.replicas.length, 3);

  for (const nodeId of 'ac') await cluster.crash(nodeId);
  Object.assign(cluster.seat('b').transport ?? {}, { failureOf: () => 'connect ECONNREFUSED' });
  await cluster.run(4 * electionMs);
  await assertFound(cluster, 'b', ['node-down a', 'node-down c', 'quorum-lost']);
  const lost = node.report().findings.at(-1);
  assert.deepEqual(
    [lost?.partitionCount, lost?.partitionIds?.length],
    [partitions.length, partitionIdsMax],
  );
  const overview = await cluster.drive(node.overview());
  assert.equal(overview.findings[2]?.partitionIds?.length, partitionIdsMax);
  assert.deepEqual(overview.partitions.at(-1)?.findingIndexes, [2]);
});

test('a node that is cut off is named from both sides, and does not claim that the quorum is lost (slow)', async () => {
  await using cluster = await running();
  cluster.isolate(['a']);
  await cluster.run(6 * electionMs);
  assert.deepEqual(named(cluster.node('b').report().findings), ['node-unreachable a']);
  cluster.isolate(['a'], 'cut');
  await cluster.run(10);
  assert.match(
    await assertFound(cluster, 'bc', ['node-unreachable a']),
    /^b and c have had no contact with a/m,
  );
  await assertFound(cluster, 'a', ['node-unreachable a', 'quorum-unreachable']);
  assert.equal((await answersOf(cluster)).writes, 'they wait for a leader');
  cluster.network.heal();
  await assertClears(cluster);
});

test('one cut link blames neither of its nodes', async () => {
  await using cluster = await running();
  cluster.network.setLink('b', 'c', 'drop');
  await cluster.run(6 * electionMs);
  assert.match(await assertFound(cluster, 'a', ['link-cut']), /b–c/);
  cluster.network.setLink('b', 'c', 'cut');
  await cluster.run(3 * electionMs);
  await assertFound(cluster, 'b', ['link-cut', 'no-report c']);
});

test('a partition whose only replica is on a missing node is found, and the others are not concerned (slow)', async () => {
  await using cluster = await running({ partitions: 2 });
  await cluster.drive(cluster.node('a').setMembers({ a: 'none', b: 'none' }, { partitions: [2] }));
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await assertClears(cluster);
  for (const nodeId of 'abc') assert.deepEqual(cluster.node(nodeId).report().findings, []);
  await cluster.crash('c');
  await cluster.run(4 * electionMs);
  assert.match(
    await assertFound(cluster, 'a', ['node-unreachable c', 'quorum-unreachable']),
    /of partition 2\n/,
  );
  assert.deepEqual(
    (await cluster.drive(cluster.node('a').explain({ partitionId: 1 }))).findings,
    [],
  );
});

test('voters that hear each other and elect nobody are found, but not during a usual election (slow)', async () => {
  await using cluster = nodeCluster();
  cluster.network.dropWhen(({ frame }) => {
    Object.assign(frame, { items: frame.items.filter(({ kind }) => kind !== 'raft') });
    return false;
  });
  await cluster.openAll();
  await cluster.run(2 * electionMs);
  await assertFound(cluster, 'a', []);
  await cluster.run(4 * electionMs);
  await assertFound(cluster, 'a', ['no-leader']);
});

test('full disks are named, and a write waits for them once they are a majority (slow)', async () => {
  await using cluster = await running();
  cluster.seat('c').disk.fill();
  await write(cluster, 1, 6 * electionMs);
  await assertFound(cluster, 'ac', ['disk-full c']);
  assert.equal((await answersOf(cluster)).writes, 'through c they wait for space on its disk');
  cluster.seat('b').disk.fill();
  const waiting = cluster.node('a').replicate(1, 'put', text('value'));
  await cluster.run(6 * electionMs);
  const found = await assertFound(cluster, 'a', ['disk-full b', 'disk-full c', 'writes-waiting']);
  assert.match(found, /for b \(disk-full\) and c \(disk-full\)/);
  for (const { disk } of cluster.seats.values()) disk.makeRoom();
  await assertClears(cluster);
  await waiting;
});

test('a disk is slow after several slow syncs and until fast ones follow; one that hangs leaves its replica behind (slow)', async () => {
  await using cluster = await running();
  const { disk } = cluster.seat('c');
  disk.latencyMs = 120;
  await write(cluster, 1, 130);
  await assertFound(cluster, 'a', []);
  await write(cluster, 9, 130);
  assert.match(await assertFound(cluster, 'ac', ['disk-slow c']), /took 120 ms/);
  disk.latencyMs = 0;
  await write(cluster, 10, 20);
  await assertFound(cluster, 'a', []);
  disk.hold();
  await write(cluster, 1, 6 * electionMs);
  assert.match(
    await assertFound(cluster, 'a', ['disk-slow c', 'replica-lagging c']),
    /does not respond/,
  );
  disk.release();
  await assertClears(cluster);
});

test('a node that stood still says so for a while, and accuses neither its disk nor its peers (slow)', async () => {
  await using cluster = await running({ settings: { tickMs: 200 } });
  const { clock, disk } = cluster.seat('c');
  disk.latencyMs = 5;
  await write(cluster);
  clock?.pause();
  assert.match(await assertFound(cluster, 'a', ['no-report c']), /no report came in time/);
  await cluster.run(4_000);
  assert.deepEqual(cluster.node('c').report().findings, []);
  clock?.resume();
  await cluster.run(2_000);
  await assertFound(cluster, 'ac', ['event-loop-blocked c']);
  await cluster.run(thresholds.recentMs);
  await assertFound(cluster, 'a', []);
});

test('a node that stands still inside its log store has a slow disk', async () => {
  await using cluster = await running();
  const { disk } = cluster.seat('c');
  const attach = disk.attach.bind(disk);
  let blockedMs = 0;
  disk.attach = (clock) => Object.assign(attach(clock), { blockedMs: () => blockedMs });
  await cluster.restart('c');
  await cluster.run(electionMs);
  cluster.seat('c').clock?.pause();
  await cluster.run(2 * electionMs);
  const asked = cluster.node('a').explain();
  await cluster.run(2 * electionMs);
  blockedMs = 4 * electionMs;
  cluster.seat('c').clock?.resume();
  assert.deepEqual((await cluster.drive(asked)).reportedBy, ['a', 'b', 'c']);
  await assertFound(cluster, 'ac', ['disk-slow c']);
});

test('the node whose clock is off is blamed by all, until it is corrected; of two nodes, the one whose clock has jumped', async () => {
  await using cluster = await running();
  const jump = (ms: number): void => cluster.seat('c').clock?.jumpWall(ms);
  for (const [ms, words] of [
    [300_000, /5 min ahead of those of a and b/],
    [-10_000, /10 s behind/],
  ] as const) {
    jump(ms);
    cluster.node('a').report();
    await cluster.run(10);
    assert.deepEqual(named(cluster.node('a').report().findings), ['clock-off c']);
    assert.match(await assertFound(cluster, 'ac', ['clock-off c']), words);
    jump(-ms);
    await cluster.run(6 * electionMs);
    assert.match(await assertFound(cluster, 'abc', ['clock-jumped c']), /jumped (back|forward) by/);
  }
  jump(10_000);
  await cluster.crash('b');
  await cluster.run(3 * electionMs);
  await assertFound(cluster, 'ac', ['node-unreachable b', 'clock-off', 'clock-jumped c']);
});

test('an emptied directory is named on both sides until the readmission (slow)', async () => {
  await using cluster = await running();
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c');
  await cluster.run(6 * electionMs);
  assert.match(
    await assertFound(cluster, 'ac', ['directory-emptied c']),
    /`kommander members readmit c`/,
  );
  await cluster.drive(cluster.node('a').readmit('c'));
  await assertClears(cluster);
});

test('an older copy of a directory is named on both sides (slow)', async () => {
  await using cluster = await running();
  const putBack = cluster.seat('c').disk.image();
  await cluster.restart('c');
  await write(cluster, 1, 3 * electionMs);
  await cluster.crash('c');
  await putBack();
  await cluster.open('c');
  await cluster.run(3 * electionMs);
  await assertFound(cluster, 'ac', ['directory-refused c']);
});

test('a removed node says so, and the others do for a while (slow)', async () => {
  await using cluster = await running();
  await cluster.drive(cluster.node('a').setMembers({ c: 'removed' }));
  await cluster.run(3 * electionMs);
  await assertFound(cluster, 'ac', ['node-removed c']);
  await pauseAll(cluster, thresholds.removalMs);
  await assertFound(cluster, 'a', ['event-loop-blocked a', 'event-loop-blocked b']);
});

test('a node explains itself while it forms and after it has failed, but not once it is closed', async () => {
  await using cluster = nodeCluster();
  for (const nodeId of 'ab') await cluster.open(nodeId);
  await cluster.run(3 * electionMs);
  await assertFound(cluster, 'a', ['node-unreachable c', 'cluster-forming a']);
  await cluster.open('c');
  await cluster.makeLeader('a');
  cluster.seat('c').disk.fail();
  await write(cluster, 1, electionMs);
  assert.match(await assertFound(cluster, 'c', ['node-failed c']), /wal verify/);
  const node = cluster.node('a');
  await assert.rejects(node.explain({ partitionId: 9 }), { code: 'UNKNOWN_PARTITION' });
  await assert.rejects(node.explain({ partitionId: 1, key: 'k' }), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(node.explain(1 as never), { code: 'INVALID_ARGUMENT' });
  await cluster.close('a');
  await assert.rejects(node.explain(), { code: 'NODE_CLOSED' });
});

test('a state machine that hangs is slow, and one that throws has stopped its replica (slow)', async () => {
  const applying = Promise.withResolvers<undefined>();
  await using cluster = await running({
    machine: (nodeId) => ({ apply: () => (nodeId === 'c' ? applying.promise : undefined) }),
  });
  await write(cluster, 1, 6 * electionMs);
  await assertFound(cluster, 'ac', ['apply-slow c']);
  assert.match((await answersOf(cluster)).writes, /^through c they wait \d+ ms to be applied/);
  applying.reject(new Error('no such account'.padEnd(10 * messageLengthMax, '!')));
  await write(cluster, 1, 6 * electionMs);
  const found = await assertFound(cluster, 'ac', ['replica-stopped c']);
  assert.match(found, /APPLY_FAILED.*no such account/);
  assert.ok(found.length < 2 * messageLengthMax);
});

test('a long log names the hold that keeps it, also on a follower (slow)', async () => {
  await using cluster = await running({
    machine: undefined,
    settings: { checkpointEntries: 5, trailingEntries: 2 },
  });
  const hold = cluster.node('c').retain(1, 1, 'indexer');
  await write(cluster, 30, 10);
  assert.match(await assertFound(cluster, 'a', ['log-long']), /on c; the hold "indexer"/);
  assert.match((await answersOf(cluster)).log, /"indexer"/);
  hold.release();
  await assertClears(cluster);
});

test('a split that cannot go on is named with its obstacle (slow)', async () => {
  await using cluster = await running({ machine: splittable });
  await cluster.drive(cluster.node('a').setMembers({ b: 'none' }, { partitions: [1] }));
  cluster.seat('c').disk.fill();
  const splitting = cluster.node('a').splitPartition(1, { timeoutMs: 60_000 });
  await cluster.run(45 * electionMs);
  const found = await assertFound(cluster, 'b', [
    'disk-full c',
    'writes-waiting',
    'range-change-stuck',
  ]);
  assert.match(found, /the split of partition 1 into 2/);
  cluster.seat('c').disk.makeRoom();
  await cluster.drive(splitting);
  await assertClears(cluster);
});

test('a failed connection is judged by its code', async () => {
  await using cluster = await running();
  await cluster.crash('c');
  await cluster.run(6 * electionMs);
  for (const [failure, cause] of [
    [withFaultCode('any words', ConnectionFault.closed), 'connection-dropped'],
    [withFaultCode('any words', ConnectionFault.notANode), 'node-mismatched'],
  ] as const) {
    Object.assign(cluster.seat('b').transport ?? {}, { failureOf: () => failure });
    assert.deepEqual(named(cluster.node('b').report().findings), [`${cause} c`], failure);
  }
});
