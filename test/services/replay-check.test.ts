// A replay under other code is refused if it would change an outcome, and a small state is stored
// so soon that an edit seldom meets a replay.

import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { developmentId } from '../../src/base/node-limits.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import {
  type CommandContext,
  defineMachine,
  isKommanderError,
  type NodeOptions,
  openNode,
} from '../../src/index.ts';
import { replayCheckLimits } from '../../src/node/replica/divergence/replay-check.ts';
import { idleLimits } from '../../src/node/replica/snapshots/idle.ts';
import { OutcomeFiles } from '../../src/node/shared/outcome-files.ts';
import { CommitPace } from '../../src/sqlite/commit-pace.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { lacks } from '../support/needs.ts';
import { electionMs, nodeCluster } from '../support/node-cluster.ts';
import { named, skip } from '../support/skipping.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

/** The fee is taken only of deposits above 100. No command has a result. */
function walletWith(fee: number) {
  return defineMachine({
    initial: () => ({ cents: 0 }),
    commands: {
      deposit(state, cents: number): void {
        state.cents += cents > 100 ? cents - fee : cents;
      },
      later: (_state, cents: number, { setTimer }: CommandContext): void =>
        setTimer('t', { afterMs: 1 }, 'deposit', cents),
      refuse: (_state, _input: undefined, { refuse }) => refuse('NO'),
    },
    queries: { balance: (state) => state.cents },
  });
}
const [former, edited] = [walletWith(0), walletWith(50)];

async function started(t: TestContext, nodes = 1, settings: Partial<NodeOptions> = {}) {
  const directory = temporaryDirectory(t);
  const cluster = nodeCluster({ nodes, settings });
  t.after(() => cluster[Symbol.asyncDispose]());
  let service = former;
  const optionsOf = (id: string) => ({
    stateMachine: service,
    evidenceDirectory: join(directory, id),
  });
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => cluster.begin(id, optionsOf(id)))));
  const wallet = () => cluster.node('a').service(service);
  return {
    cluster,
    wallet,
    folder: join(directory, 'a', 'outcomes-1'),
    deposit: async (...amounts: number[]) => {
      for (const cents of amounts) await cluster.drive(wallet().deposit(cents));
    },
    /** Kills "a", and gives the balance after its start. */
    restart: async (code: typeof former, more?: Partial<NodeOptions>) => {
      service = code;
      await cluster.restart('a', { ...optionsOf('a'), ...more });
      return await cluster.drive(wallet().balance());
    },
  };
}

const refusalOf = (start: Promise<unknown>) =>
  start.then(
    () => assert.fail('the start has passed'),
    (error: unknown) =>
      isKommanderError(error, 'APPLY_FAILED') ? error : assert.fail(String(error)),
  );
const withoutIdleSnapshots = (t: TestContext) => t.mock.property(idleLimits, 'stateBytesMax', -1);

test('a start that would change a command is refused, names it, and changes nothing', async (t) => {
  const { cluster, deposit, restart } = await started(t);
  await deposit(1, 2, 1_000, 2_000);
  const { lastIndex = 0 } = cluster.node('a').status().partitions[1] ?? {};
  for (let attempt = 0; attempt < 2; attempt++) {
    const { code, message, details } = await refusalOf(restart(edited));
    assert.equal(cluster.seat('a').node, undefined);
    assert.deepEqual(
      [code, details.index, details.entry],
      ['APPLY_FAILED', lastIndex - 1, undefined],
    );
    assert.match(message, /^the command "deposit" of .* Start the former code once, and close/);
  }
  assert.equal(await restart(former), 3_003);
  await cluster.close('a');
  assert.equal(await restart(edited), 3_003);
});

for (const isTimer of [false, true])
  test(`the refusal names why a ${isTimer ? 'timer' : 'command'} now fails, and what accepting it loses`, async (t) => {
    withoutIdleSnapshots(t);
    const { cluster, wallet, restart } = await started(t);
    await cluster.drive(isTimer ? wallet().later(1_000) : wallet().deposit(1_000));
    await cluster.run(electionMs);
    const { message } = await refusalOf(restart(walletWith(Number.NaN)));
    assert.match(message, /now ends with: .*would store NaN.*loses an acknowledged write/);
  });

test('an edit that changes no outcome passes', async (t) => {
  const { deposit, restart } = await started(t);
  await deposit(1, 2);
  assert.equal(await restart(edited), 3);
});

test('the refusal names a stateCodec that loses a value as a cause, and a way on', async (t) => {
  const { cluster, deposit, restart } = await started(t);
  const lossy = defineMachine({
    initial: (): { cents: number; note?: undefined } => ({ cents: 0 }),
    stateCodec: {
      encode: (state) => Buffer.from(JSON.stringify(state)),
      decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()) as { cents: number },
    },
    commands: {
      deposit(state, cents: number) {
        if (state.cents === 0) state.note = undefined;
        state.cents += cents;
        return state;
      },
    },
    queries: { balance: (state) => state.cents },
  });
  await restart(lossy as never);
  await deposit(1);
  await cluster.run(idleLimits.quietMs + 200);
  await deposit(2);
  const { message, details } = await refusalOf(restart(lossy as never));
  assert.match(
    message,
    /initial depends on the clock, or a stateCodec has not restored the state exactly/,
  );
  const { acceptOutcomesUntil } = details as { acceptOutcomesUntil: string };
  assert.equal(await restart(lossy as never, { acceptOutcomesUntil }), 3);
});

test('the command of a timer is named too', async (t) => {
  const { cluster, wallet, restart } = await started(t);
  await cluster.drive(wallet().later(1_000));
  await cluster.run(50);
  assert.match(
    (await refusalOf(restart(edited))).message,
    /^the command "deposit" of the timer "t"/,
  );
});

test('accepted outcomes replace the former ones, and later commands stay protected', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, deposit, restart } = await started(t);
  await deposit(1_000);
  const { acceptOutcomesUntil = '' } = (await refusalOf(restart(edited))).details;
  assert.equal(await restart(edited, { acceptOutcomesUntil }), 950);
  assert.equal(await restart(edited), 950);
  await cluster.run(2_000);
  await deposit(1_000);
  await refusalOf(restart(former, { acceptOutcomesUntil }));
  assert.equal(await restart(edited, { acceptOutcomesUntil }), 1_900);
  await assert.rejects(
    restart(edited, { acceptOutcomesUntil: '2030-01-31 12:00' }),
    /with its zone/,
  );
});

test('a refused start notes no outcome of its own', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, wallet, deposit, restart } = await started(t);
  const limit = t.mock.property(replayCheckLimits, 'pendingCountMax', 0);
  const padding = 'x'.repeat(100_000);
  // So many bytes are replayed in several batches.
  for (let count = 0; count < 30; count++) {
    await deposit(1_000);
    await cluster.driveFailure(wallet().refuse(padding as never));
  }
  limit.mock.restore();
  await deposit(1_000);
  await refusalOf(restart(edited));
  assert.equal(await restart(former), 31_000);
});

test('in a cluster, a replica stops at a changed command, also after its start', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, deposit, restart } = await started(t, 3);
  await cluster.makeLeader('a');
  await deposit(1_000);
  await restart(edited).catch(() => {});
  await cluster.run(5 * electionMs);
  const stops = cluster.seat('a').observed.filter(({ name }) => name === 'replica-stopped');
  assert.match(String(stops[0]?.fields.error), /the command "deposit" .* another outcome/);
  assert.equal(await restart(former), 1_000);
});

test('a replica that is in doubt is corrected by a replay (slow)', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, restart } = await started(t, 3, { rebuildReplicas: false });
  const [right, wrong] = [0, 50].map((fee) =>
    defineMachine({
      initial: () => ({ cents: 0 }),
      commands: { deposit: (state, cents: number) => (state.cents += cents - fee) },
      queries: { balance: (state) => state.cents },
    }),
  ) as unknown as [typeof former, typeof former];
  for (const nodeId of 'bc') await cluster.restart(nodeId, { stateMachine: right });
  await restart(wrong);
  await cluster.makeLeader('b');
  await cluster.drive(cluster.node('b').service(right).deposit(1_000));
  await cluster.run(10 * electionMs);
  assert.equal(await restart(right), 1_000);
});

test('the commands after a skipped entry may have other outcomes', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, deposit, restart } = await started(t);
  await deposit(1_000, 1);
  const overflow = (): number => overflow() + 1;
  const broken = walletWith({ valueOf: overflow } as never);
  await restart(broken).catch(() => {});
  await skip(cluster, 'a', await named(cluster, 'a'));
  assert.equal(await restart(broken), 1);
});

test('with peers, the files commit no entry', async (t) => {
  const { cluster, wallet, folder, deposit, restart } = await started(t, 3);
  await cluster.makeLeader('a');
  await deposit(1);
  for (const nodeId of 'bc') await cluster.crash(nodeId);
  wallet()
    .deposit(2)
    .catch(() => {});
  await cluster.run(electionMs);
  writeFileSync(join(folder, '1-0'), Buffer.alloc(8_000));
  await restart(former).catch(() => {});
  const { commitIndex = 0, lastIndex = 0 } = cluster.node('a').status().partitions[1] ?? {};
  assert.ok(commitIndex < lastIndex);
});

test('the files of another log, or with other bytes, refuse no start', async (t) => {
  const [one, other] = [await started(t), await started(t)];
  await one.deposit(7);
  await other.cluster.run(500);
  await other.deposit(1_000);
  cpSync(one.folder, other.folder, { recursive: true });
  assert.equal(await other.restart(former), 1_000);
  writeFileSync(join(other.folder, '1-0'), 'x'.repeat(1_001));
  writeFileSync(join(other.folder, 'notes.txt'), '');
  assert.equal(await other.restart(former), 1_000);
});

test('outcomes that have used up their time are written at a later tick', async (t) => {
  withoutIdleSnapshots(t);
  const { cluster, deposit, restart } = await started(t);
  await deposit(1);
  const { replayCheck } = cluster.seat('a').layers?.replicas ?? assert.fail();
  replayCheck.notBeforeMs = (cluster.seat('a').clock?.monotonicMs() ?? 0) + 500;
  await deposit(1_000);
  assert.equal(replayCheck.pendingCount, 1);
  await cluster.run(600);
  assert.equal(replayCheck.pendingCount, 0);
  await refusalOf(restart(edited));
});

test('outcomes wait while the disk stalls, up to a limit', async (t) => {
  t.mock.property(replayCheckLimits, 'pendingCountMax', 2);
  const { cluster, deposit } = await started(t);
  const { replayCheck } = cluster.seat('a').layers?.replicas ?? assert.fail();
  const stall = t.mock.property(replayCheckLimits, 'diskMsMax', -1);
  await deposit(1, 2, 3);
  assert.equal(replayCheck.pendingCount, 2);
  stall.mock.restore();
  await cluster.run(100);
  assert.equal(replayCheck.pendingCount, 0);
});

test('a node without writes spends more time on the outcomes that wait', async (t) => {
  const { cluster, deposit } = await started(t);
  const { clock, layers } = cluster.seat('a');
  const { replayCheck } = layers?.replicas ?? assert.fail();
  const monotonicMs = clock?.monotonicMs.bind(clock) ?? assert.fail();
  let spentMs = 0;
  t.mock.method(clock ?? assert.fail(), 'monotonicMs', () => monotonicMs() + spentMs);
  t.mock.method(OutcomeFiles.prototype, 'write', () => (spentMs += 1));
  await deposit(1);
  for (let id = 2; id < 200; id++) replayCheck.pending.set(id, []);
  await cluster.run(3_000);
  assert.equal(replayCheck.pending.size, 0);
});

test('few files stay open, and none after a tick or the end of the node', {
  skip: lacks('Linux'),
}, async (t) => {
  const { cluster, deposit, folder } = await started(t);
  const { replayCheck } = cluster.seat('a').layers?.replicas ?? assert.fail();
  const isOwn = (name: string): boolean =>
    existsSync(`/proc/self/fd/${name}`) && readlinkSync(`/proc/self/fd/${name}`).startsWith(folder);
  const openCount = (): number => readdirSync('/proc/self/fd').filter(isOwn).length;
  const writeMany = async (): Promise<void> => {
    for (let id = 2; id < 20; id++) replayCheck.pending.set(id, [1, 1, 1]);
    replayCheck.pendingCount += 18;
    await deposit(1);
    assert.equal(openCount(), replayCheckLimits.openCountMax);
  };
  await deposit(1);
  await writeMany();
  await cluster.run(20);
  assert.equal(openCount(), 0);
  await writeMany();
  await cluster.close('a');
  assert.equal(openCount(), 0);
});

test('the files are read across their borders, and removed through an index', async (t) => {
  const directory = temporaryDirectory(t);
  const indexes = [1, 16_383, 16_384, 16_390, 2 ** 40];
  const written = new OutcomeFiles(directory, 3);
  written.write(indexes.flatMap((index, at) => [index, -at, at + 1]));
  written.close();
  const files = OutcomeFiles.find(directory).get(3) ?? assert.fail();
  assert.deepEqual(
    indexes.map((index, at) => files.earlierHashOf(index, 2 ** 32 - at)),
    [1, 2, 3, 4, 5],
  );
  assert.deepEqual([files.earlierHashOf(2, 0), files.earlierHashOf(1, 9)], [undefined, undefined]);
  files.removeThrough(16_390);
  await until(() => readdirSync(join(directory, 'outcomes-1')).length === 2);
  assert.equal(files.earlierHashOf(16_390, -3), 4);
});

test('a checkpoint and the end of a partition remove their files (slow)', async (t) => {
  const { cluster, wallet, folder } = await started(t);
  await cluster.drive(wallet().deposit(1));
  writeFileSync(join(folder, '9-0'), '');
  await cluster.restart('a', { stateMachine: former, evidenceDirectory: join(folder, '..') });
  for (let round = 0; round < 17; round++)
    await cluster.drive(Promise.all(Array.from({ length: 1_000 }, () => wallet().deposit(1))));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(1_000);
  await until(() => readdirSync(folder).join() === '1-1');
});

test('a small state is stored soon after its last write, and keeps its log', async (t) => {
  const { cluster, wallet, deposit, restart } = await started(t, 1, { trailingEntries: 0 });
  await deposit(1_000);
  await cluster.driveFailure(wallet().refuse());
  await cluster.run(idleLimits.quietMs + 200);
  assert.equal(await restart(edited), 1_000);
  const { replicas, replays } = cluster.seat('a').layers ?? assert.fail();
  const { raft, checkpoints } = replicas.partitions.get(1) ?? assert.fail();
  assert.deepEqual([raft.log.compactedIndex, checkpoints.entries], [0, raft.log.lastIndex]);
  assert.deepEqual(
    [...replays.stopNotes.values()].map(({ outcomes }) => outcomes.refused.length),
    [1],
  );
});

test('a full disk still shortens the log below such a state', async (t) => {
  const { cluster, wallet, deposit } = await started(t, 1, { trailingEntries: 0 });
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.driveFailure(wallet().refuse('x'.repeat(100_000) as never));
  await cluster.run(20 * electionMs);
  const { raft, storage } = cluster.seat('a').layers?.replicas.partitions.get(1) ?? assert.fail();
  const { baseIndex } = storage;
  assert.ok(baseIndex === raft.log.lastIndex && raft.log.compactedIndex < baseIndex);
  cluster.seat('a').disk.fill({ untilCompaction: true });
  await deposit(1);
  assert.equal(raft.log.compactedIndex, baseIndex);
});

test('a state that cannot be stored then stops no replica, and is logged once', async (t) => {
  // Before the step `check`, a command can still store such a value.
  const { cluster, deposit, restart } = await started(t, 1, { holdGeneration: 15 });
  const untidy = defineMachine({
    initial: (): { cents: number; link?: unknown } => ({ cents: 0 }),
    commands: {
      deposit(state): void {
        state.link = state.link ? undefined : new URL('a:b');
      },
    },
    queries: { balance: (state) => state.cents },
  });
  await deposit(1);
  await cluster.close('a');
  await restart(untidy as never);
  await deposit(1);
  await cluster.run(1_000);
  await deposit(1, 1);
  await cluster.run(1_000);
  await deposit(1);
  const names = cluster.seat('a').observed.map(({ name }) => name);
  assert.deepEqual(
    names.filter((name) => /stopped|not-stored/.test(name)),
    ['snapshot-not-stored'],
  );
});

test('a state that another runtime has replayed is not stored', async (t) => {
  const { cluster, deposit, restart } = await started(t);
  await deposit(1_000);
  t.mock.property(process.versions, 'node', '99.0.0');
  await restart(former);
  await cluster.run(idleLimits.quietMs + 200);
  await refusalOf(restart(edited));
});

test('a state that was replayed is stored too', async (t) => {
  const { cluster, deposit, restart } = await started(t);
  await deposit(1_000);
  await restart(former);
  await cluster.run(idleLimits.quietMs + 200);
  assert.equal(await restart(edited), 1_000);
});

test('a listener for entryRestored still gets its replay', async (t) => {
  const listeners = { entryRestored: t.mock.fn() };
  const { cluster, deposit, restart } = await started(t, 1, { listeners });
  await deposit(1, 2);
  await cluster.run(1_000);
  assert.deepEqual([await restart(former), listeners.entryRestored.mock.callCount()], [3, 2]);
});

test('a node stores few such states, and none that is large or busy', async (t) => {
  const { cluster, deposit } = await started(t);
  const bases = new Set<number | undefined>();
  async function storedCount(writeCount: number, pauseMs: number): Promise<number> {
    const before = bases.size;
    for (let count = 0; count < writeCount; count++) {
      await deposit(1);
      await cluster.run(pauseMs);
      bases.add(cluster.seat('a').layers?.replicas.partitions.get(1)?.storage.baseIndex);
    }
    return bases.size - before;
  }
  await storedCount(1, 0);
  assert.equal(await storedCount(30, 100), 0);
  const limit = t.mock.property(idleLimits, 'stateBytesMax', 1);
  assert.equal(await storedCount(2, 500), 0);
  limit.mock.restore();
  assert.equal(await storedCount(40, 500), idleLimits.burstCount + 3);
});

test('a state that proves too large is not tried again before its next checkpoint', async (t) => {
  t.mock.property(idleLimits, 'stateBytesMax', 10_000);
  const cluster = nodeCluster({ nodes: 1 });
  t.after(() => cluster[Symbol.asyncDispose]());
  const notes = defineMachine({
    initial: () => ({ rows: [] as string[] }),
    commands: {
      fill(state, length: number): void {
        state.rows = Array.from({ length }, (_, at) => String(at).padEnd(1_000));
      },
    },
  });
  const evidenceDirectory = temporaryDirectory(t);
  await cluster.drive(cluster.begin('a', { stateMachine: notes, evidenceDirectory }));
  const { snapshots } = must(cluster.seat('a').layers, 'the node runs').replicas.wal;
  const create = t.mock.method(snapshots, 'create');
  async function triedCount(...lengths: number[]): Promise<number> {
    create.mock.resetCalls();
    for (const length of lengths) {
      await cluster.drive(cluster.node('a').service(notes).fill(length));
      await cluster.run(idleLimits.quietMs + 200);
    }
    return create.mock.callCount();
  }
  assert.equal(await triedCount(1, 2), 2);
  assert.equal(await triedCount(4_000, 4_001, 4_002), 1);
  assert.equal(await triedCount(1), 0);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(200);
  assert.equal(await triedCount(1, 2), 2);
});

test('a development node stores a larger state after each pause, but not after each write', async (t) => {
  await using cluster = nodeCluster({ nodes: 1 });
  const notes = defineMachine({
    initial: () => ({ text: 'x'.repeat(1_000_000), count: 0 }),
    commands: { add: (state) => ++state.count },
  });
  const members = { [developmentId]: cluster.seat('a').endpoint };
  const alone = { nodeId: developmentId, members, discovery: staticDiscovery(members) };
  const options = { ...alone, stateMachine: notes, evidenceDirectory: temporaryDirectory(t) };
  const node = await cluster.drive(cluster.begin('a', options));
  const baseIndex = () => cluster.seat('a').layers?.replicas.partitions.get(1)?.storage.baseIndex;
  async function storedCount(writeCount: number, pauseMs: number): Promise<number> {
    const bases = new Set([baseIndex()]);
    for (let count = 0; count < writeCount; count++) {
      await cluster.drive(node.service(notes).add());
      await cluster.run(pauseMs);
      bases.add(baseIndex());
    }
    return bases.size - 1;
  }
  await storedCount(1, 1_000);
  assert.equal(await storedCount(8, 200), 0);
  assert.ok((await storedCount(12, 500)) < 12, 'the rate is limited');
  assert.equal(await storedCount(3, 1_700), 3);
});

/** The directory as a kill would leave it. */
function killedCopy(t: TestContext, data: string): string {
  const copy = temporaryDirectory(t);
  cpSync(data, copy, { recursive: true, filter: (path) => !/lock/i.test(path.slice(data.length)) });
  return copy;
}

const ledgerWith = (fee: number) =>
  defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE deposits (cents)' }),
    commands: {
      deposit(db: Database, cents: number): void {
        db.run('INSERT INTO deposits VALUES (?)', cents > 100 ? cents - fee : cents);
      },
    },
    queries: { balance: (db: Database) => db.get('SELECT sum(cents) AS sum FROM deposits')?.sum },
  }) as unknown as typeof former;

for (const [store, serviceWith] of Object.entries({ memory: walletWith, SQLite: ledgerWith }))
  for (const worker of [false, true])
    test(`a real node with a state in ${store} refuses its start${worker ? ', in a worker thread' : ''} (slow)`, async (t) => {
      const open = async (data: string, fee: number) => {
        const wallet = serviceWith(fee);
        const node = await openNode({ data, machines: { wallet }, worker, logger() {} });
        t.after(() => node.close());
        return node.service(wallet);
      };
      const data = temporaryDirectory(t);
      const first = await open(data, 0);
      await first.deposit(1);
      const postponing = t.mock.method(CommitPace.prototype, 'tryPostpone', () => true);
      await first.deposit(1_000);
      const copy = killedCopy(t, data);
      postponing.mock.restore();
      const { message } = await refusalOf(open(copy, 50));
      assert.match(message, /^the command "deposit" of "wallet" .* delete the data directory$/);
      const again = await open(copy, 0);
      assert.equal(await again.balance(), 1_001);
    });

test('a development node stores its state although its timers never pause (slow)', async (t) => {
  t.mock.property(idleLimits, 'developmentQuietMs', Infinity);
  t.mock.property(idleLimits, 'busyMs', 50);
  const data = temporaryDirectory(t);
  await using node = await openNode({ data, machines: { wallet: former }, logger() {} });
  await node.service(former).deposit(1_000);
  const hasSnapshot = () =>
    readdirSync(data, { recursive: true }).some((name) => /snapshots.\w/.test(String(name)));
  await until(hasSnapshot);
});
