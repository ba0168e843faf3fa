// The schemas of messages: each converts an input once, and a faulty one fails only its message.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import * as v from 'valibot';
import { z } from 'zod';
import { command, defineMachine, query, type Schema, type StateMachine } from '../../src/index.ts';
import { testCluster } from '../../src/testing/index.ts';
import { messageLimits } from '../../src/typed/service/messages/formats.ts';
import {
  noteOrigin,
  type Origins,
  originLimits,
  valuesIn,
} from '../../src/typed/service/messages/origins.ts';

type Run = (state: { notes: unknown[] }, input: unknown) => void;

const note: Run = (state, input) => void state.notes.push(input);

/** `take` has the schema. `pass` sends it a text from any key, which is the text's first letter. */
function postWith(input: Schema<string, unknown>) {
  const post = defineMachine({
    name: 'post',
    initial: () => ({ notes: [] as unknown[] }),
    commands: {
      pass: command({ key: (text: string) => text.charAt(0) }, (_state, text, context): void => {
        context.send(post.commands.take, text);
      }),
      take: command({ input }, note),
    },
    queries: { notes: query({}, (state) => state.notes) },
  });
  return post;
}

const toCents = (euros: number): number => Math.round(euros * 100);
const Euros = z.number().max(1_000).transform(toCents);
const Transfer = z.object({ to: z.string().trim(), amount: Euros });
const valibotEuros = (): v.GenericSchema<number> => v.pipe(v.number(), v.transform(toCents));

/** `pay` passes its amount on to `take`, less a fee, by way of a timer. */
function bankWith(schemas: { readonly pay?: Schema; readonly take: Schema }) {
  type Payment = { readonly to: string; readonly amount: number };
  const [pay, take] = [schemas.pay, schemas.take] as Schema<Payment>[];
  const bank = defineMachine({
    name: 'bank',
    initial: () => ({ notes: [] as unknown[] }),
    commands: {
      pay: command({ ...(pay && { input: pay }) }, (_state, { amount }: Payment, context): void => {
        context.setTimer('', { afterMs: 1 }, bank.commands.pass, amount - 1);
      }),
      pass: (_state, amount: number, context): void => {
        context.send(bank.commands.take, { to: ' bob', amount });
      },
      take: command({ ...(take && { input: take }) }, (state, input: Payment) =>
        note(state, input),
      ),
    },
    queries: { notes: query({}, (state) => state.notes) },
  });
  return bank;
}

for (const [name, schemas] of Object.entries({
  'the same schema': { pay: Transfer, take: Transfer },
  'a shared field': { pay: Transfer.extend({ memo: z.string() }), take: Transfer },
  'an equal field': {
    pay: v.object({ memo: v.string(), amount: valibotEuros() }),
    take: v.object({ to: v.string(), amount: valibotEuros() }),
  },
  'an asynchronous schema': { pay: Transfer, take: Transfer.refine(async () => true) },
}))
  test(`a message that ${name} would convert again fails, and is not retried`, async () => {
    const bank = bankWith(schemas);
    await using cluster = await testCluster({ nodes: 1, machines: { bank } });
    const node = cluster.node();
    await node.service(bank).pay({ to: 'bob', amount: 3, memo: '' } as never);
    await cluster.advance(1_000);
    const [failed] = await node.failedMessages(bank);
    assert.match(String(failed?.refusal.details), /convert amount, .* command pay may have/);
    await assert.rejects(node.retryFailedMessage(bank, failed?.id ?? ''), /is not retried/);
    assert.deepEqual(await node.service(bank).notes(), []);

    const checking = bankWith({ ...schemas, take: z.object({ amount: z.int() }) });
    const mended = await cluster.restart('a', { machines: { bank: checking } });
    await mended.retryFailedMessage(checking, failed?.id ?? '');
    await cluster.settle();
    assert.deepEqual(await mended.service(checking).notes(), [{ amount: 299 }]);
  });

test('a message is converted if its sender has converted the value back, or has not converted it', async () => {
  const Plain = z.object({ to: z.string(), amount: z.number() });
  const bank = defineMachine({
    name: 'bank',
    initial: () => ({ notes: [] as unknown[] }),
    commands: {
      pass: command({ input: Transfer }, (_state, transfer, context): void => {
        context.send(bank.commands.take, transfer);
      }),
      passBack: command({ input: Transfer }, (_state, { to, amount }, context): void => {
        context.send(bank.commands.take, { to, amount: amount / 100 });
      }),
      passPlain: command({ input: Plain }, (_state, transfer, context): void => {
        context.send(bank.commands.take, transfer);
      }),
      take: command({ input: Transfer }, (state, { amount }) => note(state, amount)),
    },
    queries: { notes: query({}, (state) => state.notes) },
  });
  await using cluster = await testCluster({ nodes: 1, machines: { bank } });
  const service = cluster.node().service(bank);
  for (const [at, name] of (['pass', 'passBack', 'passPlain'] as const).entries())
    await service[name]({ to: 'bob', amount: at + 1 }, { waitForMessages: true });
  assert.deepEqual(await service.notes(), [200, 300]);
});

test('a replica remembers the origins of only so many messages, and few values of each', () => {
  const origins: Origins = new Map();
  const origin = { key: '', command: 'pass', values: [] };
  for (let position = 0; position <= originLimits.countMax; position++)
    noteOrigin(origins, position, origin);
  assert.deepEqual([origins.has(0), origins.has(originLimits.countMax)], [false, true]);
  const input = { text: 'x'.repeat(100), numbers: Array.from({ length: 1_000 }, (_, at) => at) };
  assert.deepEqual(valuesIn(input), input.numbers.slice(0, originLimits.valuesMax - 3));
});

test('a message is converted once if its sender shares only harmless changes with the receiver', async () => {
  // `Transfer` rejects its own output here, which must not make the trimming suspect.
  const pay = z.object({ to: z.string().trim(), amount: z.number() });
  const bank = bankWith({ pay, take: Transfer });
  await using cluster = await testCluster({ nodes: 1, machines: { bank } });
  await cluster.node().service(bank).pay({ to: 'bob', amount: 21 });
  await cluster.advance(1_000);
  assert.deepEqual(await cluster.node().service(bank).notes(), [{ to: 'bob', amount: 2_000 }]);
});

test('a schema that leaves rejections unhandled fails only its message', async () => {
  const isLink = async (text: string): Promise<boolean> => new URL(text).host !== '';
  const later = z.string().refine(isLink).refine(isLink);
  for (const schema of [
    later,
    z
      .string()
      .transform(async (text) => text)
      .pipe(later),
  ]) {
    const post = postWith(schema);
    await using cluster = await testCluster({ nodes: 1, machines: { post } });
    const { pass, notes } = cluster.node().service(post);
    for (const text of ['no link', 'nats://a', 'none']) await pass(text, { waitForMessages: true });
    assert.deepEqual(await notes(), ['nats://a']);
    assert.equal((await cluster.node().failedMessages(post)).length, 2);
  }
});

test('a new schema that throws for a pending timer blocks the switch, and ends no node', async () => {
  const first = bankWith({ take: Transfer });
  const pass = command({ input: z.number().refine(async () => assert.fail('a bug')) }, note);
  const second = defineMachine({
    name: 'bank',
    version: 2,
    previous: first,
    initial: () => ({ notes: [] as unknown[] }),
    commands: { pass },
  });
  const replica = second() as Required<StateMachine>;
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
  await replica.apply([
    { ...place, ...first.encode({ name: 'pay', input: { to: '', amount: 2 } }) },
  ]);
  await assert.rejects(async () => replica.tryVersion(2), /cannot check at once/);
  await setImmediate();
});

test('a schema that hangs delays only the later messages of its key, and then fails its own', async () => {
  const never = new Promise<boolean>(() => {});
  const post = postWith(z.string().refine(async (text) => !text.endsWith('?') || (await never)));
  await using cluster = await testCluster({ nodes: 1, machines: { post } });
  const { pass, notes } = cluster.node().service(post);
  for (const text of ['a1', 'a2?', 'a3', 'b1']) await pass(text);
  await cluster.advance(1_000);
  assert.deepEqual(await notes(), ['a1', 'b1']);
  await cluster.advance(messageLimits.schemaMsMax);
  assert.deepEqual(await notes(), ['a1', 'b1', 'a3']);
  const [failed, ...others] = await cluster.node().failedMessages(post);
  assert.match(String(failed?.refusal.details), /its schema has given no answer within 5/);
  assert.deepEqual([failed?.input, others], ['a2?', []]);
});

test('asynchronous schemas run 256 at a time, and their messages keep their order (slow)', async () => {
  const answers: (() => void)[] = [];
  const validate = (value: unknown): Promise<{ value: unknown }> =>
    new Promise((resolve) => answers.push(() => resolve({ value })));
  const post = postWith({ '~standard': { version: 1, vendor: 'test', validate } });
  await using cluster = await testCluster({ nodes: 1, machines: { post } });
  const { pass, notes } = cluster.node().service(post);
  const texts = Array.from({ length: 300 }, (_, at) => `a${at}`);
  await Promise.all(texts.map((text) => pass(text)));
  await cluster.advance(200);
  // The first call has only shown that the schema is asynchronous.
  assert.equal(answers.length, 1 + 256);
  for (let round = 0; round < 2; round++) {
    for (const answer of answers.splice(0).reverse()) answer();
    await cluster.advance(200);
  }
  assert.deepEqual(await notes(), texts);
});

test('a schema that blocks the thread is broken off (slow)', async (t) => {
  const usual = { ...messageLimits };
  t.after(() => Object.assign(messageLimits, usual));
  Object.assign(messageLimits, { schemaMsMax: 1_000 });
  const post = postWith(z.string().regex(/^(a+)+$/));
  await using cluster = await testCluster({ nodes: 1, machines: { post } });
  const { pass, notes } = cluster.node().service(post);
  await Promise.all(['a', `${'a'.repeat(64)}!`, 'aa'].map((text) => pass(text)));
  await cluster.advance(2_000);
  assert.deepEqual(await notes(), ['a', 'aa']);
  assert.equal((await cluster.node().failedMessages(post)).length, 1);
});

test('while a switch is held, an invalid message fails, and that of a workflow comes back', async () => {
  const first = postWith(z.string());
  const second = defineMachine({
    name: 'post',
    version: 2,
    previous: first,
    initial: () => ({ notes: [] as unknown[] }),
    commands: { ...first.commands, keep: note },
    queries: first.queries,
  });
  type Asked = readonly [command: string, input: unknown, version?: number];
  const caller = defineMachine({
    name: 'caller',
    initial: () => ({ codes: [] as string[] }),
    commands: {
      ask: (_state, [command, input, _version]: Asked, context) => {
        const address = { service: 'post', command, _version };
        context.send(address, input, { onReply: 'hear' });
      },
      hear: (state, _tag: undefined, { refusal }) => void state.codes.push(refusal?.code ?? 'done'),
    },
    queries: { codes: (state) => state.codes },
  });
  const machines = { caller, post: second };
  await using cluster = await testCluster({ nodes: 1, machines, holdVersions: { post: 1 } });
  const { ask, codes } = cluster.node().service(caller);
  const all: Asked[] = [
    ['take', 1],
    ['keep', 'x', 2],
    ['burn', 'x', 3],
    ['burn', 'x', 2],
    ['take', 'y', 3],
  ];
  for (const asked of all) await ask(asked, { waitForMessages: true });
  assert.deepEqual(await codes(), [
    'INVALID_ARGUMENT',
    '_TOO_EARLY',
    '_TOO_EARLY',
    'MACHINE_VERSION',
    'done',
  ]);
  assert.deepEqual(await cluster.node().service(second).notes(), ['y']);
});
