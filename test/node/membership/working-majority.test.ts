// A leader never trades a working majority for one that cannot work, and accepts every other
// change. Slow: a cluster for each case.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import type { KommanderNode } from '../../../src/index.ts';
import { membersOf, through } from '../../support/changing-cluster.ts';
import { journal } from '../../support/journal.ts';
import { electionMs, type NodeClusterOptions, nodeCluster } from '../../support/node-cluster.ts';

async function opened(options: NodeClusterOptions = {}) {
  /** What the machine of a node does before it applies or restores. */
  const troubles = new Map<string, () => Promise<void>>();
  const cluster = nodeCluster({
    settings: { trailingEntries: 0, proposalTimeoutMs: 10 * electionMs },
    ...options,
    machine(nodeId) {
      const { apply, snapshot, restore } = journal();
      const trouble = async (): Promise<void> => troubles.get(nodeId)?.();
      return {
        apply: (entries) => trouble().then(() => void apply(entries)),
        restore: (data) => trouble().then(() => restore(data)),
        snapshot,
      };
    },
  });
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  const write = () => cluster.drive(cluster.node('a').replicate(1, 'put', 'x'));
  return Object.assign(cluster, { troubles, write });
}

type Cluster = Awaited<ReturnType<typeof opened>>;
type Cure = () => unknown;

function hangMachine({ troubles }: Cluster, nodeId: string): Cure {
  const { promise, resolve } = Promise.withResolvers<void>();
  troubles.set(nodeId, () => promise);
  return resolve;
}

const sicknesses: Record<string, (cluster: Cluster, nodeId: string) => Cure> = {
  'a full disk'(cluster, nodeId) {
    cluster.seat(nodeId).disk.fill();
    return () => cluster.seat(nodeId).disk.makeRoom();
  },
  'a hung disk'(cluster, nodeId) {
    cluster.seat(nodeId).disk.hold();
    return () => cluster.seat(nodeId).disk.release();
  },
  'a frozen process'(cluster, nodeId) {
    cluster.seat(nodeId).clock?.pause();
    return () => cluster.seat(nodeId).clock?.resume();
  },
  'a hung machine': hangMachine,
  'a failed machine'(cluster, nodeId) {
    cluster.troubles.set(nodeId, () => Promise.reject(new Error('damaged')));
    return () => cluster.troubles.delete(nodeId) && cluster.restart(nodeId);
  },
};

const demotions = {
  setMembers: (node: KommanderNode, nodeId: string, timeoutMs: number): Promise<unknown> =>
    node.setMembers({ [nodeId]: 'learner' }, { partitions: [1], timeoutMs }),
  changeMembership: (node: KommanderNode, nodeId: string, timeoutMs: number): Promise<unknown> =>
    node.changeMembership(1, [{ kind: 'addLearner', nodeId }], { timeoutMs }),
};

for (const [sickness, sicken] of Object.entries(sicknesses)) {
  for (const [method, demote] of Object.entries(demotions)) {
    test(`${method} waits for a needed voter with ${sickness}, names it, and stops no write`, async () => {
      await using cluster = await opened();
      const cure = sicken(cluster, 'c');
      await cluster.write();
      for (const caller of 'ab') {
        const refusal = demote(cluster.node(caller), 'b', 3 * electionMs);
        await cluster.drive(cluster.node('a').replicate(1, 'put', 'x'), electionMs / 4);
        const { code, message } = await cluster.driveFailure(refusal);
        assert.match(`${code} ${message}`, /^MEMBERSHIP_.*\bc (?:must catch up|is not;)/);
      }
      const demotion = demote(cluster.node('b'), 'b', 60 * electionMs);
      await cluster.run(15 * electionMs);
      assert.equal(membersOf(cluster)[1], 'abc/');
      await cure();
      await cluster.drive(demotion);
      await cluster.write();
      assert.equal(membersOf(cluster)[1], 'ac/b');
    });

    test(`${method} takes the vote of a node with ${sickness}, while another change waits for it`, async () => {
      await using cluster = await opened();
      const cure = sicken(cluster, 'c');
      await cluster.write();
      const waiting = demotions.changeMembership(cluster.node('a'), 'b', 60 * electionMs);
      await cluster.run(electionMs);
      const demotion = demote(cluster.node('a'), 'c', electionMs / 4);
      assert.match((await cluster.driveFailure(waiting)).message, /another change came first/);
      await cluster.drive(demotion);
      assert.equal(membersOf(cluster)[1], 'ab/c');
      await cure();
    });
  }
}

test('a disk that has just hung in an idle cluster does not count', async () => {
  await using cluster = await opened();
  cluster.seat('c').disk.hold();
  await cluster.driveFailure(demotions.changeMembership(cluster.node('a'), 'b', electionMs));
  await cluster.write();
  cluster.seat('c').disk.release();
});

test('a dead voter can be removed although another does not apply', async () => {
  await using cluster = await opened();
  const cure = hangMachine(cluster, 'b');
  await cluster.crash('c');
  await cluster.write();
  await cluster.drive(demotions.setMembers(cluster.node('a'), 'c', 2 * electionMs));
  cure();
});

test('the members change although all apply slowly, and each at its own pace', async () => {
  await using cluster = await opened();
  for (const [nodeId, elections] of Object.entries({ a: 0.5, b: 1, c: 3 }))
    cluster.troubles.set(nodeId, () => sleep(cluster.time, elections * electionMs));
  await cluster.write();
  let isDone = false;
  const demotion = demotions.setMembers(cluster.node('a'), 'b', 30 * electionMs);
  void Promise.allSettled([demotion]).then(() => (isDone = true));
  for (let count = 0; count < 100; count++) if (!isDone) await cluster.write();
  await demotion;
  cluster.troubles.clear();
});

test('a new node gets a vote that the quorum needs only when it has restored the state', async () => {
  await using cluster = await opened({ nodes: 2, firstMembers: 1 });
  await cluster.write();
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  const cure = hangMachine(cluster, 'b');
  await cluster.open('b', through(cluster, 'a'));
  await cluster.run(30 * electionMs);
  assert.equal(membersOf(cluster)[1], 'a/b');
  cure();
  await cluster.until(() => membersOf(cluster)[1] === 'ab/', 'b votes', 5 * electionMs);
});

test('a readmitted node gets back a vote that the quorum needs only when it applies', async () => {
  await using cluster = await opened({ nodes: 4 });
  await cluster.write();
  await cluster.crash('d');
  await cluster.seat('d').disk.wipe();
  const cures = ['c', 'd'].map((nodeId) => hangMachine(cluster, nodeId));
  await cluster.write();
  await cluster.open('d');
  await cluster.run(electionMs);
  const readmission = cluster.node('a').readmit('d', { timeoutMs: 60 * electionMs });
  await cluster.run(15 * electionMs);
  assert.equal(membersOf(cluster)[1], 'abc/d');
  for (const cure of cures) cure();
  await cluster.drive(readmission);
  await cluster.until(() => membersOf(cluster)[1] === 'abcd/', 'd votes', 5 * electionMs);
});

test('a change whose probe reaches no quorum times out, and its probe is forgotten', async () => {
  await using cluster = await opened();
  const demote = (id: string) => demotions.changeMembership(cluster.node('a'), id, electionMs / 4);
  cluster.isolate(['a']);
  assert.equal((await cluster.driveFailure(demote('b'))).code, 'PROPOSAL_TIMEOUT');
  cluster.network.heal();
  await cluster.run(5 * electionMs);
  await cluster.drive(demote('c'));
  assert.equal(cluster.seat('a').layers?.replicas.partitions.get(1)?.membership.probes.size, 1);
});
