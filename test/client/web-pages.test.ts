// The manual's page about web pages, in Chromium: its files as they stand there, the size of their
// client, the streams of many tabs over HTTP/1.1, and the mistakes that a browser hides. It uses
// the built package: `npm test` builds first.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import type { Browser, Page } from 'playwright-core';
import { probedLengthMin } from '../../src/client/core/hidden-answers.ts';
import { openRequestsMax } from '../../src/client/core/long-requests.ts';
import { createClient, createToken } from '../../src/client/with-recipes.ts';
import type { NodeOptions } from '../../src/index.ts';
import { fullToken, openPorts, type Ports } from '../http/services/support.ts';
import { openBrowser, skipWithoutBrowser as skip } from '../support/browser.ts';
import { filesOf, inDirectory, root, writeInto } from '../support/pages.ts';
import { singleServer } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

/** Draws the manual's component, and gives the test what it needs in the page. */
const main = `
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';
import { createClient, createServiceClient } from 'kommander/client';
import { Notes } from "./Notes.tsx";
const root = createRoot(document.querySelector('main'));
const draw = (room) => root.render(<StrictMode><Notes room={room} /></StrictMode>);
Object.assign(globalThis, { draw, createClient, createServiceClient });
`;

let browser: Browser;
let ports: Ports;
let script: string;
let clientScript: Uint8Array;

before(() =>
  inDirectory(async (directory) => {
    for (const [name, text] of filesOf('docs/build/web-pages.md'))
      await writeInto(directory, name, text);
    await writeInto(directory, 'main.tsx', main);
    const bundle = async (file: string, minify: boolean) => {
      const options = { bundle: true, write: false, format: 'esm', jsx: 'automatic' } as const;
      const entryPoints = [path.join(directory, file)];
      const { outputFiles } = await build({ ...options, entryPoints, minify, absWorkingDir: root });
      return outputFiles[0] as (typeof outputFiles)[0];
    };
    clientScript = (await bundle('api.ts', true)).contents;
    if (skip) return;
    // Only React's build for development has the strict mode.
    script = (await bundle('main.tsx', false)).text;
    const service: unknown = await import(pathToFileURL(path.join(directory, 'board.ts')).href);
    const machines = { ...(service as NodeOptions['machines']) };
    const http = { listen: '127.0.0.1:0', path: '/kommander', tokens: [fullToken] };
    ports = await openPorts({ machines, http });
    browser = await openBrowser();
  }),
);
after(() => Promise.all([browser?.close(), ports?.close()]));

async function listen(t: TestContext, listener: RequestListener): Promise<number> {
  const server = createServer(listener);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return (server.address() as AddressInfo).port;
}

/** An application without HTTPS, behind a proxy that passes no upgrade on. */
async function openSite(t: TestContext) {
  const site = { origin: '', openTab, context: await browser.newContext() };
  t.after(() => site.context.close());
  const port = await listen(t, (request, response) => {
    const { url = '', headers } = request;
    if (headers.upgrade !== undefined) response.writeHead(400).end();
    else if (url.startsWith('/kommander/')) void ports.nodes[0]?.http?.handler(request, response);
    else if (url === '/token')
      void createToken({ signWith: fullToken, service: 'board', write: '*' }).then((token) =>
        response.end(token),
      );
    else if (url === '/main.js') response.setHeader('content-type', 'text/javascript').end(script);
    else response.end('<!doctype html><main></main><script type="module" src="/main.js"></script>');
  });
  site.origin = `http://board.test:${port}`;
  async function openTab(): Promise<Page> {
    const tab = await site.context.newPage();
    tab.setDefaultTimeout(60_000);
    await tab.goto(site.origin);
    return tab;
  }
  return site;
}

async function add(room: string, text: string): Promise<void> {
  const response = await ports.post('/v1/services/board/add', JSON.stringify({ room, text }));
  assert.ok(response.ok, await response.text());
}
const shows = (tab: Page, text: string) => tab.getByText(text, { exact: true }).waitFor();

test('a page that only calls services loads at most 28 KB with gzip', () => {
  const { length } = gzipSync(clientScript);
  assert.ok(length <= 28_000, `it loads ${length} bytes`);
});

test('the component follows its room, and says when it is offline', { skip }, async (t) => {
  const { openTab, context } = await openSite(t);
  const tab = await openTab();
  const errors: Error[] = [];
  tab.on('pageerror', (error) => errors.push(error));
  await add('kitchen', 'Tea');
  await tab.evaluate('draw("hall")');
  await tab.getByRole('button').click();
  await shows(tab, 'Hello');
  await tab.evaluate('draw("kitchen")');
  await shows(tab, 'Tea');
  assert.equal(await tab.locator('section').textContent(), 'LiveTeaGreet');

  await context.setOffline(true);
  await tab.getByText('Live', { exact: true }).waitFor({ state: 'detached' });
  await add('kitchen', 'Coffee');
  assert.deepEqual(await tab.getByRole('listitem').allTextContents(), ['Tea']);
  await context.setOffline(false);
  await shows(tab, 'Coffee');
  await shows(tab, 'Live');
  assert.deepEqual(errors, []);
});

test('streams and waits of two tabs leave connections for commands', { skip }, async (t) => {
  const { openTab, origin } = await openSite(t);
  const keysUrl = await singleServer(t, { httpOrigins: [origin] });
  const keys = createClient({ urls: [keysUrl] });
  t.after(() => keys.close());
  const lease = await keys.lock('door').acquire();
  const tabs = [await openTab(), await openTab()];
  // Each kind alone would take more than the browser's six connections.
  const clientCount = openRequestsMax + 1;
  for (const tab of tabs)
    await tab.evaluate(`{
      globalThis.seen = { answers: [], puts: 0, ready: 0, turns: 0 };
      const ownFetch = (...given) => fetch(...given);
      for (let at = 0; at < ${clientCount}; at++) {
        globalThis.board = createServiceClient({ urls: ['/kommander'], token: '${fullToken}' }).service('board');
        board.notes.follow('many').subscribe(({ answer }) => (seen.answers[at] = answer?.length));
        const client = (globalThis.keys = createClient({ urls: ['${keysUrl}'], fetch: ownFetch }));
        (async () => {
          for await (const { type } of client.watch()) if (type !== 'progress') seen[type === 'put' ? 'puts' : type]++;
        })();
        void client.lock('door').run(() => seen.turns++);
      }
    }`);
  const allSee = async (field: string, value: unknown): Promise<void> => {
    for (const tab of tabs)
      await tab.waitForFunction(
        `JSON.stringify(seen.${field}) === '${JSON.stringify(value)}'`,
        null,
        { polling: 50 },
      );
  };
  await allSee('answers', Array(clientCount).fill(0));
  await allSee('ready', clientCount);
  await until(async () => (await keys.listLocks())[0]?.waiting === tabs.length * clientCount, 50);
  for (const tab of tabs)
    await tab.evaluate(
      `Promise.all([board.add({ room: 'many', text: 'Hi' }), keys.put('k', 'v')])`,
    );
  await lease.release();
  await allSee('answers', Array(clientCount).fill(tabs.length));
  await allSee('puts', tabs.length * clientCount);
  await allSee('turns', clientCount);
});

/** How a command ends that the page sends to `url`. It has so much time that it cannot run out. */
function failureOf(tab: Page, url: string, text: string): Promise<unknown> {
  return tab.evaluate(`createServiceClient({ urls: ['${url}'], token: '${fullToken}', timeoutMs: 600_000 })
    .service('board').add({ room: 'hidden', text: '${text}' }, { idempotencyKey: 'hidden' })
    .catch(({ code, mayHaveCommitted, details }) => [code, mayHaveCommitted, details.reason])`);
}

test('an origin that is not listed, and a hidden refusal of a proxy, are named', {
  skip,
}, async (t) => {
  const tab = await (await openSite(t)).openTab();
  const unlisted = await failureOf(tab, ports.urls[0] as string, 'Hi');
  assert.deepEqual(unlisted, ['PERMISSION_DENIED', false, 'foreign-page']);

  // This proxy lets the page in, although the node does not list it.
  const port = await listen(t, (request, response) => {
    if (Number(request.headers['content-length']) > probedLengthMin)
      return void request.resume().on('end', () => response.writeHead(413).end());
    response.setHeader('access-control-allow-origin', '*');
    response.setHeader('access-control-allow-headers', 'authorization, content-type');
    if (request.method === 'OPTIONS') response.end();
    else void ports.nodes[0]?.http?.handler(request, response);
  });
  const large = await failureOf(tab, `http://127.0.0.1:${port}`, 'x'.repeat(probedLengthMin));
  assert.deepEqual(large, ['BODY_TOO_LARGE', true, undefined]);
});

test('a page of another origin with a wrong clock dates its writes without a further header', {
  skip,
}, async (t) => {
  const tab = await (await openSite(t)).openTab();
  const statuses: number[] = [];
  const port = await listen(t, (request, response) => {
    response.setHeader('access-control-allow-origin', '*');
    response.setHeader('access-control-allow-headers', 'authorization, content-type');
    if (request.method !== 'POST') return void response.end();
    response.on('finish', () => statuses.push(response.statusCode));
    void ports.nodes[0]?.http?.handler(request, response);
  });
  await tab.evaluate('{ const { now } = Date; Date.now = () => now() + 7_200_000; undefined }');
  await failureOf(tab, `http://127.0.0.1:${port}`, 'Hi');
  assert.deepEqual([statuses[0], statuses.at(-1)], [409, 200]);
});
