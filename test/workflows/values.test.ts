// Values and errors arrive as they left, and a bug is reported with its stack.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { systemClock } from '../../src/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { errorOf, isBug, problemLimits, problemOf } from '../../src/workflows/problems.ts';
import { Reporter, warningLimits } from '../../src/workflows/worker/error-reports.ts';
import { portCluster, portTokens } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';
import { reached, sharedStage } from './support.ts';

const stage = sharedStage();

test('a Buffer and a Uint8Array stay what they are, also in a replay through the client (slow)', async (t) => {
  await using cluster = await portCluster({
    a: { machines: { workflows: workflowMachine } },
  });
  const client = createClient({ urls: [cluster.url('a')], token: portTokens.full });
  t.after(() => client.close());
  await using flows = openWorkflows(client);
  const bytes = {
    z: Buffer.from('a'),
    a: [new Uint8Array([1]), new Map([['b', Buffer.from('b')]])],
  };
  const child = defineWorkflow('child', async (_flow, input: unknown) => input);
  const files = defineWorkflow('files', async (flow, input: unknown) => [
    input,
    await flow.step('render', () => bytes),
    await flow.child('child', child, bytes),
    await flow.waitFor('upload'),
  ]);
  const first = flows.work([files, child]);
  const id = await flows.start(files, bytes);
  await until('it waits', async () => (await flows.inspect(files, id))?.waitsFor === 'upload');
  await first.stop();
  await flows.signal(files, id, 'upload', bytes);
  await using elsewhere = openWorkflows(client);
  const result = flows.result(files, id);
  elsewhere.work([files]);
  assert.deepEqual(await result, [bytes, bytes, bytes, bytes]);
});

test('the error of a step keeps its class and plain properties, up to its parent and caller (slow)', async () => {
  const properties = { code: 11_000, status: 409, isFinal: true };
  const insert = (): never => {
    throw Object.assign(new RangeError('duplicate key'), properties, {
      request: { password: 'x' },
    });
  };
  const signUp = defineWorkflow('sign-up', (flow) => flow.step('insert', insert, { attempts: 1 }));
  const seenCause = (error: unknown): unknown => {
    const { cause } = error as Error;
    return [cause instanceof RangeError, { ...(cause as object) }];
  };
  const parent = defineWorkflow('parent', (flow) =>
    flow.child('sign-up', signUp, undefined).catch(seenCause),
  );
  stage.work(signUp, parent);
  const expected = [true, { name: 'RangeError', ...properties }];
  assert.deepEqual(await stage.flows.run(parent), expected);
  assert.deepEqual(await stage.flows.run(signUp).catch(seenCause), expected);
});

test('the error of a step keeps the codes of its first causes, also in a replay', async () => {
  const socket = Object.assign(new Error('reset', { cause: new Error('deep') }), { code: 104 });
  const request = Object.assign(new Error('closed', { cause: socket }), { code: 'UND_ERR_SOCKET' });
  const fetching = new TypeError('fetch failed', { cause: request });
  const chain = (error: Error & { code?: unknown }): unknown[] => [
    error.code ?? error.name,
    ...(error.cause instanceof Error ? chain(error.cause) : []),
  ];
  const quote = defineWorkflow('quote', async (flow) => {
    const ask = () => Promise.reject(new Error('no quote', { cause: fetching }));
    const seen = await flow.step('ask', ask, { attempts: 1 }).catch(chain);
    await flow.waitFor('go');
    return seen;
  });
  const first = stage.work(quote);
  const id = await stage.flows.start(quote);
  await reached(stage, [quote, id], 'waiting');
  await first.stop();
  stage.work(quote);
  await stage.flows.signal(quote, id, 'go');
  const expected = ['Error', 'TypeError', 'UND_ERR_SOCKET', 104];
  assert.deepEqual(await stage.flows.result(quote, id), expected);
});

test('the copy of an error that is thrown again does not repeat its causes', () => {
  const problem = problemOf(new TypeError('fetch failed', { cause: new Error('reset') }));
  assert.equal(problemOf(errorOf(problem)).message, 'fetch failed; caused by reset');
});

test('a fetch whose connection breaks is no bug, but one with a wrong URL is (slow)', async (t) => {
  const answers = ['', 'HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf'];
  const server = createServer((socket) => {
    socket.on('error', () => {}).once('data', () => socket.end(answers.shift() ?? ''));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const verdictOf = async (target: string): Promise<unknown> => {
    const reading = fetch(target).then((response) => response.text());
    const problem = await reading.then(() => assert.fail('it has succeeded'), problemOf);
    return [problem.name, isBug(problem)];
  };
  assert.deepEqual(await verdictOf(url), ['TypeError', false], 'before the answer');
  assert.deepEqual(await verdictOf(url), ['TypeError', false], 'within the body');
  assert.deepEqual(await verdictOf('no URL'), ['TypeError', true]);
});

test('a TypeError is a bug unless its cause has a code and is no bug itself', () => {
  const isBugWith = (cause: unknown, Class = TypeError): boolean =>
    isBug(problemOf(new Class('failed', { cause })));
  const refused = Object.assign(new AggregateError([]), { code: 'ECONNREFUSED' });
  assert.equal(isBugWith(refused), false);
  assert.equal(isBugWith(refused, RangeError), true);
  assert.equal(isBugWith(undefined), true);
  assert.equal(isBugWith(new Error('unknown scheme')), true);
  assert.equal(isBugWith(Object.assign(new Error('no'), { code: 'INVALID_ARGUMENT' })), true);
});

test('an error keeps a bounded number of short properties, and always its code', () => {
  const many = Object.fromEntries(Array.from({ length: 50 }, (_, at) => [`field ${at}`, at]));
  const { fields = {} } = problemOf({ message: 'no', body: 'x'.repeat(300), ...many, code: 7 });
  assert.deepEqual(
    [Object.keys(fields).length, fields.code, fields.body],
    [problemLimits.fieldsMax, 7, undefined],
  );
});

function customerOf(order: { customer?: { id: string } }): string {
  return (order.customer as { id: string }).id;
}
const buggy = defineWorkflow('buggy', async (flow) =>
  customerOf(await flow.step('load', () => ({}))),
);

test('onError gets the place of a bug in a function', async () => {
  stage.work(buggy);
  await reached(stage, [buggy, await stage.flows.start(buggy)], 'failed');
  assert.match(stage.errors[0]?.stack ?? '', /Cannot read properties.*\n\s+at customerOf /);
});

test('without onError, a bug is one warning with its stack', async (t) => {
  const warnings = t.mock.method(process, 'emitWarning', () => {}).mock;
  stage.flows.work([buggy]);
  for (const id of ['a', 'b']) await assert.rejects(stage.flows.run(buggy, undefined, { id }));
  assert.equal(warnings.callCount(), 1);
  assert.match(
    JSON.stringify(warnings.calls[0]?.arguments),
    /buggy\/a.*Cannot read.*at customerOf /,
  );
});

test('a worker warns of a bounded number of places at a time', (t) => {
  const warnings = t.mock.method(process, 'emitWarning', () => {}).mock;
  const reporter = new Reporter({ ...systemClock, monotonicMs: () => 0 }, undefined);
  for (let at = 0; at < 2 * warningLimits.placesMax; at++)
    reporter.reportRunError({ error: new Error('no'), run: `w${at}/a`, isWarning: true });
  assert.equal(warnings.callCount(), warningLimits.placesMax);
});
