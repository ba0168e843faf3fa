// A query that may hold one node is not spread over a quorum, and its caller is never told of a
// write.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Sent,
  type Step,
  scripted,
} from '../../../test/support/scripted-client.ts';
import { packValue } from '../protocol/values.ts';
import { suspicionMs } from './slow-query-failover.ts';

const silent: Step = ({ init: { signal } }) =>
  new Promise((_, reject) =>
    signal?.addEventListener('abort', () => reject(signal.reason as Error)),
  );
const outcome = { result: packValue(7), isQuery: true };
const answering: Step = () => Response.json(outcome);
const tooLong = failing('READ_TIMEOUT', { partitionId: 1, query: 'report', stoppedBy: 'brevity' });

/** Says every second that it works, for so many seconds. Then it sends `last`, or nothing. */
function working(seconds: number, last?: object): Step {
  return ({ init: { signal } }) => {
    let count = 0;
    const body = new ReadableStream<Uint8Array>({
      start(controller) {
        const beat = (): void => {
          if (signal?.aborted) return;
          controller.enqueue(Uint8Array.of(10));
          if (++count <= seconds) setTimeout(beat, 1_000);
          else if (last !== undefined) {
            controller.enqueue(new TextEncoder().encode(JSON.stringify(last)));
            controller.close();
          }
        };
        signal?.addEventListener('abort', () => controller.error(signal.reason));
        beat();
      },
    });
    return new Response(body, { status: 202 });
  };
}

/** Lets time pass in small steps until a call has ended, so that a stream keeps up with it. */
function virtualTime(t: TestContext): <Result>(call: Promise<Result>) => Promise<Result> {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', () => 0);
  return async (call) => {
    const ended = Promise.allSettled([call]);
    while (!(await Promise.race([ended, nextTurn(false)]))) t.mock.timers.tick(50);
    return await call;
  };
}

function fieldsOf({ init }: Sent): Record<string, unknown> {
  return JSON.parse(new TextDecoder().decode(init.body as Uint8Array)) as Record<string, unknown>;
}

function reporting(steps: readonly Step[]) {
  const { client, sent } = scripted(steps);
  const service = client.service('blog') as {
    report: (input?: undefined, options?: { timeoutMs: number }) => Promise<unknown>;
  };
  const asked = (): string[] =>
    sent.map((each) => `${each.server}${fieldsOf(each).isBrief ? ' briefly' : ''}`);
  return { report: service.report, sent, asked };
}

test('a quick query fails over from a silent server', async (t) => {
  const drive = virtualTime(t);
  const { report, asked } = reporting([silent, answering]);
  assert.equal(await drive(report()), 7);
  assert.equal(await drive(report()), 7);
  assert.deepEqual(asked(), ['a', 'b briefly', 'b']);
});

test('a query that holds a server gets no other, even when it is repeated', async (t) => {
  const drive = virtualTime(t);
  const { report, asked } = reporting([
    (sent) => (fieldsOf(sent).isBrief ? tooLong : silent)(sent),
  ]);
  const tooSlow = { code: 'READ_TIMEOUT', mayHaveCommitted: false };
  await assert.rejects(drive(report()), tooSlow);
  assert.deepEqual(asked(), ['a', 'b briefly']);
  await assert.rejects(drive(report()), tooSlow);
  assert.deepEqual(
    asked().filter((each) => !each.includes('briefly')),
    ['a', 'a'],
  );
});

test('a suspicion ends when its server refuses connections, or after a while', async (t) => {
  const drive = virtualTime(t);
  const isRefusing = { a: false };
  const { report, asked } = reporting([
    (sent) => {
      if (fieldsOf(sent).isBrief) return tooLong(sent);
      if (sent.server !== 'a') return answering(sent);
      return (isRefusing.a ? broken('ECONNREFUSED') : silent)(sent);
    },
  ]);
  await assert.rejects(drive(report()));
  isRefusing.a = true;
  assert.equal(await drive(report()), 7);

  const later = reporting([silent, tooLong, answering]);
  await assert.rejects(drive(later.report()));
  t.mock.timers.tick(suspicionMs);
  await drive(later.report());
  assert.deepEqual([asked().at(-1), later.asked().at(-1)], ['b', 'a']);
});

test('a server that says that it works keeps the query for all of its time', async (t) => {
  const drive = virtualTime(t);
  const { report, asked } = reporting([working(20, outcome), working(100), working(2), answering]);
  assert.equal(await drive(report()), 7);
  await assert.rejects(drive(report()), { code: 'READ_TIMEOUT', message: /query report/ });
  assert.deepEqual(asked(), ['a', 'a']);
  // This one falls silent, as a node does when the query runs on its event loop after all.
  assert.equal(await drive(report()), 7);
  assert.deepEqual(asked().slice(2), ['a', 'b briefly']);
});

test('an error after the signs of life is tried at the next server', async (t) => {
  const error = { code: 'NODE_CLOSED', message: 'closing', mayHaveCommitted: false };
  const { report, asked } = reporting([working(2, { error }), answering]);
  assert.equal(await virtualTime(t)(report()), 7);
  assert.deepEqual(asked(), ['a', 'b']);
});

test('a name gets an idempotency key only once it is known to be a command', async (t) => {
  const drive = virtualTime(t);
  const unanswered = reporting([silent]);
  await assert.rejects(drive(unanswered.report(undefined, { timeoutMs: 500 })), {
    code: 'TRANSPORT_FAILED',
    mayHaveCommitted: false,
  });
  // The node refuses a query's options for a command.
  const { report, sent } = reporting([
    failing('INVALID_ARGUMENT', { argument: 'options' }),
    silent,
  ]);
  await assert.rejects(drive(report()), { code: 'OUTCOME_UNKNOWN', mayHaveCommitted: true });
  const keyed = sent.slice(0, 2).map((each) => 'idempotencyKey' in fieldsOf(each));
  assert.deepEqual(keyed, [false, true]);
});
