// Clusters of real nodes with the option `voters`, whose machines are replaced with nobody
// watching.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lostAfterTimeouts } from '../../../src/cluster/placement.ts';
import { replacedElections } from '../../../src/cluster/standbys.ts';
import type { Finding } from '../../../src/node/shared/api/diagnosis.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { beginWrites, membersOf, rosterOf } from '../../support/changing-cluster.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';
import { type StandbyCluster, standbyCluster } from '../../support/standby-cluster.ts';

const replacedMs = replacedElections * electionMs;
const lostMs = lostAfterTimeouts * electionMs;
const replacements = Object.entries({ a: 'd', b: 'e', c: 'f' });

function votersOf(cluster: StandbyCluster, nodeId: string): string[] {
  return [...new Set(membersOf(cluster, nodeId).map((each) => each.split('/')[0] ?? ''))];
}

async function findingAbout(cluster: StandbyCluster, nodeId: string): Promise<Finding | undefined> {
  const { findings } = await cluster.drive(cluster.node('b').explain());
  return findings.find((finding) => finding.nodeId === nodeId);
}

for (const ending of ['close', 'crash'] as const) {
  for (const order of ['new', 'old'] as const) {
    test(`all machines are replaced, the ${order} one first, when each ends by ${ending} (slow)`, async () => {
      await using cluster = await standbyCluster();
      await cluster.write('a');
      for (const [old, fresh] of replacements) {
        if (order === 'new') await cluster.launch(fresh);
        await cluster[ending](old);
        if (order === 'old') await cluster.launch(fresh);
      }
      await cluster.write('f');
      await cluster.reach('def/abc', 'f');
    });
  }
}

test('further nodes stand by, and a voter that closes has given its vote away when it exits (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('de');
  await cluster.reach('abc/de', 'd');
  await cluster.makeLeader('a', 0);
  const writes = beginWrites(cluster, 'b');
  await cluster.close('a');
  assert.deepEqual(votersOf(cluster, 'b'), ['bcd']);
  await writes.end();
  await cluster.open('a');
  await cluster.ready('a');
  await cluster.run(2 * replacedMs);
  await cluster.reach('bcd/ae', 'a');
});

test('a voter of many partitions has given all its votes away when it exits (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 200 });
  await cluster.launch('d');
  const startMs = cluster.time.monotonicMs();
  await cluster.close('a');
  assert.deepEqual(votersOf(cluster, 'b'), ['bcd']);
  assert.ok(cluster.time.monotonicMs() - startMs < 2 * electionMs);
});

test('all voters close at once, and the standbys take over (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('def');
  await cluster.drive(Promise.all(['a', 'b', 'c'].map((nodeId) => cluster.node(nodeId).close())));
  await cluster.write('d');
  await cluster.reach('def/abc', 'd');
});

test('voters that close at once stay for as long as their votes keep moving (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 40 });
  await cluster.launch('def');
  for (const nodeId of 'abcdef') cluster.seat(nodeId).disk.latencyMs = electionMs / 2;
  const startMs = cluster.time.monotonicMs();
  const closed = Promise.all(['a', 'b', 'c'].map((nodeId) => cluster.node(nodeId).close()));
  await cluster.drive(closed, 300 * electionMs);
  assert.ok(cluster.time.monotonicMs() - startMs > 1.5 * replacedMs);
  assert.deepEqual(votersOf(cluster, 'd'), ['def']);
});

test('a single voter gives its vote to a standby (slow)', async () => {
  await using cluster = await standbyCluster({ firstMembers: 1, settings: { voters: 1 } });
  await cluster.launch('b');
  await cluster.close('a');
  await cluster.write('b');
  await cluster.reach('b/a', 'b');
});

test('a voter keeps its vote through a short absence, and loses it in one joint change after a long one (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('d');
  await cluster.makeLeader('b', 0);
  const sizes = new Set<number>();
  cluster.node('b').on('membershipChanged', ({ confState }) => sizes.add(confState.voters.length));
  await cluster.crash('a');
  await cluster.run(replacedMs - electionMs);
  assert.deepEqual(votersOf(cluster, 'b'), ['abc']);
  assert.deepEqual(await cluster.unready('d'), []);
  await cluster.reach('bcd/a', 'b');
  assert.deepEqual([...sizes], [3]);
  await cluster.open('a');
  await cluster.ready('a');
  await cluster.reach('bcd/a', 'a');
});

test('a new node is not ready until the vote of an absent voter has moved in every partition (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 20 });
  await cluster.crash('a');
  await cluster.launch('d');
  assert.deepEqual(votersOf(cluster, 'b'), ['bcd']);
});

test('a cluster grows to the wanted number of voters, and shrinks to it (slow)', async () => {
  await using small = await standbyCluster({ firstMembers: 1 });
  await small.launch('bcd');
  assert.equal(votersOf(small, 'a').join().length, 3);
  await using large = await standbyCluster({ firstMembers: 5 });
  await large.until(() => votersOf(large, 'a').join().length === 3, 'three nodes vote');
});

test('a standby that stays away is removed, and is told so when it returns; a voter is kept (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 1 });
  await cluster.launch('d');
  await cluster.crash('d');
  await cluster.crash('c');
  await cluster.run(lostMs - 2 * electionMs);
  assert.equal(rosterOf(cluster), 'a b c d');
  await cluster.until(() => rosterOf(cluster) === 'a b c', 'd is removed', 20 * electionMs);
  await cluster.run(replacedMs);
  await cluster.reach('abc/', 'a');
  await cluster.start('d');
  while (cluster.node('d').status().state === 'running') {
    assert.notDeepEqual(await cluster.unready('d'), []);
    await cluster.run(5);
  }
  assert.equal(cluster.node('d').status().state, 'removed');
  await cluster.crash('d');
  await assert.rejects(cluster.start('d'), { code: 'NODE_REMOVED', message: /empty data dir/ });
});

test('a new machine under the id of a removed one is not charged with its absence (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 1 });
  await cluster.launch('d');
  await cluster.crash('d');
  await cluster.seat('d').disk.wipe();
  await cluster.until(() => rosterOf(cluster) === 'a b c', 'd is removed');
  // It joins between two surveys, and misses the next ones.
  await cluster.start('d');
  await cluster.crash('d');
  await cluster.run(replacedMs);
  assert.match(rosterOf(cluster), /^a b c d/);
});

test('a minority changes nothing, and the time without a quorum is not held against anybody (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 1 });
  await cluster.launch('de');
  await cluster.makeLeader('a', 0);
  await cluster.crash('b');
  await cluster.crash('c');
  await cluster.crash('e');
  await cluster.run(lostMs + replacedMs);
  assert.deepEqual(membersOf(cluster, 'd'), ['abc/de', 'abc/de']);
  await cluster.open('b', { electionPriority: 0 });
  await cluster.run(replacedMs - 2 * electionMs);
  assert.deepEqual(membersOf(cluster, 'd'), ['abc/de', 'abc/de']);
  await cluster.reach('abd/ce', 'a');
  await cluster.run(replacedMs);
  assert.equal(rosterOf(cluster), 'a b c d e');
});

test('a voter that is cut off with a standby is replaced only by the majority (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('de');
  await cluster.makeLeader('a', 0);
  cluster.isolate(['a', 'd']);
  await cluster.reach('bce/ad', 'b');
  assert.deepEqual(votersOf(cluster, 'd'), ['abc']);
  cluster.network.heal();
  await cluster.reach('bce/ad', 'a');
});

test('a voter that closes does not wait without a standby, and not for ever for one that is behind (slow)', async () => {
  await using cluster = await standbyCluster();
  const closingMs = async (nodeId: string): Promise<number> => {
    const startMs = cluster.time.monotonicMs();
    await cluster.close(nodeId);
    return cluster.time.monotonicMs() - startMs;
  };
  assert.ok((await closingMs('a')) < electionMs);
  await cluster.open('a');
  await cluster.launch('d');
  await cluster.makeLeader('b', 0);
  cluster.network.setLink('b', 'd', 'drop');
  await cluster.drive(cluster.node('b').checkpoint(0));
  await cluster.run(2 * electionMs);
  const waitedMs = await closingMs('a');
  assert.ok(waitedMs >= 9 * electionMs && waitedMs <= 14 * electionMs, `${waitedMs}`);
  assert.deepEqual(votersOf(cluster, 'b'), ['abc']);
  const warnings = cluster.seat('a').observed.filter(({ level }) => level === 'warn');
  assert.match(JSON.stringify(warnings), /stops with its vote in 4 partitions/);
});

test('a voter that closes waits 10 s at most for a move, however long the election timeout is (slow)', async () => {
  await using cluster = await standbyCluster({ settings: { voters: 3, tickMs: 200 } });
  await cluster.launch('d');
  await cluster.makeLeader('b', 0);
  cluster.network.setLink('b', 'd', 'drop');
  await cluster.drive(cluster.node('b').checkpoint(0));
  await cluster.run(5_000);
  const startMs = cluster.time.monotonicMs();
  await cluster.close('a');
  assert.equal(Math.floor((cluster.time.monotonicMs() - startMs) / 1_000), 10);
});

test('a voter that has closed is not needed again if the others lose power at once (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('d');
  for (const id of [0, 1, 2, 3]) await cluster.makeLeader('b', id);
  for (const nodeId of 'cd') cluster.seat(nodeId).disk.latencyMs = 40;
  await cluster.close('a');
  for (const nodeId of 'bcd') await cluster.crash(nodeId);
  await cluster.open('c');
  await cluster.start('d');
  await cluster.write('c');
});

test('a voter that is heard, but hears nobody, loses its vote (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('d');
  for (const nodeId of 'bcd') cluster.network.setLink(nodeId, 'a', 'drop');
  await cluster.reach('bcd/a', 'b');
});

test('a node that does not lead removes no member which it alone cannot reach (slow)', async () => {
  await using cluster = await standbyCluster({ partitions: 1, settings: {} });
  await cluster.launch('d', { voters: 3 });
  await cluster.launch('e', { joinAs: 'learner' });
  cluster.network.setLink('d', 'e', 'cut');
  cluster.network.setLink('e', 'd', 'cut');
  await cluster.run(lostMs + replacedMs);
  assert.equal(rosterOf(cluster), 'a b c d e');
});

test('a standby that the leader does not reach is passed over (slow)', async () => {
  // The leader lacks the option, so that a alone decides.
  await using cluster = await standbyCluster({ settings: {} }, { a: { voters: 3 } });
  await cluster.launch('de', { voters: 3 });
  for (const id of [0, 1, 2, 3]) await cluster.makeLeader('b', id);
  cluster.network.setLink('b', 'd', 'cut');
  await cluster.close('a');
  assert.deepEqual(votersOf(cluster, 'b'), ['bce']);
});

test('a standby with a stopped replica takes no vote (slow)', async () => {
  const broken = (): StateMachine => ({ apply: () => assert.fail('the disk of d is broken') });
  await using cluster = await standbyCluster({}, { d: { stateMachine: broken } });
  await cluster.launch('de');
  await cluster.write('a');
  await cluster.run(electionMs);
  await cluster.close('a');
  assert.deepEqual(votersOf(cluster, 'b'), ['bce']);
});

test('a read replica takes no vote, and is ready while a voter is absent (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.crash('a');
  await cluster.launch('d', { joinAs: 'learner' });
  await cluster.run(2 * replacedMs);
  await cluster.reach('abc/d', 'b');
});

test('the standby of the same zone is preferred, and takes the vote back from another zone (slow)', async () => {
  const zones = { a: 'x', b: 'y', c: 'z', d: 'y', e: 'x', f: 'z' };
  const own = Object.fromEntries(Object.entries(zones).map(([id, zone]) => [id, { zone }]));
  await using cluster = await standbyCluster({}, own);
  await cluster.launch('de');
  await cluster.close('a');
  await cluster.reach('bce/ad', 'b');
  await cluster.close('c');
  await cluster.reach('bde/ac', 'b');
  await cluster.launch('f');
  assert.match(votersOf(cluster, 'f').join(), /^[bd]ef$/);
});

test('a host gets no second vote (slow)', async () => {
  const hosts = { a: 'x', b: 'y', c: 'z', d: 'y', e: 'w' };
  const own = Object.fromEntries(Object.entries(hosts).map(([id, host]) => [id, { host }]));
  await using cluster = await standbyCluster({}, own);
  await cluster.launch('d');
  await cluster.crash('a');
  await cluster.run(2 * replacedMs);
  assert.match(`${membersOf(cluster, 'b')[0]}`, /^abc\//);
  await cluster.launch('e');
  for (const voters of votersOf(cluster, 'e')) assert.match(voters, /^(bce|cde)$/);
});

test('every partition keeps its replication factor, also while the balancer is paused (slow)', async () => {
  const settings = { voters: 5, replicationFactor: 3 };
  await using cluster = await standbyCluster({ firstMembers: 5, partitions: 8, settings });
  const counts = (): number[] =>
    cluster
      .node('f')
      .partitionIds()
      .map((id) => {
        const nodes = ['c', 'd', 'e', 'f', 'g'].map((nodeId) => cluster.seat(nodeId).node);
        const leader = nodes.find((node) => node?.isLeader(id));
        const voters = leader?.status().roster.filter(({ voterOf }) => voterOf.includes(id)) ?? [];
        return voters.some(({ nodeId }) => nodeId < 'c') ? 0 : voters.length;
      });
  await cluster.run(60 * electionMs);
  await cluster.drive(cluster.node('a').setBalance({ paused: true }));
  await cluster.launch('f');
  await cluster.close('a');
  await cluster.crash('b');
  await cluster.launch('g');
  assert.deepEqual(counts(), [5, 3, 3, 3, 3, 3, 3, 3, 3]);
});

test('the highest value counts, and one node does not shrink a cluster that lacks the option (slow)', async () => {
  await using mixed = await standbyCluster({}, { d: { voters: 5 }, e: { voters: 1 } });
  await mixed.launch('de');
  await mixed.reach('abcde/', 'a');
  await using plain = await standbyCluster({ settings: {} });
  await plain.launch('d', { voters: 1 });
  await plain.run(2 * replacedMs);
  await plain.reach('abc/d', 'a');
});

test('a node that joins without the option does not add to the number of voters (slow)', async () => {
  await using cluster = await standbyCluster(
    { settings: {} },
    { a: { voters: 3 }, b: { voters: 3 }, c: { voters: 3 } },
  );
  await cluster.launch('d');
  await cluster.run(replacedMs);
  assert.deepEqual(
    votersOf(cluster, 'a').map((voters) => voters.length),
    [3],
  );
});

test('the deployment that introduces the option replaces the machines that lack it (slow)', async () => {
  await using cluster = await standbyCluster({ settings: {} });
  await cluster.makeLeader('c', 0);
  for (const [old, fresh] of replacements) {
    await cluster.launch(fresh, { voters: 3 });
    await cluster.close(old);
  }
  await cluster.reach('def/abc', 'f');
});

test('without the option, explain recommends it when absent voters pile up', async () => {
  await using cluster = await standbyCluster({ settings: {} });
  await cluster.crash('a');
  await cluster.run(3 * electionMs);
  assert.doesNotMatch(`${(await findingAbout(cluster, 'a'))?.nextStep}`, /--voters/);
  await cluster.launch('d');
  assert.match(`${(await findingAbout(cluster, 'a'))?.nextStep}`, /1 of 4.*--voters 3/);
});

test('an absent member is critical only while it has a vote (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.crash('a');
  await cluster.run(3 * electionMs);
  const finding = await findingAbout(cluster, 'a');
  assert.equal(finding?.severity, 'critical');
  assert.match(finding.nextStep, /start a new node/);
  await cluster.launch('d');
  const { findings } = await cluster.drive(cluster.node('b').explain());
  assert.deepEqual(
    findings.filter(({ severity }) => severity !== 'info'),
    [],
  );
  assert.match(`${(await findingAbout(cluster, 'a'))?.nextStep}`, /removed after 30 s/);
});

test('a value that is no number of voters, or too low for the replication factor, is refused', async () => {
  await using cluster = nodeCluster();
  for (const voters of [0, -1, 2.5, 1_025, Number.NaN, '3', null, 2] as number[]) {
    const opening = cluster.begin('a', { voters, replicationFactor: 3 });
    await assert.rejects(opening, { code: 'INVALID_OPTION', details: { option: 'voters' } });
  }
});

test('a voter that an administrator removes is replaced by a standby (slow)', async () => {
  await using cluster = await standbyCluster();
  await cluster.launch('d');
  await cluster.drive(cluster.node('b').setMembers({ a: 'removed' }));
  await cluster.reach('bcd/', 'b');
});

test('an outage is no absence, whatever a node without the option has seen (slow)', async () => {
  const options = { voters: 3, removeAfterMs: 30 * electionMs };
  const own = { a: options, b: options, c: options, d: options };
  await using cluster = await standbyCluster({ partitions: 1, settings: {} }, own);
  await cluster.launch('d');
  await cluster.launch('e', { joinAs: 'learner' });
  const handler = cluster.seat('e').layers?.peers.topicHandlers.get('absences') ?? assert.fail();
  for (const nodeId of 'abcd') await cluster.crash(nodeId);
  await cluster.run(40 * electionMs);
  assert.deepEqual(handler.answer(undefined, 'a', undefined), []);
  await cluster.drive(Promise.all(['a', 'b'].map((nodeId) => cluster.begin(nodeId, options))));
  await cluster.start('d');
  await cluster.run(15 * electionMs);
  assert.equal(rosterOf(cluster), 'a b c d e');
  await cluster.until(() => rosterOf(cluster) === 'a b d e', 'c is removed in the end', 10_000);
});
