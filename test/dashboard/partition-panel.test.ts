// The panel of a partition in a cluster with several services, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { command, defineMachine } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { follow, picture, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

const keyed = () =>
  defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: { add: command({ key: (id: string) => id }, (state, id) => state.set(id, 1).size) },
  });
const counter = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: (state) => ++state.count },
});
const machines = { carts: keyed(), counter, recipes: recipeMachine, users: keyed() };

suite('the panel of a partition', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines });

  async function splitCountIn(partitionId: number): Promise<number> {
    await site.visit(['partitions'], { partition: String(partitionId) });
    await shows(site.dialog, new RegExp(`^Partition ${partitionId}$`));
    await shows(site.dialog, 'Move the leader…');
    return await site.dialog.getByRole('button', { name: 'Split…' }).count();
  }

  test('gives the reason in place of a split that would be refused', async () => {
    const { node } = site;
    const single = node.partitionOf('', machines.users);
    await node.splitPartition(single, { at: 1 });
    for (const [partitionId, reason] of [
      [single, 'It owns a single hash.'],
      [node.partitionOf('', recipeMachine), 'Splits and merges need'],
      [node.partitionOf('', counter), 'Splits and merges need'],
    ] as const) {
      await site.visit(['partitions'], { partition: String(partitionId) });
      await shows(site.dialog, new RegExp(`^Partition ${partitionId}$`));
      await shows(site.dialog, reason);
      assert.equal(await splitCountIn(partitionId), 0);
    }
    await picture(site.page, 'no-split');
    assert.equal(await splitCountIn(node.partitionOf('', machines.carts)), 1);
  });

  test('still offers the split if its plan gets no answer', async () => {
    await site.page.route('**/split', (route) => route.abort());
    assert.equal(await splitCountIn(site.node.partitionOf('', machines.carts)), 1);
  });

  test('shows the name, limits, first index and size of a named log', async () => {
    const keep = { bytes: 2 ** 30, ms: 604_800_000 };
    const { partitionId } = await site.node.createPartition({ name: 'shop/orders', keep });
    await site.node.replicate(partitionId, 'order', new Uint8Array(2_048));
    await site.visit(['partitions']);
    await shows(site.page.getByRole('grid'), '1 GiB or 7 days');
    await picture(site.page, 'named-logs');
    await site.page.getByLabel('Filter').fill('orders');
    await site.page.keyboard.press('Enter');
    await shows(
      site.dialog,
      'shop/orders. Retention: 1 GiB or 7 days. It has 2 KiB, from index 1.',
    );
    await picture(site.page, 'named-log');
  });

  test('names the service in which it has searched a key, and offers the others', async () => {
    const key = 'a`b`';
    await site.visit(['partitions']);
    await site.page.getByLabel('Filter').fill(key);
    await site.page.keyboard.press('Enter');
    await shows(site.dialog, `This partition owns the key “${key}” of carts.`);
    for (const name of ['counter', 'users'] as const) {
      await follow(site.dialog, name);
      await shows(site.dialog, `This partition owns the key “${key}” of ${name}.`);
      const title = await site.dialog.getByRole('heading').first().textContent();
      assert.equal(title, `Partition ${site.node.partitionOf(key, machines[name])}`);
    }
    await picture(site.page, 'key');
  });
});
