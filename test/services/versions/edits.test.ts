// A command that is edited without a new version never runs an entry that has run before, and never
// runs beside its former code.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { command, defineMachine, isKommanderError } from '../../../src/index.ts';
import type { FrameItem } from '../../../src/ports/transport.ts';
import { TestBuilds } from '../../support/builds.ts';
import {
  edited,
  former,
  inSqliteWithFee,
  sqliteWallets,
  type Wallet,
  type Wallets,
  walletId,
  wallets,
  walletWith,
  withFee,
} from '../../support/edited-wallets.ts';
import { electionMs } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

async function refusalOf(starting: Promise<unknown>) {
  const error = await starting.then(
    () => assert.fail('the start was accepted'),
    (thrown: unknown) => thrown,
  );
  assert.ok(isKommanderError(error, 'APPLY_FAILED'), String(error));
  return error;
}

async function balances(cluster: Wallets, nodeIds: string): Promise<number[]> {
  const found = [];
  for (const nodeId of nodeIds) found.push(await cluster.balance(nodeId));
  return found;
}

/** The leader "a" acknowledges a deposit that "b" and "c" have stored. They hear of no commit. */
async function depositUntold(cluster: Wallets): Promise<void> {
  await cluster.makeLeader('a', walletId);
  await cluster.run(electionMs);
  const partition = cluster.seat('a').layers?.replicas.partitions.get(walletId);
  const { commitIndex } = must(partition, 'it leads').raft.log;
  const tellsCommit = (item: FrameItem): boolean =>
    item.kind === 'raft' &&
    item.partitionId === walletId &&
    'leaderCommit' in item.message &&
    item.message.leaderCommit > commitIndex;
  cluster.network.dropWhen(({ frame }) => frame.items.some(tellsCommit));
  await cluster.deposit('a');
}

/** Likewise, and then all links are cut. */
async function depositUnheard(cluster: Wallets): Promise<void> {
  await depositUntold(cluster);
  cluster.isolate(['a'], 'cut');
  cluster.isolate(['b'], 'cut');
  cluster.network.dropWhen(undefined);
}

for (const [what, before, after] of [
  ['a command', former, edited],
  ['a constant', withFee(0), withFee(50)],
] as const)
  test(`after an edit of ${what}, new members and read replicas begin with the state`, async () => {
    await using cluster = wallets({ firstMembers: 1 });
    await cluster.start('a', before);
    for (let count = 0; count < 3; count++) await cluster.deposit('a');
    await cluster.close('a');
    await cluster.start('a', after);
    const through = { join: [cluster.seat('a').endpoint] };
    await cluster.start('b', after, through);
    await cluster.start('c', after, { ...through, joinAs: 'learner' });
    assert.deepEqual(await balances(cluster, 'abc'), [3_000, 3_000, 3_000]);
    assert.equal(await cluster.deposit('c'), 3_950);
    assert.ok(!cluster.logged('b').includes('replica-rebuilt'));
  });

for (const [where, codes] of [
  ['in memory', { former, edited }],
  ['in SQLite', sqliteWallets],
] as const)
  test(`a member that was down during an edit takes the state of a peer, ${where}`, async (t) => {
    const directory = temporaryDirectory(t);
    await using cluster = wallets({}, (id) => ({ stateDirectory: join(directory, id) }));
    await cluster.startAll('abc', codes.former);
    await cluster.deposit('c');
    await cluster.close('c');
    await cluster.deposit('a');
    await cluster.closeAll('ab');
    await cluster.startAll('ab', codes.edited);
    assert.equal(await cluster.deposit('a'), 2_950);
    await cluster.start('c', codes.edited);
    assert.deepEqual(await balances(cluster, 'abc'), [2_950, 2_950, 2_950]);
    assert.ok(cluster.logged('c').includes('replica-needs-state'));
    assert.ok(!cluster.logged('c').includes('database-damaged'));
  });

test('a member that stops before it has the state of a peer does not run the entries later', async () => {
  const largeOnes = walletWith((state, cents) => (state.cents += cents > 100 ? cents - 50 : cents));
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('c', 10);
  await cluster.run(1_000);
  // It replays that deposit, and so has a state to store when it is closed.
  const acceptOutcomesUntil = new Date(cluster.time.wallMs()).toISOString();
  await cluster.crash('c');
  await cluster.deposit('a');
  await cluster.closeAll('ab');
  await cluster.startAll('ab', largeOnes);
  await cluster.deposit('a');
  await cluster.start('c', largeOnes, { acceptOutcomesUntil });
  await cluster.until(() => cluster.logged('c').includes('replica-needs-state'), 'it skips');
  cluster.isolate(['c'], 'cut');
  await cluster.close('c');
  assert.ok(!cluster.logged('c').includes('replica-rebuilt'));
  cluster.network.heal();
  await cluster.start('c', largeOnes);
  assert.equal(await cluster.balance('c'), 1_960);
});

test('a member gets no entry before it knows which ones it must not run', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('c');
  await cluster.close('c');
  await cluster.deposit('a');
  await cluster.closeAll('ab');
  await cluster.startAll('ab', edited);
  await cluster.deposit('a');
  cluster.network.dropWhen(({ frame }) =>
    frame.items.some((item) => item.kind === 'call' && item.topic === 'edit-marks'),
  );
  await cluster.start('c', edited);
  assert.equal(await cluster.balance('c'), 1_000);
  cluster.network.dropWhen(undefined);
  assert.equal(await cluster.balance('c'), 2_950);
});

test("a new member gets no snapshot of a database from before its leader's start", async (t) => {
  const directory = temporaryDirectory(t);
  await using cluster = wallets({ firstMembers: 1 }, (id) => ({
    stateDirectory: join(directory, id),
  }));
  const [before, after] = [inSqliteWithFee(0), inSqliteWithFee(50)];
  const through = { join: [cluster.seat('a').endpoint] };
  await cluster.start('a', before);
  await cluster.deposit('a');
  await cluster.close('a');
  await cluster.start('a', before);
  await cluster.start('b', before, through);
  assert.equal(await cluster.balance('b'), 1_000);
  await cluster.deposit('b');
  await cluster.run(1_000);
  await cluster.closeAll('ba');
  await cluster.start('a', after);
  await cluster.start('b', after, through);
  await cluster.makeLeader('b', walletId);
  await cluster.start('c', after, through);
  assert.deepEqual(await balances(cluster, 'abc'), [2_000, 2_000, 2_000]);
});

test('a closing node that learns of a commit too late takes the state of a peer', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('c');
  await depositUntold(cluster);
  const { layers, disk } = cluster.seat('c');
  disk.hold();
  const closing = cluster.node('c').close();
  await cluster.until(() => layers?.node.isDrained === true, 'it applies no more');
  cluster.network.dropWhen(undefined);
  await cluster.run(electionMs / 2);
  disk.release();
  await cluster.drive(closing);
  await cluster.closeAll('cab');
  await cluster.startAll('abc', edited);
  assert.deepEqual(await balances(cluster, 'abc'), [2_000, 2_000, 2_000]);
});

test('without an edit, a member that was down catches up from the log', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('c');
  await cluster.close('c');
  await cluster.deposit('a');
  await cluster.closeAll('ab');
  await cluster.startAll(
    'ab',
    walletWith((account, amount) => (account.cents += amount)),
  );
  await cluster.start('c', former);
  let restoreCount = 0;
  cluster.node('c').on('snapshotRestored', () => (restoreCount += 1));
  assert.equal(await cluster.balance('c'), 2_000);
  assert.equal(restoreCount, 0);
});

test('edited replicas wait for the one that may have acknowledged the end of their logs', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await depositUnheard(cluster);
  await cluster.closeAll('bca');
  cluster.network.heal();
  await cluster.startAll('bc', edited);
  await assert.rejects(cluster.deposit('b', 50));
  await cluster.start('a', edited);
  assert.deepEqual(await balances(cluster, 'abc'), [1_000, 1_000, 1_000]);
  assert.equal(await cluster.deposit('b'), 1_950);
});

test('the wait for a lost replica is named, outlasts a restart, and ends with an acceptance', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await depositUnheard(cluster);
  await cluster.closeAll('bca');
  cluster.network.heal();
  await cluster.startAll('bc', edited);
  await cluster.run(electionMs);
  await cluster.crash('b');
  await cluster.start('b', edited);
  await cluster.run(10 * electionMs);
  const { findings } = await cluster.drive(cluster.node('c').explain());
  const { summary, nextStep = '' } =
    findings.find(({ cause, nodeId }) => cause === 'code-edited' && nodeId === 'b') ?? {};
  assert.equal(
    summary,
    'node b has edited commands, and waits for a before it leads their service',
  );
  const [, acceptOutcomesUntil = ''] = /-until (\S+)`/.exec(nextStep) ?? [];
  await cluster.close('b');
  await cluster.start('b', edited, { acceptOutcomesUntil });
  assert.equal(await cluster.deposit('b'), 1_900);
});

test('nodes that are closed under load start with an edit, and keep every result', async () => {
  for (let seed = 1; seed <= 4; seed++) {
    await using cluster = wallets({ seed });
    await cluster.startAll('abc', former);
    await cluster.makeLeader('a', walletId);
    let told = 0;
    const wallet = cluster.node('a').service(former);
    const writing = Promise.allSettled(
      [1, 2, 3].map(async () => {
        for (let count = 0; count < 100; count++) told = await wallet.deposit(1_000);
      }),
    );
    await cluster.until(() => told > 20_000 + 1_000 * seed, 'it writes');
    await cluster.closeAll('cba');
    await cluster.drive(writing);
    await cluster.startAll('abc', edited);
    const [first = 0, ...others] = await balances(cluster, 'abc');
    assert.deepEqual(others, [first, first]);
    // Commands that nobody had applied run under the new code.
    assert.ok(
      [0, 1, 2, 3].some(
        (count) => first - 950 * count >= told && (first - 950 * count) % 1_000 === 0,
      ),
      `${told} became ${first}`,
    );
  }
});

test('after a kill, an edited node does not start with a command that it may have run', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await depositUnheard(cluster);
  for (const nodeId of 'abc') await cluster.crash(nodeId);
  cluster.network.heal();
  for (const nodeId of 'abc') {
    const { message } = await refusalOf(cluster.start(nodeId, edited));
    assert.match(message, /^the code of deposit in version 1 of the service has changed/);
    assert.match(message, /Start the former code once on all nodes/);
  }
  // Alone, a node cannot learn what has become of the end of its log.
  await cluster.start('b', former);
  await cluster.close('b');
  await refusalOf(cluster.start('b', edited));

  await cluster.startAll('abc', former);
  assert.deepEqual(await balances(cluster, 'abc'), [1_000, 1_000, 1_000]);
  await cluster.closeAll('abc');
  await cluster.startAll('abc', edited);
  assert.equal(await cluster.deposit('a'), 1_950);
});

test('noted outcomes let an edited node replay, and so does an acceptance', async (t) => {
  const logging = walletWith((state, cents) => (state.cents += Math.abs(cents)));
  const evidenceDirectory = temporaryDirectory(t);
  await using cluster = wallets({ nodes: 1 });
  await cluster.start('a', former, { evidenceDirectory });
  await cluster.deposit('a');
  await cluster.crash('a');
  await cluster.start('a', logging, { evidenceDirectory });
  assert.equal(await cluster.balance('a'), 1_000);
  await cluster.crash('a');

  await cluster.start('a', logging);
  await cluster.deposit('a');
  await cluster.crash('a');
  const { details } = await refusalOf(cluster.start('a', edited));
  await cluster.start('a', edited, { acceptOutcomesUntil: details.acceptOutcomesUntil ?? '' });
  assert.equal(await cluster.balance('a'), 1_950);
});

test('the first edited node of a rolling restart does not start, and the others go on', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  await cluster.close('a');
  const { message, details } = await refusalOf(cluster.start('a', edited));
  assert.match(
    message,
    /^this node has other code for deposit in version 1 of the service than "[bc]"/,
  );
  assert.ok(['b', 'c'].includes(details.peer ?? ''));
  assert.equal(await cluster.deposit('b'), 2_000);
  await cluster.start('a', former);
  assert.equal(await cluster.balance('a'), 2_000);
  assert.ok(!cluster.logged('a').includes('replica-rebuilt'));
});

test('a first build is compared with the code that runs beside it', async () => {
  const frozen = ({ definition }: Wallet): Wallet => {
    const builds = new TestBuilds();
    const id = builds.add('wallet', definition);
    return builds.image(id, { first: id }) as unknown as Wallet;
  };
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  await cluster.close('a');
  const { message } = await refusalOf(cluster.start('a', frozen(edited)));
  assert.match(message, /^this node has other code for deposit/);
  await cluster.start('a', frozen(former));
  assert.equal(await cluster.deposit('a'), 2_000);
});

test('acceptCode lets one other build roll out, and no later edit', async () => {
  const rewritten = walletWith((state, cents) => (state.cents = state.cents + cents));
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  await cluster.close('a');
  const { acceptCode = '' } = (await refusalOf(cluster.start('a', rewritten))).details;
  await cluster.start('a', rewritten, { acceptCode });
  for (const nodeId of 'bc') {
    await cluster.deposit(nodeId);
    await cluster.crash(nodeId);
    await cluster.start(nodeId, rewritten, { acceptCode });
  }
  assert.deepEqual(await balances(cluster, 'abc'), [3_000, 3_000, 3_000]);
  await cluster.close('a');
  await refusalOf(cluster.start('a', edited, { acceptCode }));
});

test('a node with the former code stops when it meets the edited cluster, as one that joins does', async () => {
  await using cluster = wallets({ nodes: 4, firstMembers: 3 });
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  await cluster.closeAll('cab');
  await cluster.startAll('ab', edited);
  await cluster.deposit('a');
  await cluster.start('c', former);
  await cluster.start('d', former, { join: [cluster.seat('a').endpoint] });
  await cluster.run(2 * electionMs);
  for (const nodeId of 'cd') {
    assert.equal(cluster.node(nodeId).status().state, 'failed');
    await assert.rejects(cluster.deposit(nodeId), /has other code for deposit/);
  }
  assert.equal(await cluster.deposit('a'), 2_900);
});

test('nodes with other code that meet late exchange no entry, and say so', async () => {
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('c');
  await cluster.close('c');
  cluster.isolate(['c'], 'cut');
  await cluster.start('c', edited);
  await cluster.run(12 * electionMs);
  cluster.network.heal();
  assert.equal(await cluster.deposit('a'), 2_000);
  assert.deepEqual(await balances(cluster, 'abc'), [2_000, 2_000, 1_000]);
  for (const nodeId of 'ac') assert.ok(cluster.logged(nodeId).includes('peer-has-other-code'));
  await assert.rejects(cluster.drive(cluster.node('c').waitForReady({ timeoutMs: 1_000 })));
  const [finding] = (await cluster.drive(cluster.node('a').explain())).findings;
  assert.equal(finding?.cause, 'code-edited');
  assert.deepEqual(
    finding.evidence,
    ['a', 'b'].map((id) => `${id} and c differ in deposit in version 1 of the service`),
  );
});

test('an added command is no edit, and the commands of `command` and of a spread are compared', async () => {
  const withCommands = (commands: object) =>
    defineMachine({ ...former.definition, commands } as never) as unknown as Wallet;
  const deposit = command<{ cents: number }, unknown, number, number>(
    {},
    (state, cents) => (state.cents += cents),
  );
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  for (const commands of [{ deposit, reset: () => 0 }, { ...former.commands }]) {
    await cluster.close('a');
    await cluster.start('a', withCommands(commands));
  }
  await cluster.close('a');
  const other = command<{ cents: number }, unknown, number, number>(
    {},
    (state, cents) => (state.cents -= cents),
  );
  await refusalOf(cluster.start('a', withCommands({ deposit: other })));
  await refusalOf(cluster.start('a', withCommands({ ...edited.commands })));
});

test('a later version is corrected node by node, and the switch waits for the last', async () => {
  const second = ({ definition }: Wallet) =>
    defineMachine({ ...definition, version: 2, previous: former } as never) as unknown as Wallet;
  const [wrong, right] = [second(edited), second(withFee(10))];
  await using cluster = wallets();
  await cluster.startAll('abc', former);
  await cluster.deposit('a');
  for (const [nodeId, wallet] of [
    ['a', wrong],
    ['b', right],
    ['c', right],
  ] as const) {
    await cluster.close(nodeId);
    await cluster.start(nodeId, wallet);
  }
  await cluster.run(10 * electionMs);
  assert.equal(await cluster.deposit('b'), 2_000);
  assert.match(
    JSON.stringify(await cluster.drive(cluster.node('b').upgradeStatus())),
    /has other commands in version 2/,
  );
  await cluster.crash('a');
  await cluster.start('a', right);
  await cluster.run(10 * electionMs);
  assert.equal(await cluster.deposit('b'), 2_990);
});

test('a command that has stopped the replicas is corrected node by node', async () => {
  const stopping = (deposit: (state: { cents: number }, cents: number) => number) =>
    defineMachine({
      ...walletWith(deposit).definition,
      onError: 'stop',
    } as never) as unknown as Wallet;
  const broken = stopping((state, cents) => (state.cents += cents < 0 ? assert.fail() : cents));
  const mended = stopping((state, cents) => (state.cents += Math.max(cents, 0)));
  await using cluster = wallets();
  await cluster.startAll('abc', broken);
  await cluster.deposit('a');
  await cluster.drive(cluster.node('a').checkpoint(walletId));
  await assert.rejects(cluster.deposit('a', -1));
  await cluster.run(10 * electionMs);
  for (const nodeId of 'abc') {
    await cluster.close(nodeId);
    await cluster.start(nodeId, mended);
  }
  assert.equal(await cluster.deposit('a'), 2_000);
});
