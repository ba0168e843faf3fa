// The page with live seats in Chromium, against three processes, through a killed leader. It uses
// the built package: `npm test` builds first. LIVE_SEATS_PICTURES names a folder for screenshots.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { context } from 'esbuild';
import type { Page } from 'playwright-core';
import type { PartitionsJson } from '../../src/http/operators/json/partitions.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { serveProcess } from '../support/node-process.ts';
import { inDirectory, read, root, withFreePorts } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { until } from '../support/until.ts';

const seat = (page: Page, name: string) => page.getByRole('button', { name });
const showsFree = (page: Page, count: number) =>
  page.getByText(`${count} seats are free`).waitFor();

const untilOk = (url: string, init?: RequestInit) =>
  until(async () => (await fetch(url, init).catch(() => undefined))?.ok === true, 100);

test('two pages show the same seats through a killed leader', { skip: skipWithoutBrowser }, () =>
  inDirectory(async (directory) => {
    await using cleanUp = new AsyncDisposableStack();
    const script = await withFreePorts(read('examples/live-seats/page.js'));
    const urls = script.match(/http:\/\/127\.0\.0\.1:\d+/g) ?? [];
    await writeFile(path.join(directory, 'page.js'), script);
    for (const name of ['index.html', 'theatre.ts'])
      await writeFile(path.join(directory, name), read(`examples/live-seats/${name}`));
    const [port, ...ports] = (await freePorts(4)) as [number, ...number[]];
    const origin = `http://127.0.0.1:${port}`;
    const members = ports.map((each, at) => `${at}=127.0.0.1:${each}`).join();
    const nodes = urls.map((url, at) => {
      const flags = `theatre.ts --data data/${at} --members ${members} --http-origins ${origin}`;
      const setting = { cwd: directory, entry: path.join(root, 'dist/server/main.js') };
      return cleanUp.use(serveProcess(`${at}`, new URL(url).host, flags.split(' '), setting));
    });
    const bundling = { entryPoints: ['page.js'], outfile: 'bundle.js', absWorkingDir: directory };
    const site = await context({ ...bundling, bundle: true, format: 'esm', logLevel: 'error' });
    cleanUp.defer(() => site.dispose());
    await site.serve({ host: '127.0.0.1', port, servedir: directory });
    const browser = await openBrowser();
    cleanUp.defer(() => browser.close());
    await allReady(nodes);

    // Every page follows the first node at first, so that one shall lead and die.
    await untilOk(`${urls[0]}/v1/services/theatre/taken`, { method: 'POST', body: '"hamlet"' });
    const { partitions } = (await (
      await fetch(`${urls[0]}/v1/partitions`)
    ).json()) as PartitionsJson;
    const { partition } = partitions.find(({ machine }) => machine === 'theatre') ?? {};
    const transfer = { method: 'POST', body: '{"to":"0"}' };
    await untilOk(`${urls[0]}/v1/partitions/${partition}/transfer`, transfer);
    const streams: string[] = [];
    const [ada, bob] = (await Promise.all(
      ['Ada', '<b>Bob</b>'].map(async (guest) => {
        const page = await browser.newPage({ viewport: { width: 400, height: 480 } });
        page.setDefaultTimeout(60_000);
        page.on('response', (it) => it.url().endsWith('/stream') && streams.push(it.url()));
        await page.goto(`${origin}/?guest=${guest}`);
        await showsFree(page, 40);
        return page;
      }),
    )) as [Page, Page];
    await seat(ada, 'B3').click();
    await showsFree(bob, 39);
    assert.equal(await seat(bob, 'B3').isDisabled(), true);
    assert.equal(await seat(bob, 'B3').getAttribute('title'), 'Ada');

    await nodes[0]?.end('SIGKILL');
    await seat(bob, 'C5').click();
    await seat(bob, 'C6').click();
    for (const page of [ada, bob]) await showsFree(page, 37);
    const pictures = process.env.LIVE_SEATS_PICTURES;
    if (pictures) await bob.screenshot({ path: path.join(pictures, 'live-seats.png') });
    await seat(ada, 'B3').click();
    for (const page of [ada, bob]) {
      await showsFree(page, 38);
      assert.equal(await page.getByRole('alert').textContent(), '');
    }
    assert.equal(await seat(ada, 'C5').getAttribute('title'), '<b>Bob</b>');
    assert.ok(streams.some((url) => !url.startsWith(`${urls[0]}/`)));
  }),
);
