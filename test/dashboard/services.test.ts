// The dashboard of a node that has only services, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { portCluster, portTokens } from '../support/port-cluster.ts';
import { shows as theatre } from '../support/sqlite-shows.ts';
import { pictureDirectory, press, shows, watchPage } from './fixtures.ts';

const markup = '<img src=x onerror=alert(1)>';
const carts = defineMachine({
  initial: () => ({}),
  commands: {
    addItem(_state, id: string, { emit, setTimer }) {
      emit('added', id);
      setTimer(id, { afterMs: 3_600_000 }, 'checkOut');
    },
    checkOut() {
      throw new TypeError('the cart has no total');
    },
    [markup]() {},
  },
});

test('each service has a card, in which names stay text', {
  skip: skipWithoutBrowser,
}, async (t) => {
  await using cluster = await portCluster({ a: { machines: { carts, theatre } } });
  await using browser = await openBrowser();
  const node = cluster.node('a');
  const page = await browser.newPage();
  watchPage(t, page);
  await page.goto(cluster.url('a'));
  await page.getByLabel('Token').fill(portTokens.readOnly);
  await page.keyboard.press('Enter');
  const card = (name: string) => page.getByRole('article', { name: `Service ${name}` });
  await shows(card('carts'), 'addItem');

  const [cart, show] = [node.service(carts), node.service(theatre)];
  const events = node.subscribe(carts, { consumer: 'mailer' });
  const first = events.next();
  await show.open('hamlet');
  await node.splitPartition(theatre);
  for (const id of ['a', 'b', 'c']) await cart.addItem(id);
  await first;
  await events.return();
  await assert.rejects(cart.checkOut());
  for (const seats of [1, 13, 13]) await show.book.attempt({ show: 'hamlet', seats });
  const row = (name: string) => page.getByRole('row').filter({ hasText: name });
  await shows(
    row('book'),
    /^book\s*Calls3\s*Per second.+Refused2\s*Bugs0\s*Failed0\s*Median.+ m?s/s,
  );
  await shows(row('checkOut'), /Bugs1/);
  await shows(card('carts'), /Version1.*Timers3\s+next in (?:59|60) min/s);
  await shows(card('theatre'), /KiB in 2 partitions/);
  await shows(card('carts'), 'mailer');
  await shows(card('carts'), markup);

  for (const width of [1_300, 400]) {
    await page.setViewportSize({ width, height: 900 });
    if (pictureDirectory !== undefined)
      await page.screenshot({
        path: path.join(pictureDirectory, `services-${width}.png`),
        fullPage: true,
      });
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width);
  }
  if (pictureDirectory !== undefined)
    await card('carts').screenshot({ path: path.join(pictureDirectory, 'service-card-400.png') });
  await page.getByLabel('Filter').fill('hamlet');
  await press(page, 'Find the partition of the key “hamlet” of theatre');
  await shows(page.getByRole('dialog'), 'This partition owns the key “hamlet”.');
});
