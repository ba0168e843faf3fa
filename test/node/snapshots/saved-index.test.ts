// What a program has saved, and what its node then delivers, are together every committed entry.
// Otherwise the node says so. The simulator's model `saved-state` checks that among faults.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordName } from '../../../src/backup/format.ts';
import {
  type CommittedEntry,
  type NodeOptions,
  openNode,
  restoreBackup,
} from '../../../src/index.ts';
import { missedPartitionsMax } from '../../../src/node/replica/snapshots/missed-entries.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { backedUp, restoreInto } from '../../support/backups.ts';
import { membersOf, through } from '../../support/changing-cluster.ts';
import { settingsFor } from '../../support/continuous-backups.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

/** A program whose state is the list of the indexes that it has been given. */
function program(saved: readonly number[] = []) {
  const state = [...saved];
  const take = ({ entry }: { entry: CommittedEntry }): void => void state.push(entry.index);
  const listeners = { entryRestored: take, entryReplicated: take };
  const savedIndex = (): number => self.saved.at(-1) ?? 0;
  const self = { state, saved, listeners, options: { listeners, savedIndex } };
  return self;
}

function logOnly(settings: Partial<NodeOptions> = {}, partitions = 1): NodeCluster {
  return nodeCluster({
    nodes: 2,
    firstMembers: 1,
    partitions,
    machine: undefined,
    settings: { trailingEntries: 0, ...settings },
  });
}

/** Ten commands, in one entry of a session. */
async function write(cluster: NodeCluster): Promise<void> {
  const batch = Array.from({ length: 10 }, () => ({ type: 'put', data: 'x' }));
  await cluster.drive(cluster.node('a').replicate(1, batch, { retry: true }));
}

async function checkpoint(cluster: NodeCluster): Promise<void> {
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(300);
}

/** Node a has 20 commands, has saved 15, and has made a checkpoint. */
async function compacted(cluster: NodeCluster) {
  const first = program();
  await cluster.open('a', first.options);
  await write(cluster);
  await write(cluster);
  first.saved = first.state.slice(0, 15);
  await checkpoint(cluster);
  return first;
}

/** Starts a node again. @returns the state of its program when the node is ready */
async function resume(
  cluster: NodeCluster,
  nodeId: string,
  saved: readonly number[],
  more: Partial<NodeOptions> = {},
) {
  const { options, state } = program(saved);
  const node = await cluster.restart(nodeId, {
    ...(nodeId !== 'a' && through(cluster, 'a')),
    ...options,
    ...more,
  });
  await cluster.drive(node.waitForReady());
  await cluster.drive(node.read(1));
  return state;
}

async function findings(cluster: NodeCluster, cause: string) {
  const diagnosis = await cluster.drive(cluster.node('a').explain());
  return diagnosis.findings.filter((each) => each.cause === cause);
}

test('a checkpoint compacts up to the saved entry, and a restart delivers exactly the rest', async () => {
  await using cluster = logOnly();
  const { saved, state } = await compacted(cluster);
  assert.equal(cluster.node('a').status().partitions[1]?.compactedIndex, saved.at(-1));
  for (const count of [15, 17, 20])
    assert.deepEqual(await resume(cluster, 'a', state.slice(0, count)), state);
});

test('a state that the log does not continue stops the replica, and the advice helps', async () => {
  await using cluster = logOnly();
  const { saved, state } = await compacted(cluster);
  const refusal = {
    code: 'ENTRIES_COMPACTED',
    message: new RegExp(`saved at entry ${saved.at(-1)} or later`),
  };
  await assert.rejects(resume(cluster, 'a', saved.slice(0, -1)), refusal);
  await assert.rejects(cluster.node('a').read(1, { consistency: 'local' }), refusal);
  assert.match((await findings(cluster, 'replica-stopped'))[0]?.nextStep ?? '', /saved state/);
  assert.deepEqual(await resume(cluster, 'a', saved), state);
});

test('a program that introduces the option gets the entries below an earlier checkpoint', async () => {
  await using cluster = logOnly({ trailingEntries: 100 });
  const { listeners, state } = program();
  await cluster.open('a', { listeners });
  await write(cluster);
  await checkpoint(cluster);
  for (const count of [0, 4, 10])
    assert.deepEqual(await resume(cluster, 'a', state.slice(0, count)), state);
});

test('a start without the option drops nothing until the program makes a checkpoint', async () => {
  await using cluster = logOnly();
  const { saved, state } = await compacted(cluster);
  await cluster.restart('a');
  await cluster.run(1_000);
  assert.equal(cluster.node('a').status().partitions[1]?.log.checkpointIndex, saved.at(-1));
  assert.deepEqual(await resume(cluster, 'a', saved), state);
  await cluster.restart('a');
  await checkpoint(cluster);
  await assert.rejects(resume(cluster, 'a', saved), { code: 'ENTRIES_COMPACTED' });
});

for (const settings of [{}, { voters: 2 }]) {
  test(`a new node gets no vote until its program has the state, with ${JSON.stringify(settings)} (slow)`, async () => {
    await using cluster = logOnly(settings);
    const first = await compacted(cluster);
    const copy = first.saved;
    await assert.rejects(resume(cluster, 'b', []), { code: 'ENTRIES_COMPACTED' });
    // The state that the error has asked for stays good enough, however long the copy takes.
    await write(cluster);
    first.saved = [...first.state];
    await checkpoint(cluster);
    await cluster.run(2_000);
    for (const members of membersOf(cluster, 'a')) assert.match(members, /^a(\/|$)/);
    assert.deepEqual(await resume(cluster, 'b', copy), first.state);
    await cluster.until(
      () => membersOf(cluster, 'a').every((each) => each.startsWith('ab')),
      'b votes',
    );
  });
}

test('a learner that has lost its state is not promoted, although its log is complete (slow)', async () => {
  await using cluster = logOnly();
  const { saved } = await compacted(cluster);
  await resume(cluster, 'b', saved, { joinAs: 'learner' });
  await cluster.run(2_000);
  await assert.rejects(resume(cluster, 'b', []), { code: 'ENTRIES_COMPACTED' });
  await cluster.driveFailure(cluster.node('a').setMembers({ b: 'voter' }, { timeoutMs: 2_000 }));
  assert.deepEqual(membersOf(cluster, 'a'), ['a/b', 'a/b']);
});

const foreign = { code: 'APPLY_FAILED', message: /belongs to another partition or cluster/ };

test('a leader refuses a state of another log before waiting writes carry the log past it', async () => {
  await using cluster = nodeCluster({ machine: undefined });
  for (const nodeId of 'bc') await cluster.open(nodeId, { electionPriority: 0 });
  const node = await cluster.open('a', program([5]).options);
  const writes = Array.from({ length: 20 }, () =>
    assert.rejects(node.replicate(1, 'put', 'x'), foreign),
  );
  await cluster.drive(Promise.all(writes));
});

test('a follower refuses a state of another log', async () => {
  await using cluster = logOnly();
  await resume(cluster, 'a', []);
  await assert.rejects(resume(cluster, 'b', [500], { joinAs: 'learner' }), foreign);
});

test('a restored log continues a state from before its backup, and refuses a later one (slow)', async (t) => {
  await using cluster = logOnly();
  const { saved, state } = await compacted(cluster);
  const { directory } = await backedUp(t, cluster, 'a');
  await write(cluster);
  await using restored = nodeCluster({ nodes: 1, machine: undefined });
  await restoreInto(restored, 'a', directory);
  await assert.rejects(resume(restored, 'a', state), foreign);
  await assert.rejects(resume(restored, 'a', []), { code: 'ENTRIES_COMPACTED' });
  assert.deepEqual(await resume(restored, 'a', saved), state.slice(0, 20));
});

test('a partition that is created later is asked for its index too, which may take time (slow)', async () => {
  await using cluster = logOnly();
  const { listeners } = program();
  let saved = 0;
  const node = await cluster.open('a', { listeners, savedIndex: (id) => (id === 2 ? saved : 0) });
  const second = program();
  const slow = () =>
    new Promise<number>((resolve) => cluster.time.setTimer(2_000, () => resolve(saved)));
  await cluster.open('b', {
    ...through(cluster, 'a'),
    joinAs: 'none',
    listeners: second.listeners,
    savedIndex: (id) => (id === 2 ? slow() : 0),
  });
  await cluster.drive(node.createPartition());
  saved = (await cluster.drive(node.replicate(2, 'put', 'x'))).index;
  const { index } = await cluster.drive(node.replicate(2, 'put', 'y'));
  await cluster.drive(node.checkpoint(2));
  await cluster.drive(node.setMembers({ b: 'voter' }, { partitions: [2] }));
  assert.deepEqual(second.state, [index]);
});

test('a program that never saves keeps its log, and a finding says why', async () => {
  await using cluster = logOnly({ checkpointEntries: 2 });
  await cluster.open('a', program().options);
  await write(cluster);
  await cluster.run(300);
  assert.match((await findings(cluster, 'log-long'))[0]?.nextStep ?? '', /save its state/);
  assert.equal((await resume(cluster, 'a', [])).length, 10);
});

test('a failure of savedIndex at a checkpoint only keeps the log', async () => {
  await using cluster = logOnly();
  const first = await compacted(cluster);
  const { saved } = first;
  first.saved = [Number.NaN];
  await checkpoint(cluster);
  await write(cluster);
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'checkpoint-failed'));
  assert.deepEqual(await resume(cluster, 'a', saved), first.state);
});

test('a replication factor is refused, because the state would not move with a replica', async () => {
  await using cluster = logOnly();
  const [factor, refusal] = [{ replicationFactor: 1 }, /would not move/];
  await assert.rejects(cluster.open('a', { ...program().options, ...factor }), refusal);
  const node = await cluster.open('a', program().options);
  await assert.rejects(node.setBalance(factor), refusal);
  await assert.rejects(node.setPlacement(1, factor), refusal);
  await assert.rejects(node.createPartition(factor), refusal);
  await cluster.drive(node.setBalance({ replicationFactor: 0 }));
});

test('mistakes with the option are refused at the start', async () => {
  await using cluster = logOnly();
  const {
    options,
    listeners: { entryRestored, entryReplicated },
  } = program();
  for (const [mistake, message] of [
    [{ listeners: { entryRestored } }, /needs both/],
    [{ listeners: { entryReplicated } }, /needs both/],
    [{ stateMachine: () => ({ apply() {} }) }, /appliedIndex/],
    [{ savedIndex: () => undefined }, /returned undefined/],
    [{ savedIndex: () => '7' }, /returned 7 \(string\)/],
    [{ savedIndex: () => -1 }, /returned -1/],
    [{ savedIndex: () => Promise.reject(new Error('ENOENT')) }, /partition 1: ENOENT/],
  ] as const)
    await assert.rejects(cluster.open('a', { ...options, ...(mistake as object) }), message);
});

test('without the option, missed entries are a finding until the program tells that it has them (slow)', async () => {
  await using cluster = logOnly();
  const { state } = await compacted(cluster);
  const missing = async (options: Partial<NodeOptions>) => {
    const node = await cluster.restart('b', {
      ...through(cluster, 'a'),
      joinAs: 'learner',
      ...options,
    });
    await cluster.drive(node.waitForReady());
    await write(cluster);
    return (await findings(cluster, 'entries-missed')).map(({ nodeId }) => nodeId);
  };
  const { listeners } = program();
  assert.deepEqual(await missing({}), []);
  assert.deepEqual(await missing({ listeners }), ['b']);
  assert.deepEqual(await missing({ listeners }), ['b']);
  const incomplete = state.slice(15, 30);
  assert.deepEqual(await missing(program(incomplete).options), ['b']);
  await cluster.close('b');
  await write(cluster);
  assert.deepEqual(await missing(program([...state]).options), []);
  assert.deepEqual(await missing({ listeners }), []);
});

test('a node records missed entries for a limited number of partitions (slow)', async () => {
  await using cluster = logOnly({}, missedPartitionsMax + 1);
  const node = await cluster.open('a');
  const ids = node.partitionIds().slice(1);
  for (let count = 0; count < 2; count++)
    await cluster.drive(Promise.all(ids.map((id) => node.checkpoint(id))));
  const joined = await cluster.open('b', {
    ...through(cluster, 'a'),
    listeners: program().listeners,
  });
  await cluster.drive(joined.waitForReady());
  assert.equal((await findings(cluster, 'entries-missed')).length, 1);
  await cluster.close('b');
  const { meta } = await cluster.drive(cluster.seat('b').disk.attach(cluster.time).open());
  assert.equal(
    [...meta.keys()].filter((key) => key.startsWith('missed-')).length,
    missedPartitionsMax,
  );
});

test('a node in a worker thread asks the program too (slow)', async (t) => {
  const settings = {
    data: temporaryDirectory(t),
    worker: true,
    trailingEntries: 2,
    proposalTimeoutMs: 120_000,
    logger() {},
  };
  const first = program();
  {
    await using node = await openNode({ ...settings, ...first.options });
    for (let count = 0; count < 9; count++) await node.replicate(1, 'put', 'x');
    first.saved = first.state.slice(0, 5);
    await node.checkpoint(1);
    await node.replicate(1, 'put', 'x');
  }
  {
    await using node = await openNode({ ...settings, ...program().options });
    await assert.rejects(node.waitForReady(), { code: 'ENTRIES_COMPACTED' });
  }
  const second = program(first.state.slice(0, 4));
  await using node = await openNode({ ...settings, ...second.options });
  await node.waitForReady();
  assert.deepEqual(second.state, first.state);
});

/** Options whose listener throws at the entries of the type `bad`. */
function throwing({ options, listeners }: ReturnType<typeof program>): Partial<NodeOptions> {
  const take = ({ entry }: { entry: CommittedEntry }): void => {
    if (entry.type === 'bad') throw new Error('the database is locked');
    listeners.entryRestored({ entry });
  };
  return { ...options, listeners: { entryRestored: take, entryReplicated: take } };
}

const evidenceOf = async (cluster: NodeCluster): Promise<string> =>
  (await findings(cluster, 'entries-missed')).flatMap(({ evidence }) => evidence).join();

test('the first entry at which a listener throws is reported until a state gets it (slow)', async () => {
  await using cluster = logOnly();
  const first = program();
  const node = await cluster.open('a', throwing(first));
  // Nothing becomes durable once the program has an index that hides the gap.
  node.on('entryReplicated', () => first.state.length > 1 && cluster.seat('a').disk.hold());
  const batch = ['put', 'bad', 'put', 'bad', 'put'].map((type) => ({ type, data: 'x' }));
  const { index } = await cluster.drive(node.replicate(1, batch));
  assert.deepEqual(first.state, [index - 4, index - 2, index]);
  await resume(cluster, 'a', first.state);
  assert.equal(await evidenceOf(cluster), `the first is entry ${index - 3} of partition 1`);
  const whole = await resume(cluster, 'a', first.state.slice(0, 1));
  assert.equal((await resume(cluster, 'a', whole)).length, 5);
  assert.equal(await evidenceOf(cluster), '');
});

test('the state of another node ends the finding about a listener (slow)', async () => {
  await using cluster = logOnly();
  const [first, second] = [program(), program()];
  await cluster.open('a', first.options);
  await resume(cluster, 'b', [], { ...throwing(second), joinAs: 'learner' });
  await cluster.drive(cluster.node('b').replicate(1, 'bad', 'x'));
  assert.notEqual(await evidenceOf(cluster), '');
  await cluster.close('b');
  await write(cluster);
  await resume(cluster, 'b', first.state, { joinAs: 'learner' });
  assert.equal(await evidenceOf(cluster), '');
});

test('the finding about a listener advises only what can mend the state (slow)', async () => {
  for (const [isShared, isCompacted] of [
    [false, false],
    [true, false],
    [false, true],
    [true, true],
  ]) {
    await using cluster = logOnly();
    const [first, second] = [program(), program()];
    await cluster.open('a', throwing(first));
    await resume(cluster, 'b', [], { ...(isShared ? throwing(second) : {}), joinAs: 'learner' });
    await cluster.drive(cluster.node('a').replicate(1, 'bad', 'x'));
    await write(cluster);
    if (isCompacted) first.saved = [...first.state];
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(1_000);
    const all = await findings(cluster, 'entries-missed');
    const { nextStep } = all.find(({ nodeId }) => nodeId === 'a') ?? assert.fail();
    assert.deepEqual(
      [/from before that entry/, /a state of node b /, /yourself/].map((it) => it.test(nextStep)),
      [!isCompacted, !isShared, isShared && isCompacted],
      nextStep,
    );
  }
});

test('a node that could not report a gap is not named as the source of a state (slow)', async () => {
  const peers = {
    'is down': program().options,
    'has no state': {},
    'does not record a failed listener': { listeners: { ...throwing(program()).listeners } },
  };
  for (const [what, options] of Object.entries(peers)) {
    await using cluster = logOnly();
    await cluster.open('a', throwing(program()));
    const peer = await cluster.open('b', {
      ...through(cluster, 'a'),
      ...options,
      joinAs: 'learner',
    });
    await cluster.drive(peer.waitForReady());
    await cluster.drive(cluster.node('a').replicate(1, 'bad', 'x'));
    await cluster.run(300);
    if (what === 'is down') await cluster.drive(peer.close());
    const [{ nextStep } = assert.fail()] = await findings(cluster, 'entries-missed');
    assert.match(nextStep, /a state from before that entry\.$/, `${what}: ${nextStep}`);
  }
});

test('a listener that throws beside a worker thread is reported too (slow)', async (t) => {
  const settings = { data: temporaryDirectory(t), worker: true, proposalTimeoutMs: 120_000 };
  await using node = await openNode({ ...settings, logger() {}, ...throwing(program()) });
  await node.replicate(1, 'bad', 'x');
  assert.ok((await node.explain()).findings.some(({ cause }) => cause === 'entries-missed'));
});

test('entries of partition 0 are reported until the program names a later checkpoint (slow)', async () => {
  await using cluster = logOnly();
  const node = await cluster.open('a', program().options);
  await write(cluster);
  assert.equal(await evidenceOf(cluster), '');
  const { index } = await cluster.drive(node.replicate(0, 'put', 'x'));
  const { index: checkpointIndex } = await cluster.drive(node.checkpoint(0));
  await cluster.run(300);
  for (const answer of [Number.NaN, index, checkpointIndex]) {
    assert.equal(await evidenceOf(cluster), `the first is entry ${index} of partition 0`);
    await resume(cluster, 'a', [], { savedIndex: (id) => (id === 0 ? answer : 0) });
  }
  assert.equal(await evidenceOf(cluster), '');
});

test('a restore has all entries that the backup keeps, and tells where they begin (slow)', async () => {
  const store = memoryStore();
  await using cluster = logOnly(settingsFor(store, { keep: 20_000 }));
  const first = program();
  await cluster.open('a', first.options);
  first.saved = first.state;
  for (let count = 0; count < 12; count++) {
    await write(cluster);
    await cluster.run(1_000);
    await checkpoint(cluster);
  }
  /** @returns how many commands the state needed */
  const restoreWithout = async (lostName: string): Promise<number> => {
    await using fresh = nodeCluster({ nodes: 1, machine: undefined });
    const from = memoryStore(undefined, new Map(store.objects));
    from.objects.delete(lostName);
    const { disk, endpoint } = fresh.seat('a');
    const member = { wal: disk.attach(systemClock), nodeId: 'a', members: { a: endpoint } };
    const neededIndex = (await restoreBackup({ from, ...member })).neededIndexes?.[0]?.index ?? 0;
    const count = neededIndex && first.state.findIndex((index) => index >= neededIndex) + 1;
    assert.deepEqual(await resume(fresh, 'a', first.state.slice(0, count)), first.state);
    return count;
  };
  assert.equal(await restoreWithout(''), 0);
  const count = await restoreWithout(recordName(4));
  assert.ok(count > 0 && count < 60, `${count}`);
});

for (const kind of ['single', 'continuous'])
  test(`without the option, a node from a ${kind} backup begins after the program's last checkpoint (slow)`, async (t) => {
    const from = memoryStore();
    await using cluster = logOnly({ ...settingsFor(from), trailingEntries: 1_000 });
    const first = program();
    await cluster.open('a', { listeners: first.listeners, checkpointEntries: 25 });
    for (let count = 0; count < 6; count++) {
      await write(cluster);
      await (count < 2 ? checkpoint(cluster) : cluster.run(1_000));
    }
    await cluster.run(2_000);
    const { directory } = await backedUp(t, cluster, 'a');
    for (const hasOption of [false, true]) {
      await using fresh = nodeCluster({ nodes: 1, machine: undefined });
      const { disk, endpoint } = fresh.seat('a');
      const member = { wal: disk.attach(systemClock), nodeId: 'a', members: { a: endpoint } };
      await restoreBackup({ ...(kind === 'single' ? { directory } : { from }), ...member });
      for (const isOptionKept of [hasOption, false]) {
        const { options, listeners, state } = program();
        const node = await fresh.restart('a', isOptionKept ? options : { listeners });
        await fresh.drive(node.read(1));
        assert.deepEqual(state, first.state.slice(hasOption ? 0 : 20));
        const feed = node.entries(1)[Symbol.asyncIterator]();
        assert.partialDeepStrictEqual((await fresh.drive(feed.next())).value, {
          index: first.state[0],
        });
      }
    }
  });
