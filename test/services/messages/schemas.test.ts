// The schemas of messages: each converts an input once, and a faulty one fails only its message.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import * as v from 'valibot';
import { z } from 'zod';
import {
  command,
  defineMachine,
  query,
  type Schema,
  type StateMachine,
} from '../../../src/index.ts';
import { messageLimits } from '../../../src/services/service/message-formats.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { testCluster } from '../../support/seeded-cluster.ts';

type Run = (state: { notes: unknown[] }, input: unknown) => void;

const note: Run = (state, input) => void state.notes.push(input);

/**
 * `take` has the schema. `pass` sends it a string from any key, which is the text's first letter.
 */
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

type Payment = { readonly to: string; readonly amount: number };

/** `pay` sends `take` what `sent` makes of its input. `later` does so by way of a timer. */
function bankWith(
  schemas: { readonly pay?: Schema; readonly take: Schema },
  sent = ({ to, amount }: Payment): Payment => ({ to, amount }),
) {
  const [pay, take] = [schemas.pay, schemas.take] as Schema<Payment>[];
  const bank = defineMachine({
    name: 'bank',
    initial: () => ({ notes: [] as unknown[] }),
    commands: {
      pay: command({ ...(pay && { input: pay }) }, (_state, payment: Payment, context): void => {
        context.send(bank.commands.take, sent(payment));
      }),
      later: (_state, payment: Payment, context): void => {
        context.setTimer('', { afterMs: 1 }, 'pay', payment);
      },
      take: command({ ...(take && { input: take }) }, (state, input: Payment) =>
        note(state, input),
      ),
    },
    queries: { notes: query({}, (state) => state.notes) },
  });
  return bank;
}

const shared = { pay: Transfer, take: Transfer };

for (const [name, schemas] of Object.entries({
  'the same schema': shared,
  'a shared field': { pay: Transfer.extend({ memo: z.string() }), take: Transfer },
  'an equal field': {
    pay: v.object({ memo: v.string(), to: v.string(), amount: valibotEuros() }),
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
    assert.equal(failed?.refusal.code, 'CONVERTED_TWICE');
    assert.match(String(failed?.refusal.details), /converts amount, .* only checks it: z\.number/);
    await assert.rejects(node.retryFailedMessage(bank, failed?.id ?? ''), /is not retried/);
    assert.deepEqual(await node.service(bank).notes(), []);

    const checking = bankWith({ ...schemas, take: z.object({ amount: z.int() }) });
    const mended = await cluster.restart('a', { machines: { bank: checking } });
    await mended.retryFailedMessage(checking, failed?.id ?? '');
    await cluster.settle();
    assert.deepEqual(await mended.service(checking).notes(), [{ amount: 300 }]);
  });

const Plain = z.object({ to: z.string().trim(), amount: z.number() });
const Cents = z.number().transform(toCents);
const many = (value: unknown) =>
  Object.fromEntries(Array.from({ length: 80 }, (_, at) => [`field${at}`, value]));

const TextCents = z.coerce.number().transform((it) => 100 * it);
const Day = z.string().transform((text) => new Date(text));
/** The schema of a receiver, what it is sent, and what it gets; nothing if the message fails. */
const cases: Record<string, readonly [Schema, unknown, unknown?]> = {
  'a computed amount': [Transfer, { to: 'bob', amount: 290 }],
  'an amount that the schema would not take again': [Euros, 290],
  'a whole input': [Cents, 3],
  'an amount after many trimmed fields': [
    z.object({ ...(many(z.string().trim()) as object), amount: Cents }),
    { ...many(' a'), amount: 3 },
  ],
  'an amount before a trimmed item of its list': [
    z.array(z.union([Cents, z.string().trim()])),
    [3, ' a'],
  ],
  'an amount beside a change of type': [
    z.object({ amount: Cents, on: Day }),
    { amount: 3, on: '2020' },
  ],
  'an amount that also changes its type': [TextCents, '290'],
  'an amount in a Map of dates': [
    z.map(z.string(), z.object({ amount: Cents, on: Day })),
    new Map([['bob', { amount: 3, on: '2020' }]]),
  ],
  'an amount that changes its type, beside a date': [
    z.object({ on: Day, amount: TextCents }),
    { on: '2020', amount: '290' },
  ],
  'an amount before a changed text in a tuple, beside a date': [
    z.object({ on: Day, pay: z.tuple([Cents, z.string().toUpperCase()]) }),
    { on: '2020', pay: [290, 'eur'] },
  ],
  'an amount before a changed key of a Map, beside a date': [
    z.object({ on: Day, pay: z.map(z.string().toLowerCase(), Cents) }),
    {
      on: '2020',
      pay: new Map([
        ['Bob', 290],
        ['Eve', 0],
      ]),
    },
  ],
  'an amount after many trimmed fields, beside a date': [
    z.object({ ...(many(z.string().trim()) as object), amount: Euros, on: Day }),
    { ...many(' a'), amount: 290, on: '2020' },
  ],
  'such an amount after many dates': [
    z.object({ days: z.record(z.string(), Day), more: z.object({ amount: TextCents }) }),
    { days: many('2020'), more: { amount: '290' } },
  ],
  'such amounts before a zero, beside a date': [
    z.object({ on: Day, amounts: z.array(TextCents) }),
    { on: '2020', amounts: [...Array<string>(70).fill('290'), '0'] },
  ],
  'such amounts in tuples with other numbers': [
    z.array(z.tuple([TextCents, z.string().transform(Number)])),
    Array.from({ length: 40 }, () => ['290', '1']),
  ],
  'a list that the schema sorts by its dates': [
    z
      .array(z.object({ on: Day, note: z.string() }))
      .transform((all) => all.toSorted((one, other) => +one.on - +other.on)),
    [
      { on: '2021', note: 'b' },
      { on: '2020', note: 'a' },
    ],
    [
      { on: new Date('2020'), note: 'a' },
      { on: new Date('2021'), note: 'b' },
    ],
  ],
  'changed keys of a Map, beside a date': [
    z.object({ on: Day, pay: z.map(z.string().toLowerCase(), z.number()) }),
    { on: '2020', pay: new Map([['Bob', 290]]) },
    { on: new Date('2020'), pay: new Map([['bob', 290]]) },
  ],
  'a null that the schema takes for a missing value': [
    z.object({
      limit: z
        .number()
        .nullable()
        .default(10)
        .transform((it) => it ?? undefined),
    }),
    { limit: null },
    {},
  ],
  'a text that becomes an object without a prototype': [
    z
      .unknown()
      .transform((it): unknown =>
        Object.assign(Object.create(null), typeof it === 'string' ? { it } : it),
      ),
    'a',
    { it: 'a' },
  ],
  'changes of type in a Map and a Set': [
    z.map(z.string(), z.set(Day)),
    new Map([['bob', new Set(['2020'])]]),
    new Map([['bob', new Set([new Date('2020')])]]),
  ],
  'a change of type that can be repeated': [z.coerce.number(), '290', 290],
  'a trimmed text': [Plain, { to: ' bob', amount: 3 }, { to: 'bob', amount: 3 }],
  'a default': [z.object({ amount: z.number().default(3) }), {}, { amount: 3 }],
  'a value that the conversion keeps': [Cents, 0, 0],
  'a change of type beside a trimmed text': [
    z.object({ to: z.string().trim(), amount: z.string().transform(Number) }),
    { to: ' bob', amount: '3' },
    { to: 'bob', amount: 3 },
  ],
};

for (const [name, [take, sent, expected]] of Object.entries(cases))
  test(`a message with ${name} ${expected === undefined ? 'fails' : 'passes'}`, async () => {
    const bank = bankWith({ take }, () => sent as Payment);
    await using cluster = await testCluster({ nodes: 1, machines: { bank } });
    const node = cluster.node();
    await node.service(bank).pay({ to: '', amount: 0 }, { waitForMessages: true });
    const codes = (await node.failedMessages(bank)).map(({ refusal }) => refusal.code);
    assert.deepEqual(
      [await node.service(bank).notes(), codes],
      expected === undefined ? [[], ['CONVERTED_TWICE']] : [[expected], []],
    );
  });

test('a schema runs a bounded number of times for a message, and fewer for a long one', async () => {
  const counts: number[] = [];
  for (const note of ['', 'x'.repeat(60_000)]) {
    let count = 0;
    const counted = z.string().refine(() => ++count > 0);
    const take = z.object({ note: counted, days: z.record(z.string(), Day) });
    const sent: unknown = { note, days: many('2020') };
    const bank = bankWith({ take }, () => sent as Payment);
    await using cluster = await testCluster({ nodes: 1, machines: { bank } });
    await cluster.node().service(bank).pay({ to: '', amount: 0 }, { waitForMessages: true });
    counts.push(count);
  }
  assert.deepEqual(counts, [2 + 64, 2 + 8]);
});

test('the call of a workflow is converted like that of any caller', async () => {
  const bank = bankWith({ take: Transfer });
  await using cluster = await testCluster({
    nodes: 1,
    machines: { bank, workflows: workflowMachine },
  });
  await using workflows = openWorkflows(cluster.node());
  const payment = defineWorkflow('payment', async (flow) => {
    await flow.call('take', bank.commands.take, { to: 'bob', amount: 3 });
  });
  workflows.work([payment]);
  await workflows.run(payment, undefined);
  assert.deepEqual(await cluster.node().service(bank).notes(), [{ to: 'bob', amount: 300 }]);
});

const isLink = async (text: string): Promise<boolean> => new URL(text).host !== '';

for (const [name, input] of Object.entries({
  'a refinement': z.string().refine(isLink),
  'a function that returns a promise': z.string().superRefine((text) => isLink(text) as never),
  'a transform in a union': z.union([z.number(), z.string().transform(isLink)]),
  'a lazy schema': z.lazy(() => z.string().refine(isLink).refine(isLink)),
}))
  test(`${name} that throws later fails only its call or query`, async () => {
    const options = { input: z.object({ links: z.array(input).optional() }) };
    const links = defineMachine({
      initial: () => ({}),
      commands: { keep: command(options, () => 'kept') },
      queries: { find: query(options, () => 'found') },
    });
    await using cluster = await testCluster({ nodes: 1, machines: { links } });
    const { keep, find } = cluster.node().service(links);
    assert.equal(await keep({}), 'kept');
    for (const call of [keep, find])
      await assert.rejects(call({ links: ['no link'] }), { code: 'INVALID_ARGUMENT' });
    // The test runner fails a test during which a rejection is unhandled.
    await setImmediate();
    assert.equal(await find({ links: ['nats://a'] }), 'found');
  });

test('a schema that leaves rejections unhandled fails only its message', async () => {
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
  const pay = command({ input: Plain.refine(async () => assert.fail('a bug')) }, note);
  const second = defineMachine({
    name: 'bank',
    version: 2,
    previous: first,
    initial: () => ({ notes: [] as unknown[] }),
    commands: { pay },
  });
  const replica = second() as Required<StateMachine>;
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
  await replica.apply([
    { ...place, ...first.encode({ name: 'later', input: { to: '', amount: 2 } }) },
  ]);
  await assert.rejects(async () => replica.tryVersion(2), /cannot check at once/);
  await setImmediate();
});

test('a schema that hangs delays only the later messages of its key, and then fails its own (slow)', async () => {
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
