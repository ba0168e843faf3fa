// Every way to a real node dates its writes: a date that is hours off is refused, and corrected.
// Slow: it opens real nodes and sockets.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { clientKeyPrefix } from '../../src/base/client-keys.ts';
import { postOnce } from '../../src/cli/remote/once.ts';
import type { Target } from '../../src/cli/remote/target.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { RequestDates } from '../../src/http/request-dates.ts';
import { command, defineMachine, openNode } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const counter = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: command({ public: true }, (state: { count: number }) => ++state.count) },
});

async function openCounter(t: TestContext, options: { sessionMs?: number } = {}) {
  const node = await openNode({
    ...options,
    data: temporaryDirectory(t),
    http: { listen: '127.0.0.1:0' },
    machines: { counter, recipes: recipeMachine },
    logger() {},
  });
  await node.waitForReady();
  let aheadMs = 0;
  Object.assign(node, { _timeMs: () => Date.now() + aheadMs });
  const { mock } = t.mock.method(RequestDates.prototype, 'admit');
  return {
    url: node.http?.url ?? '',
    /** Makes the caller's clock wrong, as after a suspension of its host. */
    async checkCorrects(write: () => Promise<unknown>): Promise<void> {
      for (const hours of [3, -3]) {
        aheadMs = hours * 3_600_000;
        mock.resetCalls();
        await write();
        await write();
        const refusals = mock.calls.map(({ error }) => error !== undefined);
        assert.deepEqual(refusals, [true, false, false]);
      }
    },
    [Symbol.asyncDispose]: () => node.close(),
  };
}

test('commands and recipes are dated on a WebSocket', async (t) => {
  await using served = await openCounter(t);
  const client = createClient({ urls: [served.url] });
  t.after(() => client.close());
  const service = client.service<typeof counter>('counter');
  const { mock } = t.mock.method(WebSocket.prototype, 'send');
  await until(async () => (await service.add()) > 0 && mock.callCount() > 0);
  await served.checkCorrects(() => service.add());
  await served.checkCorrects(() => client.queue('mails').push('hello'));
});

test('the writes of the command line are dated', async (t) => {
  await using served = await openCounter(t);
  const target = { urls: [served.url], credentials: {} } as Target;
  const body = { service: 'counter', name: 'add' };
  await served.checkCorrects(() => postOnce(target, '/v1/call', { body, timeoutMs: 60_000 }));
});

test('a plain request with an old date has no effect, and one without a date is run', async (t) => {
  await using served = await openCounter(t);
  const add = (headers: Record<string, string>) =>
    fetch(`${served.url}/v1/services/counter/add`, { method: 'POST', headers });
  const old = await add({ 'idempotency-key': 'a', 'kommander-sent-ms': `${Date.now() - 420_000}` });
  assert.match(await old.text(), /SESSION_EXPIRED/);
  assert.equal(await (await add({ 'idempotency-key': 'b' })).json(), 1);
});

test('a node with a short sessionMs refuses a request that is older than its own memory', async (t) => {
  await using served = await openCounter(t, { sessionMs: 4_000 });
  const add = (key: string, agoMs: number) =>
    fetch(`${served.url}/v1/services/counter/add`, {
      method: 'POST',
      headers: { 'idempotency-key': key, 'kommander-sent-ms': `${Date.now() - agoMs}` },
    });
  assert.match(await (await add(`${clientKeyPrefix}late`, 6_000)).text(), /SESSION_EXPIRED/);
  assert.equal(await (await add(`${clientKeyPrefix}prompt`, 0)).json(), 1);
});
