// The rule that opens a machine's own store, for every store, log and set of nodes. Each case ends
// with the right state, or with a refusal that says what to do and leaves the store as it was.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { backedUp, restoreInto } from '../../support/backups.ts';
import { electionMs, text } from '../../support/node-cluster.ts';
import { emptyStore, keyMachine, storeCluster } from '../../support/own-stores.ts';

/** `ahead` is a later copy of a running peer's store, or else has an entry that was lost. */
const stores = ['empty', 'behind', 'level', 'ahead', 'foreign'] as const;
type Store = (typeof stores)[number];
type Log = 'whole' | 'compacted' | 'empty' | 'restored';
type Nodes = 'a lone voter' | 'one follower' | 'all nodes';

/** The stores that are refused. All others end with the right state. */
const refused: Record<Log, Record<'withPeers' | 'withoutPeers', readonly Store[]>> = {
  whole: { withPeers: ['foreign'], withoutPeers: ['ahead', 'foreign'] },
  compacted: { withPeers: ['foreign'], withoutPeers: ['empty', 'behind', 'ahead', 'foreign'] },
  empty: { withPeers: ['foreign'], withoutPeers: ['behind', 'level', 'ahead', 'foreign'] },
  restored: { withPeers: ['ahead', 'foreign'], withoutPeers: ['ahead', 'foreign'] },
};

for (const log of Object.keys(refused) as Log[])
  for (const nodes of ['a lone voter', 'one follower', 'all nodes'] as const)
    for (const store of stores) {
      const peers = nodes === 'one follower' ? 'withPeers' : 'withoutPeers';
      const isRefused = refused[log][peers].includes(store);
      const end = isRefused ? 'is refused' : 'gets the right state';
      test(`on ${nodes} whose log is ${log}, a store that is ${store} ${end} (slow)`, async (t) => {
        const stage = await prepare(t, { store, log, nodes });
        await using _ = stage.cluster;
        await (isRefused ? expectRefusal(stage) : expectState(stage));
      });
    }

type Stage = Awaited<ReturnType<typeof prepare>>;

/** Leaves the nodes of the case stopped, with their stores and logs in place. */
async function prepare(
  t: TestContext,
  { store, log, nodes }: { store: Store; log: Log; nodes: Nodes },
) {
  const settings = { trailingEntries: log === 'compacted' ? 0 : 1_000 };
  const count = nodes === 'a lone voter' ? 1 : 3;
  const cluster = storeCluster({ nodes: count, settings }, (each) => keyMachine(each));
  const ids = nodes === 'one follower' ? ['c'] : cluster.nodeIds;
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.write('first', 3);
  const behind = { ...cluster.store('a') };
  await cluster.write('second', 3);
  await cluster.checkpoint();
  await cluster.write('third', 1);
  const level = { ...cluster.store('a') };
  const backup = log === 'restored' ? await backedUp(t, cluster, 'a') : undefined;
  for (const id of backup ? cluster.nodeIds : ids) await cluster.crash(id);
  const hasPeers = nodes === 'one follower' && backup === undefined;
  if (hasPeers) await cluster.write('fourth', 2);
  const lost = { index: level.index + 1, keys: [...level.keys, 'lost'] };
  const ahead = hasPeers ? { ...cluster.store('a') } : lost;
  const foreign = { index: level.index + 20, keys: ['foreign'] };
  const given = { empty: emptyStore(), behind, level, ahead, foreign }[store];
  for (const id of cluster.nodeIds) {
    if (backup || (log === 'empty' && ids.includes(id))) await cluster.seat(id).disk.wipe();
    if (backup) await restoreInto(cluster, id, backup.directory);
    if (ids.includes(id)) Object.assign(cluster.store(id), given);
  }
  const keys = hasPeers ? ahead.keys : log === 'empty' ? [] : level.keys;
  return { cluster, ids, given, keys, log, needsReadmission: hasPeers && log === 'empty' };
}

async function openStopped(stage: Stage) {
  const { cluster } = stage;
  const stopped = cluster.nodeIds.filter((id) => cluster.seat(id).node === undefined);
  const outcomes = await cluster.drive(Promise.allSettled(stopped.map((id) => cluster.begin(id))));
  if (stage.needsReadmission) {
    await cluster.run(electionMs);
    await cluster.drive(cluster.node('a').readmit('c'));
    await cluster.run(3 * electionMs);
  }
  stage.needsReadmission = false;
  return outcomes;
}

function reasonsOf(outcomes: readonly PromiseSettledResult<unknown>[]): string[] {
  return outcomes.flatMap((each) => (each.status === 'rejected' ? String(each.reason) : []));
}

async function expectState(stage: Stage): Promise<void> {
  const { cluster, keys } = stage;
  assert.deepEqual(reasonsOf(await openStopped(stage)), []);
  await cluster.leader();
  const expected = [...keys, ...(await cluster.write('new', 2))];
  for (const id of cluster.nodeIds) {
    const { answer } = await cluster.drive(cluster.node(id).route('key').query(text('')));
    assert.equal(utf8Text(answer), expected.join());
    await cluster.drive(cluster.node(id).read(1));
    assert.deepEqual(cluster.store(id).keys, expected, id);
  }
}

/** A supervisor restarts the nodes, and the others write past the store's index meanwhile. */
async function expectRefusal(stage: Stage): Promise<void> {
  const { cluster, ids, given } = stage;
  const hasPeers = ids.length < cluster.nodeIds.length;
  const limits = { timeoutMs: 8 * electionMs };
  for (const start of ['first', 'second']) {
    const errors = reasonsOf(await openStopped(stage));
    const calls = ids
      .flatMap((id) => cluster.seat(id).node ?? [])
      .flatMap((node) => [
        node.read(1, limits),
        ...(hasPeers ? [] : [node.replicate(1, 'add', 'swallowed', limits)]),
      ]);
    const failures = reasonsOf(await cluster.drive(Promise.allSettled(calls)));
    assert.equal(failures.length, calls.length, `no call succeeds after the ${start} start`);
    assert.match([...errors, ...failures].join(), /an empty store|restore a backup/);
    // A restored cluster forms only with all of its nodes.
    if (hasPeers && start === 'first' && stage.log !== 'restored') await cluster.write('later', 25);
    await cluster.run(10);
    for (const id of ids) {
      assert.deepEqual(cluster.store(id), given);
      await cluster.crash(id);
    }
  }
  if (!hasPeers) return;
  Object.assign(cluster.store('c'), emptyStore());
  await expectState({ ...stage, keys: cluster.store('a').keys });
}
