// After a stop signal, no caller of the `fetch` handler can keep its framework's server open.

import assert from 'node:assert/strict';
import process from 'node:process';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { systemClock } from '../time/system-clock.ts';
import { FetchHandler } from './fetch-handler.ts';

test('a caller that polls keeps its connection until the stop signal, and no longer', async (t) => {
  const listen = t.mock.method(process, 'prependOnceListener', () => process);
  t.mock.method(process, 'kill', () => true);
  const type = 'text/event-stream';
  const events = { type, headers: { 'content-type': type }, stream: Readable.from([]) };
  const handler = new FetchHandler({
    sharing: { origins: [], optionName: 'origins', pathHeads: new Set() },
    isGuarded: true,
    stalledMs: 1_000,
    clock: systemClock,
    async handle({ url, send }) {
      await send({ status: 200, ...(url === '/events' ? events : { body: '' }) });
    },
  });
  const connectionOf = async (path: string) =>
    (await handler.answer(new Request(`http://localhost${path}`))).headers.get('connection');
  await connectionOf('/events');
  assert.equal(await connectionOf('/poll'), null);
  const onSignal = listen.mock.calls[0]?.arguments[1] as unknown as (signal: string) => void;
  onSignal('SIGINT');
  assert.equal(await connectionOf('/poll'), 'close');
});
