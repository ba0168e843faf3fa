// Today's client dates its writes. In a page of another origin it must do so in a way that nodes of
// the last release allow too, also if the clock of the browser is wrong. It uses the built package.
// Slow: it drives a browser, and starts the servers of two releases.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { test } from 'node:test';
import { build } from 'esbuild';
import { listening } from '../http/sockets/support.ts';
import { openBrowser, skipWithoutBrowser as skip } from '../support/browser.ts';
import { openProcesses } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { checkOut, lastRelease } from './upgrades/releases.ts';

const token = 'the-token-of-the-page-0123456789';
const hourMs = 3_600_000;

const serviceOf = (library: string) => `
  import { command, defineMachine } from '${library}';
  export const counter = defineMachine({
    initial: () => ({ count: 0 }),
    commands: { add: command({ public: true }, (state) => ++state.count) },
  });`;

const page = `
  import { createClient } from 'kommander/client';
  globalThis.work = async (urls, token) => {
    const client = createClient({ urls, token, timeoutMs: 60_000 });
    const counts = [];
    while (counts.length < 20) counts.push(await client.service('counter').add());
    await client.close();
    return counts;
  };`;

for (const commit of [lastRelease, undefined]) {
  test(`a page of another origin writes to nodes of ${commit ?? 'today'}`, { skip }, async (t) => {
    const browser = await openBrowser();
    t.after(() => browser.close());
    const stdin = { contents: page, resolveDir: root };
    const { outputFiles } = await build({ stdin, bundle: true, write: false, logLevel: 'error' });
    const html = `<link rel="icon" href="data:,"><script>${outputFiles[0]?.text}</script>`;
    const site = createServer((_, response) =>
      response.setHeader('content-type', 'text/html').end(html),
    );
    const origin = await listening(t, site);

    const directory = temporaryDirectory(t);
    const entry = checkOut(directory, commit);
    const [serviceFile, tokenFile] = [join(entry, '../../counter.ts'), join(directory, 'tokens')];
    writeFileSync(serviceFile, serviceOf(join(entry, '../../index.ts')));
    writeFileSync(tokenFile, token, { mode: 0o600 });
    const flags = [serviceFile, '--http-token-file', tokenFile, '--http-origins', origin];
    const nodes = await openProcesses(t, ['a', 'b', 'c'], { flags, entry });
    const urls = nodes.map(({ url }) => url);

    let count = 0;
    for (const hasSockets of [true, false]) {
      for (const errorMs of [0, -5 * hourMs, 5 * hourMs]) {
        const tab = await browser.newPage();
        await tab.addInitScript(`{
          const { now } = Date;
          Date.now = () => now() + ${errorMs};
          if (!${hasSockets}) delete globalThis.WebSocket;
        }`);
        const dates: string[] = [];
        tab.on('request', (request) => dates.push(request.headers().accept ?? ''));
        await tab.goto(origin);
        const counts = await tab.evaluate(`work(${JSON.stringify(urls)}, '${token}')`);
        assert.deepEqual(
          counts,
          Array.from({ length: 20 }, () => ++count),
        );
        assert.match(dates.join(), /kommander-sent-ms=\d+/);
        await tab.close();
      }
    }
  });
}
