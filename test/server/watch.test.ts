// Watches over HTTP, against a real server: requests, the text of events, and the end of streams.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { ServeOptions } from '../../src/server/options/serve.ts';
import { runCommand } from '../support/command-line.ts';
import { readyServer } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';
import { eventsIn, type SeenEvent } from '../support/watch-cluster.ts';
import { assertError } from './http/support.ts';

async function open(t: TestContext, changes: Partial<ServeOptions> = {}) {
  const server = await readyServer({ partitions: 1, ...changes }, t);
  const { url } = server;
  return {
    server,
    url,
    watch: (query = '', init: RequestInit = {}) => fetch(`${url}/v1/watch${query}`, init),
    put: async (key: string, body: string | Uint8Array<ArrayBuffer>) => {
      const response = await fetch(`${url}/v1/kv/${encodeURIComponent(key)}`, {
        method: 'PUT',
        body,
      });
      return ((await response.json()) as { index: number }).index;
    },
  };
}

/** The first events besides keep-alives; then it hangs up. */
async function take({ body }: Response, count: number): Promise<SeenEvent[]> {
  let text = '';
  const events = (): SeenEvent[] => eventsIn(text).filter(({ name }) => name !== 'progress');
  for await (const piece of body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text += piece;
    if (events().length >= count) break;
  }
  assert.doesNotMatch(text, /[^\P{Cc}\n]|\u202e/u);
  return events();
}

test('keys and values arrive unchanged, whatever they contain, until the server says that it closes (slow)', async (t) => {
  const { server, watch, put } = await open(t);
  const response = await watch();
  assert.equal(response.headers.get('content-type'), 'text/event-stream');
  const value = '\ufeff🦊\r\n\nevent: delete\nid: 0\n\n\u2028\u202e';
  const key = `${value}\u001b[2J\u009b`;
  const wanted = [
    { name: 'ready' },
    { name: 'put', key, index: await put(key, value), value },
    { name: 'put', key: 'a', index: await put('a', ''), value: '' },
    { name: 'put', key: 'a', index: await put('a', Uint8Array.of(255)), valueBase64: '/w==' },
    { name: 'put', key: 'a', index: await put('a', '\0'), valueBase64: 'AA==' },
  ];
  assert.deepEqual(
    (await take(response, 5)).map((event) => ({ ...event, id: '' })),
    wanted.map((event) => ({ ...event, id: '' })),
  );
  const last = await watch();
  await server.close();
  const events = eventsIn(await last.text()).slice(-2);
  assert.deepEqual(
    events.map(({ name, code }) => code ?? name),
    ['progress', 'SERVER_CLOSING'],
  );
});

test('a revision comes as a parameter, a body or a header, and a wrong request gets no stream (slow)', async (t) => {
  const { watch, put } = await open(t, { watchHistoryBytes: 65_536 });
  await put('old', 'x'.repeat(65_536));
  const [, listed, { id = '' } = {}] = await take(await watch('?list=true'), 3);
  assert.equal(listed?.key, 'old');
  await put('new', '');
  const headers = { 'last-event-id': id };
  for (const response of [
    await watch(`?from=${id}`),
    await watch('', { method: 'POST', body: id }),
    await watch('?from=0', { headers }),
    await watch('?list=true', { headers }),
  ])
    assert.deepEqual(
      (await take(response, 2)).map(({ name, key }) => key ?? name),
      ['ready', 'new'],
    );
  await assertError(await watch('?from=0'), 410, 'REVISION_GONE');
  for (const query of ['?from=7', '?from=', '?from=0&list=true', '?list=1', '?revision=0'])
    await assertError(await watch(query), 400, 'INVALID_ARGUMENT');
});

test('a reader that hangs up makes room for another', async (t) => {
  const { watch } = await open(t, { watchesMax: 1 });
  assert.equal((await watch('', { method: 'HEAD' })).status, 200);
  const first = await watch();
  await assertError(await watch(), 429, 'QUEUE_FULL');
  await take(first, 1);
  await until('there is room', async () => (await watch()).ok);
});

test('the command prints lines of JSON and continues from a revision; a watch needs the token (slow)', async (t) => {
  expectWarnings(t, 'http-callers-refused');
  const token = 'a-token-for-this-test-of-watches-only';
  const { url, watch } = await open(t, { httpToken: token });
  await assertError(await watch(), 401, 'NOT_AUTHENTICATED');
  const run = (...words: string[]) =>
    runCommand([...words, '--url', url], { KOMMANDER_HTTP_TOKEN: token });
  const lastOf = async (...words: string[]) => {
    const { stdout, stderr } = await run('watch', 'a/', '--count', '1', ...words);
    assert.equal(stderr, '');
    return JSON.parse(stdout.split('\n').at(-2) ?? '') as { type: string; revision: string };
  };
  await run('put', 'other', '');
  const { index } = JSON.parse((await run('put', 'a/1', 'one')).stdout) as { index: number };
  assert.deepEqual(await lastOf('--list'), { type: 'put', key: 'a/1', index, value: 'one' });
  await run('delete', 'a/1');
  const { revision } = await lastOf('--from', '0');
  assert.equal((await lastOf('--from', revision)).type, 'delete');
  assert.match((await run('watch', '--from', '7')).stderr, /a revision is the id of an event/);
  assert.match((await run('watch', '--count', '0')).stderr, /--count/);
  assert.match((await runCommand(['watch', '--url', url])).stderr, /--token-file/);
});
