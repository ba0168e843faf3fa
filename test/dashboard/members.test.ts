// Adding a node to a cluster with services, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { skipWithoutBrowser } from '../support/browser.ts';
import { freePorts } from '../support/ports.ts';
import { notes } from './added-service.ts';
import { picture, press, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

const file = fileURLToPath(new URL('added-service.ts', import.meta.url));

suite('a new node of a cluster with services', {
  skip: skipWithoutBrowser,
  timeout: 600_000,
}, () => {
  const site = siteWith({ machines: { notes }, partitions: 2 });

  test('serves them if it is started as the dialog says', async () => {
    await site.visit([]);
    await press(site.page, 'Add a node…');
    const command = String(await site.dialog.locator('code').textContent());
    assert.match(command, /^kommander serve FILE --node-id/);
    await shows(site.dialog, 'their services (notes)');
    await picture(site.page, 'add-with-services');
    const [, join = '', joinAs = ''] = /--join (\S+) --join-as (\S+)/.exec(command) ?? [];
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    const flags = { machines: file, data: site.nodes.at('b'), listen, join, joinAs };
    await site.nodes.serveFlags('b', flags);
    await press(site.dialog, 'b');
    await site.confirm('Add the node');
    await shows(site.dialog, 'Node b is a voter.');
    assert.equal(await site.nodes.node('b').service(notes).write('a'), 'written');
  });

  test('has its steps in their order if a change is resumed', async () => {
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    await site.nodes.open('c', { machines: { notes }, listen, joinAs: 'none' });
    const [, first = 0, second] = site.node.partitionIds();
    await site.node.setMembers({ c: 'learner' }, { partitions: [first] });
    await site.visit([]);
    await press(site.page, 'Add a node…');
    await press(site.dialog, 'c');
    await shows(site.dialog, 'c votes');
    const cells = await site.dialog.locator('td:not(:last-child)').allTextContents();
    assert.deepEqual(cells, [`0, ${second}`, 'c copies', `0, ${first}–${second}`, 'c votes']);
    await picture(site.page, 'resumed-plan');
  });
});
