// Messages between keys and services, as a user of a cluster sees them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as v from 'valibot';
import { thresholds } from '../../../src/base/thresholds.ts';
import { command, defineMachine, type KommanderNode, query } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { checkDeployment } from '../../../src/testing/index.ts';
import { audit, bankIn } from '../../support/bank.ts';
import { testCluster } from '../../support/seeded-cluster.ts';

const exact = { surplus: 0, faults: [] };

async function causesAt(node: KommanderNode): Promise<string[]> {
  const { findings } = await node.explain();
  return findings.map(({ cause }) => cause).filter((cause) => cause.startsWith('messages'));
}

function gaugeAt(node: KommanderNode, name: string): number[] {
  const { points = [] } = node.metrics().find((each) => each.name === `kommander.${name}`) ?? {};
  return points.map((point) => (point as { readonly value: number }).value);
}

for (const kind of ['memory', 'sqlite'] as const)
  test(`in ${kind}, transfers arrive once and in order through splits, merges and a crash (slow)`, async () => {
    const bank = bankIn(kind);
    await using cluster = await testCluster({ machines: { bank } });
    const node = cluster.node('a');
    const round = (): Promise<unknown> =>
      Promise.all(
        Array.from({ length: 42 }, (_, at) =>
          node.service(bank).transfer({ from: `k${at % 6}`, to: `k${at % 5}`, amount: at + 1 }),
        ),
      );
    await Promise.all([round(), node.splitPartition(bank)]);
    await Promise.all([round(), node.splitPartition(bank)]);
    await node.transferLeadership(node.partitionOf('k0', bank), 'b');
    await Promise.all([round(), cluster.crash('b')]);
    await cluster.start('b');
    await Promise.all([round(), node.mergePartitions(bank)]);
    await cluster.settle();
    const accounts = await node.service(bank).all();
    assert.deepEqual(audit(accounts), exact);
    assert.equal(
      accounts.reduce((sum, { refundCount }) => sum + refundCount, 0),
      4 * 6,
    );
    await cluster.advance(60_000);
    assert.deepEqual(await causesAt(node), []);
    assert.deepEqual(gaugeAt(node, 'messages'), []);
    for (const partitionId of node.partitionIds().slice(1))
      assert.equal((await node.verify(partitionId)).outcome, 'equal');
  });

test('a transfer settles with the next commit, and after a kill within an election (slow)', async () => {
  const bank = bankIn('memory');
  // With this seed the message waits for one election. With some, a split vote adds another.
  const settings = { partitions: 2, tickMs: 100, electionTicks: 10, seed: 11 };
  await using cluster = await testCluster({ machines: { bank }, ...settings });
  const node = cluster.node('b');
  const { transfer, account } = node.service(bank);
  await account('k0');
  const source = node.partitionOf('k0', bank);
  const to = ['k1', 'k2', 'k3', 'k4'].find((key) => node.partitionOf(key, bank) !== source) ?? '';
  await node.transferLeadership(source, 'a');
  await node.transferLeadership(node.partitionOf(to, bank), 'b');
  const pay = () => transfer({ from: 'k0', to, amount: 1 }, { waitForMessages: true });
  await pay();
  await cluster.advance(1_000);

  const types: string[] = [];
  node.on('entryReplicated', ({ entry }) => types.push(entry.type));
  const beganMs = cluster.timeMs;
  await pay();
  assert.deepEqual(types, ['call', 'kommander.messages']);
  assert.ok(cluster.timeMs - beganMs < settings.tickMs / 2, 'the message waits for no tick');

  let killedMs = 0;
  cluster.node('a').on('entryReplicated', ({ entry }) => {
    if (entry.type !== 'call') return;
    killedMs = cluster.timeMs;
    cluster.isolate('a');
  });
  const paying = pay();
  const arrivedMs = await new Promise<number>((resolve) => {
    node.on('entryReplicated', ({ entry }) => {
      if (killedMs > 0 && entry.partitionId !== source) resolve(cluster.timeMs);
    });
    void cluster.advance(2_000);
  });
  // An election timeout is drawn between one and two times `electionTicks`.
  assert.ok(arrivedMs > killedMs && arrivedMs - killedMs <= 2_000, `${arrivedMs - killedMs} ms`);
  await paying;
  assert.equal((await account(to))?.balance, 1_003);
});

const Note = v.object({
  to: v.pipe(v.string(), v.toLowerCase()),
  text: v.optional(v.string(), '-'),
});
type Note = v.InferInput<typeof Note>;

let isBroken = true;
const first = defineMachine({
  name: 'board',
  initial: () => new Map<string, string[]>(),
  keyed: true,
  commands: {
    pin: command({ input: Note, key: ({ to }) => to }, (state, { to, text }, { caller }) => {
      if (text === 'bug' && isBroken) throw new TypeError('a bug');
      state.set(to, [...(state.get(to) ?? []), caller ? `${text} by ${caller}` : text]);
    }),
  },
  queries: { notes: query({ key: (to: string) => to }, (state, to) => state.get(to) ?? []) },
});
const second = defineMachine({
  ...first.definition,
  initial: () => new Map<string, string[]>(),
  version: 2,
  previous: first,
  commands: { nail: first.commands.pin },
  queries: first.queries,
});

interface Order {
  readonly from: string;
  readonly note: Note;
  readonly how?: 'answered' | 'nailed' | 'misspelt' | 'job' | 'late';
}

const author = defineMachine({
  name: 'author',
  initial: () => ({ refusals: [] as string[] }),
  journal: { keptBytes: 0, bytesMax: 2_048 },
  commands: {
    write: command({ key: ({ from }: Order) => from }, (_state, order, context) => {
      const { note, how } = order;
      const onRefusal = author.commands.regret;
      if (how === 'answered') context.send(first.commands.pin, note, { onRefusal });
      else if (how === 'nailed') context.send(second.commands.nail, note);
      else if (how === 'misspelt') context.send(Reflect.get(first.commands, 'pinn'), note);
      else if (how === 'job')
        context.send(recipeMachine.commands.push, { queue: 'q', value: note });
      else if (how === 'late')
        context.setTimer('late', { afterMs: 3_600_000 }, author.commands.write, { from: '', note });
      else context.send(first.commands.pin, note);
    }),
    regret: (state, _note: Note, { refusal }) => {
      state.refusals.push(refusal?.code ?? '');
    },
  },
  queries: { refusals: (state) => state.refusals },
});

test('a message passes the schema of another service, and one that fails is answered or kept (slow)', async () => {
  await using cluster = await testCluster({ nodes: 1, machines: { author, board: first } });
  const node = cluster.node();
  const [{ write, refusals }, { notes }] = [node.service(author), node.service(first)];
  await write({ from: 'a', note: { to: 'x' } }, { caller: 'ann' });
  await write({ from: 'a', note: { to: 'X' }, how: 'answered' });
  await write({ from: 'a', note: { to: 'x', text: 1 as never }, how: 'answered' });
  await write({ from: 'a', note: { to: 'x', text: 'bug' }, how: 'answered' });
  await cluster.settle();
  await write({ from: 'a', note: { to: 'x', text: 'bug' } });
  await write({ from: 'b', note: { to: 'X' } });
  await write({ from: 'a', note: { to: 'x', text: 'late' }, how: 'late' });
  await assert.rejects(write({ from: 'a', note: { to: 'x' }, how: 'misspelt' }), /no such command/);
  await cluster.advance(3_600_100);
  assert.deepEqual(await notes('x'), ['- by ann', 'late']);
  assert.deepEqual(await refusals(), ['INVALID_ARGUMENT', 'INVALID_ARGUMENT', 'COMMAND_FAILED']);
  assert.deepEqual(await causesAt(node), ['messages-failed']);
  const [bug, invalid] = await node.failedMessages(first);
  const { id = '', failedAtMs: _, ...facts } = bug ?? {};
  assert.deepEqual(facts, {
    from: { service: 'author', key: 'a' },
    key: 'x',
    command: 'pin',
    input: { to: 'x', text: 'bug' },
    refusal: { code: 'COMMAND_FAILED', details: undefined },
  });
  assert.match(String(invalid?.refusal.details), /another key after its schema/);
  isBroken = false;
  assert.equal(await node.retryFailedMessage(first, id), true);
  assert.equal(await node.retryFailedMessage(first, id), false);
  assert.equal(await node.removeFailedMessage(first, invalid?.id ?? ''), true);
  await cluster.settle();
  assert.deepEqual(await notes('x'), ['- by ann', 'late', 'bug']);
  assert.deepEqual(await node.failedMessages(first), []);
});

test('messages wait for their service and its version, and refuse only the commands that add to them (slow)', async () => {
  await using cluster = await testCluster({ nodes: 1, machines: { author } });
  const { write, regret } = cluster.node().service(author);
  await write({ from: 'a', note: { to: 'x', text: 'nailed' }, how: 'nailed' });
  let count = 0;
  await assert.rejects(
    async () => {
      for (; count < 100; count++) await write({ from: 'b', note: { to: 'y', text: `${count}` } });
    },
    { code: 'STATE_FULL' },
  );
  await regret({ to: 'x' });
  await cluster.advance(86_400_000);
  assert.deepEqual(await causesAt(cluster.node()), ['messages-waiting']);
  assert.deepEqual(gaugeAt(cluster.node(), 'messages'), [count + 1, 0]);
  assert.ok((gaugeAt(cluster.node(), 'message.delay')[0] ?? 0) > 86_000);

  const machines = { author, board: second };
  let node = await cluster.restart('a', { machines, holdVersions: { board: 1 } });
  await cluster.advance(1_000);
  const texts = Array.from({ length: count }, (_, at) => `${at}`);
  assert.deepEqual(await node.service(second).notes('y'), texts);
  await node.service(author).write({ from: 'a', note: { to: 'x' }, how: 'answered' });
  await cluster.advance(1_000);
  assert.deepEqual(await node.service(second).notes('x'), []);

  node = await cluster.restart('a', { machines, holdVersions: undefined });
  await cluster.advance(2_000);
  assert.deepEqual(await node.service(second).notes('x'), ['nailed']);
  assert.deepEqual(await node.service(author).refusals(), ['', 'MACHINE_VERSION']);
  assert.deepEqual(await causesAt(node), []);
});

test('a deployment that changes or swaps names is refused, and waiting messages find their receiver', async () => {
  const named = (name: string) =>
    defineMachine({
      name,
      initial: () => new Map<string, string[]>(),
      commands: first.commands,
      queries: first.queries,
    });
  const machines = { author, board: first, wall: named('wall') };
  await using cluster = await testCluster({ nodes: 1, machines });
  const { write } = cluster.node().service(author);
  await write({ from: 'a', note: { to: 'x' } });
  assert.equal(
    (await cluster.node().service(first).notes('x', { consistency: 'local' }))?.length ?? 0,
    0,
  );
  for (const [changed, message] of [
    [{ board: named('plank') }, /has "board", whose definition has the name "plank"/],
    [{ board: named('wall'), wall: named('board') }, /whose definition has the name "wall"/],
  ] as const) {
    const restart = cluster.restart('a', { machines: { ...machines, ...changed } });
    await assert.rejects(restart, { code: 'INVALID_OPTION', message });
  }
  const renamed = { author, plank: named('plank'), wall: machines.wall };
  await assert.rejects(cluster.restart('a', { machines: renamed }), /"plank" and lacks "board"/);
  await assert.rejects(
    cluster.restart('a', { machines: renamed, stateMachine: renamed.plank }),
    /stateMachine is a service with the name "plank"/,
  );
  const sound = { machines, stateMachine: undefined };
  const node = await cluster.restart('a', sound);
  await cluster.advance(1_000);
  assert.deepEqual(await node.service(first).notes('x'), ['-']);
});

test('checkDeployment gives a service its own name, and finds a change of it', async () => {
  const check = { from: first, load: async () => {}, cluster: { nodes: 1 } };
  await checkDeployment({ ...check, to: second });
  await assert.rejects(checkDeployment({ ...check, to: author }), /has the name "author"/);
});

test('behind 256 senders that wait, the others wait too, and an input has a limit (slow)', async () => {
  const crowd = defineMachine({
    name: 'crowd',
    initial: () => ({}),
    commands: {
      ask: command({ key: (from: string) => from }, (_state, from, { send }) => {
        const text = from === 'long' ? 'x'.repeat(65_536) : from;
        send(from === 'last' ? first.commands.pin : second.commands.nail, { to: 'x', text });
      }),
    },
  });
  const machines = { crowd, board: second };
  await using cluster = await testCluster({ nodes: 1, machines, holdVersions: { board: 1 } });
  const { ask } = cluster.node().service(crowd);
  await assert.rejects(ask('long'), /may have 65536 characters/);
  await Promise.all(Array.from({ length: 255 }, (_, at) => ask(`${at}`)));
  await ask('last', { waitForMessages: true });
  await ask('255');
  await ask('last');
  await cluster.settle();
  assert.deepEqual(await cluster.node().service(second).notes('x'), ['last']);
  const node = await cluster.restart('a', { holdVersions: undefined });
  await cluster.advance(2_000);
  // The second version has no `pin`.
  assert.equal((await node.service(second).notes('x')).length, 257);
  assert.equal((await node.failedMessages(second)).length, 1);
});

test('a long chain of messages and answers is a finding while it runs, and is not stopped (slow)', async (t) => {
  const usual = { ...thresholds };
  t.after(() => Object.assign(thresholds, usual));
  Object.assign(thresholds, { messageHops: 20 });
  const stubborn = defineMachine({
    name: 'stubborn',
    initial: () => ({ count: 0 }),
    commands: {
      ask: (state, countMax: number, context): void => {
        if (++state.count >= countMax) return;
        context.send(stubborn.commands.deny, countMax, { onRefusal: stubborn.commands.ask });
      },
      deny: (_state, _countMax: number, context) => context.refuse('NO'),
    },
    queries: { count: (state) => state.count },
  });
  await using cluster = await testCluster({ nodes: 1, machines: { stubborn } });
  const { ask, count } = cluster.node().service(stubborn);
  await ask(10);
  await cluster.settle();
  assert.deepEqual(await causesAt(cluster.node()), []);
  await ask(30);
  await cluster.settle();
  const { findings } = await cluster.node().explain();
  assert.deepEqual(findings.find(({ cause }) => cause === 'messages-looping')?.evidence, [
    'ask ran for a message that had 37 before it, each sent by the one before',
  ]);
  assert.equal(await count(), 30);
  await cluster.advance(11_000);
  assert.deepEqual(await causesAt(cluster.node()), []);
  const node = await cluster.restart('a');
  await cluster.settle();
  assert.deepEqual(await causesAt(node), [], 'a replay of the log is no loop');
});

test('findings name services as the option machines does, and count once for all partitions', async () => {
  await using cluster = await testCluster({
    nodes: 1,
    partitions: 2,
    machines: { author, board: first },
  });
  const { write } = cluster.node().service(author);
  const note = { to: 'x' };
  await write({ from: 'a', note, how: 'job' });
  for (const to of 'ABCDEFGH') await write({ from: 'a', note: { to } });
  await cluster.advance(31_000);
  const { findings } = await cluster.node().explain();
  const [waiting, failed, ...others] = findings.filter(({ cause }) => cause.startsWith('messages'));
  assert.match(waiting?.evidence[0] ?? '', /the oldest, push of recipeMachine, has waited/);
  assert.match(waiting?.nextStep ?? '', /^Add recipeMachine to the option machines/);
  assert.deepEqual([failed?.partitionCount, others], [2, []]);
  assert.match(failed?.evidence.join() ?? '', /^partition \d: \d kept,partition \d: \d kept$/);
});

test('a command sends a job to a queue', async () => {
  await using cluster = await testCluster({
    nodes: 1,
    machines: { author, recipes: recipeMachine },
  });
  await using recipes = openRecipes(cluster.node());
  await cluster
    .node()
    .service(author)
    .write({ from: 'a', note: { to: 'x' }, how: 'job' });
  await cluster.advance(1_000);
  assert.deepEqual((await recipes.queue('q').take()).value, { to: 'x' });
});

test('options of a message that would have no effect fail the command, which sends nothing', async () => {
  let options: unknown;
  const lax = defineMachine({
    name: 'lax',
    initial: () => ({ count: 0 }),
    commands: {
      pay: (_state, _input: undefined, { send }) => {
        send(lax.commands.refund, undefined, options as never);
      },
      refund: (state) => (state.count += 1),
    },
  });
  await using cluster = await testCluster({ nodes: 1, machines: { lax } });
  const { pay, refund } = cluster.node().service(lax);
  const own = lax.commands.refund;
  for (const [given, message] of [
    [{ onRefusal: undefined }, /onRefusal: it is undefined; give a command like wallet.commands/],
    [{ onReply: undefined }, /onReply: it is undefined/],
    [{ onRefusal: 'refnd' }, /onRefusal: the machine has no command "refnd"/],
    [{ onRefusal: first.commands.pin }, /"pin" is a command of board, not of this service/],
    [{ onRefused: own }, /its option is onRefusal, not "onRefused"/],
    [{ onRefusal: own, onReply: own }, /give onRefusal alone, or onReply and tag/],
    [{ tag: 1 }, /give onRefusal alone, or onReply and tag/],
    [own, /its options must be an object/],
    ['refund', /its options must be an object/],
    [null, /its options must be an object/],
  ] as const) {
    options = given;
    await assert.rejects(pay(), { code: 'COMMAND_FAILED', message });
  }
  await cluster.settle();
  assert.equal(await refund(), 1);
});

test('the compiler checks the command and the input of a message and of a timer', () => {
  const checked = defineMachine({
    name: 'checked',
    initial: () => ({}),
    commands: {
      count: (_state, _count: number) => {},
      none: () => {},
      all: (_state, _input: undefined, context) => {
        const later = { afterMs: 1 };
        context.send(checked.commands.none);
        context.send(checked.commands.count, 1, { onRefusal: checked.commands.count });
        context.send({ service: 'board', command: 'pin', key: 'x' }, { to: 'x' });
        context.setTimer('', later, checked.commands.none);
        context.setTimer('', later, 'count', 'unchecked');
        // @ts-expect-error
        context.send(checked.commands.cuont, 1);
        // @ts-expect-error
        context.send(checked.commands.count);
        // @ts-expect-error
        context.send(checked.commands.count, '1');
        // @ts-expect-error
        context.send('count', 1);
        // @ts-expect-error
        context.send(first.commands.pin, { to: 'x', txet: '' });
        // @ts-expect-error
        context.send(first.commands.pin, { to: 'x' }, { onRefusal: checked.commands.count });
        // @ts-expect-error
        context.send(recipeMachine.commands.push, { value: 1 });
        // @ts-expect-error
        context.setTimer('', later, checked.commands.count, '1');
      },
    },
  });
  assert.equal(checked.definition.name, 'checked');
  assert.throws(() => defineMachine({ ...second.definition, name: 'other' } as never), /"board"/);
});
