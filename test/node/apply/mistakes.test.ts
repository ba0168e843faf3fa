// Mistakes of the application are told: a bug in `apply`, and an option of a write or read that
// does not exist.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { thresholds } from '../../../src/base/thresholds.ts';
import { defineMachine } from '../../../src/index.ts';
import { bugLogLimits } from '../../../src/node/api/diagnosis/bugs.ts';
import { warnedNamesMax } from '../../../src/node/shared/unknown-options.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

const bank = defineMachine({
  initial: () => ({ paid: 0 }),
  apply(state, amount: number) {
    if (amount === 0) throw new Error('nothing to pay');
    if (amount < 0) throw new TypeError(`bug ${amount}`);
    state.paid += amount;
  },
});

async function opened() {
  const cluster = nodeCluster({
    nodes: 1,
    machine: () => bank(),
    settings: { tickMs: 10_000, proposalTimeoutMs: 60_000 },
  });
  await cluster.openAll();
  await cluster.run(300_000);
  const node = cluster.node('a');
  return Object.assign(cluster, {
    pay: (amount: number, options = {}) => node.partition(1, bank).replicate(amount, options),
    paid: () => cluster.drive(node.partition(1, bank).read(({ paid }) => paid)),
    logged: (wanted: string) => cluster.seat('a').observed.filter(({ name }) => name === wanted),
  });
}

test('a bug in apply is logged with its stack, counted, and a finding for an hour; a refusal is none of these', async () => {
  await using cluster = await opened();
  const node = cluster.node('a');
  await cluster.driveFailure(cluster.pay(0));
  assert.deepEqual([cluster.logged('apply-bug'), node.report().findings], [[], []]);
  for (const amount of [-1, -1, -1]) await cluster.driveFailure(cluster.pay(amount));
  const [event, repeated] = cluster.logged('apply-bug');
  assert.match(String(event?.fields?.stack), /^TypeError: bug -1\n.*mistakes\.test\.ts/);
  assert.deepEqual([event?.level, repeated], ['error', undefined]);
  assert.equal(node.metrics().find(({ name }) => name.endsWith('apply.bugs'))?.points[0]?.value, 3);
  const [finding] = node.report().findings;
  assert.equal(finding?.cause, 'apply-bug');
  assert.match(finding.evidence[0] ?? '', /^in partition 1 3 times on a, .*TypeError: bug -1$/);
  await cluster.run(thresholds.bugMs);
  assert.deepEqual(node.report().findings, []);
});

test('a bug with ever new messages does not flood the log', async () => {
  await using cluster = await opened();
  const payments = Array.from({ length: 50 }, (_, count) => cluster.pay(-1 - count));
  await cluster.drive(Promise.allSettled(payments));
  assert.equal(cluster.logged('apply-bug').length, bugLogLimits.messagesMax);
});

test('a misspelt option that decides the effect of a write is refused with the real name', async () => {
  await using cluster = await opened();
  const misspelt = {
    idempotency_key: 'idempotencyKey',
    idempotencykey: 'idempotencyKey',
    idempotenceKey: 'idempotencyKey',
    autocommit: 'autoCommit',
    sequense: 'sequence',
  };
  for (const [given, meant] of Object.entries(misspelt)) {
    const options = { [given]: false, ...(meant === 'sequence' && { idempotencyKey: 'k' }) };
    const { code, message } = await cluster.driveFailure(cluster.pay(5, options));
    assert.deepEqual(
      [code, message],
      [
        'INVALID_ARGUMENT',
        `a write has no option ${given}; nothing was written. Did you mean ${meant}?`,
      ],
    );
  }
  assert.equal(await cluster.paid(), 0);
});

test("a caller's own properties do not stop a write by resembling an option", async () => {
  await using cluster = await opened();
  const names = ['timeout', 'ticket', 'fingerprint', 'fees', 'Retry', 'autocommit', 'sequences'];
  for (const name of names) await cluster.drive(cluster.pay(1, { [name]: 1 }));
  assert.equal(await cluster.paid(), names.length);
  assert.deepEqual(
    cluster.logged('option-unknown').map(({ fields }) => fields.option),
    names,
  );
  await cluster.driveFailure(cluster.pay(1, { autocommit: false }));
  const deciding = cluster.node('a').commit('a ticket', { idempotency_key: 'k' } as never);
  assert.doesNotMatch((await cluster.driveFailure(deciding)).message, /Did you mean/);
});

test('other unknown options are written, with one warning each', async () => {
  await using cluster = await opened();
  const own = { traceId: 'x', timeout: 5, timeoutMs: 50_000, idempotency_key: undefined };
  for (let count = 0; count < 3; count++) await cluster.drive(cluster.pay(1, own));
  assert.equal(await cluster.paid(), 3);
  assert.deepEqual(
    cluster.logged('option-unknown').map(({ fields }) => fields),
    [{ option: 'traceId' }, { option: 'timeout' }],
  );
  for (let count = 0; count < 100; count++)
    await cluster.drive(cluster.pay(1, { [`own${count}`]: 1 }));
  assert.equal(cluster.logged('option-unknown').length, warnedNamesMax);
});

test('a write to partition 0 takes effect, with one warning', async () => {
  await using cluster = await opened();
  await cluster.drive(cluster.pay(1));
  assert.deepEqual(cluster.logged('system-partition-written'), []);
  for (const data of ['x', 'y']) await cluster.drive(cluster.node('a').replicate(0, 'mine', data));
  const [event, repeated] = cluster.logged('system-partition-written');
  assert.deepEqual([event?.level, repeated], ['warn', undefined]);
  assert.match(String(event?.fields.advice), /your partitions begin at 1/);
});

test('a checkpoint warns of unknown options, and a write still refuses the misspelt one', async () => {
  await using cluster = await opened();
  const options = { timeout: 5, timeoutMs: 50_000, idempotencyKey: 'k' };
  for (let count = 0; count < 2; count++)
    await cluster.drive(cluster.node('a').checkpoint(1, options));
  const misspelt = { idempotency_key: 'k' };
  await cluster.drive(cluster.node('a').checkpoint(1, misspelt as never));
  assert.deepEqual(
    cluster.logged('option-unknown').map(({ fields }) => fields),
    [{ option: 'timeout' }, { option: 'idempotencyKey' }, { option: 'idempotency_key' }],
  );
  const { code } = await cluster.driveFailure(cluster.pay(1, misspelt));
  assert.equal(code, 'INVALID_ARGUMENT');
});

test('every kind of read warns of an unknown option, and a command refuses a misspelt one', async () => {
  const till = defineMachine({
    initial: () => ({ paid: 0 }),
    commands: { pay: (state, amount: number) => (state.paid += amount) },
    queries: { paid: ({ paid }) => paid },
  });
  await using cluster = nodeCluster({ nodes: 1, machine: () => till() });
  await cluster.openAll();
  await cluster.leader();
  const node = cluster.node('a');
  const request = new Uint8Array(1);
  const reads: readonly ((options: object) => Promise<unknown>)[] = [
    (options) => node.read(1, options),
    (options) => node.query(1, request, options),
    (options) => node.query(1, request, { ...options, replica: 'a' }),
    (options) => node.route('key').read(() => 0, options),
    (options) => node.route('key').query(request, options),
    (options) => node.partition(1, till).read(() => 0, options),
    (options) => node.route('key', till).read(() => 0, options),
    (options) => node.service(till).paid(undefined, options),
  ];
  // The queries fail later, because their request is no call.
  for (const [at, read] of reads.entries())
    await cluster.drive(Promise.allSettled([read({ [`option${at}`]: 1 })]));
  const { observed } = cluster.seat('a');
  assert.deepEqual(
    observed.filter(({ name }) => name === 'option-unknown').map(({ fields }) => fields.option),
    reads.map((_, at) => `option${at}`),
  );
  const paying = node.service(till).pay(5, { idempotency_key: 'k' } as never);
  assert.match((await cluster.driveFailure(paying)).message, /Did you mean idempotencyKey/);
  assert.equal(await cluster.drive(node.service(till).paid()), 0);
});

test('a read warns once, even of a misspelt option, which excuses no misspelling in a write', async () => {
  await using cluster = await opened();
  const read = (options: object) => cluster.node('a').read(1, options);
  const own = { idempotency_key: 'k', timeout: 5, consistancy: undefined };
  for (let count = 0; count < 3; count++) await cluster.drive(read(own));
  assert.deepEqual(
    cluster.logged('option-unknown').map(({ fields }) => fields),
    [{ option: 'idempotency_key' }, { option: 'timeout' }],
  );
  await cluster.driveFailure(cluster.pay(1, { idempotency_key: 'k' }));
  await cluster.drive(cluster.pay(1, { consistancy: 'local' }));
});
