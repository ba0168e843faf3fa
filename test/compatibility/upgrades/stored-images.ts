// Checks the directories and the backup of release 0.8.0: a cluster that was restored, ran the
// image `two`, was rolled back to `one`, and was killed. `two` adds two services, and drops a
// column and an index of the frozen `shop`. The runs are in version 5 of the workflows. The builds
// include the functions that esbuild (MIT License) adds to a bundle.

import assert from 'node:assert/strict';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { defineMachine, type KommanderNode, restoreBackup } from '../../../src/index.ts';
import { sqlDriver, sqlite } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import type { AnyService } from '../../frozen/project.ts';
import { until } from '../../support/until.ts';
import { loadProject } from './frozen-projects.ts';
import { expectedIn, findingsAt, openStored, patient } from './openings.ts';

/** `unsettled` are the runs that the first restore has marked. A further one adds `underWay`. */
type Expected = Record<'items' | 'words' | 'unsettled' | 'underWay', readonly string[]>;

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const founders = { a: 'a:1', b: 'b:1', c: 'c:1' };

const notes = defineMachine({
  name: 'notes',
  initial: (): { words: string[] } => ({ words: [] }),
  commands: { add: ({ words }, word: string) => words.push(word) },
  queries: { all: ({ words }) => [...words] },
});

const ledger = defineMachine({
  name: 'ledger',
  initial: sqlite({ schema: 'CREATE TABLE words (id INTEGER PRIMARY KEY, word TEXT)' }),
  commands: {
    add: (db, word: string) =>
      Number(db.prepare('INSERT INTO words (word) VALUES (?)').run(word).lastInsertRowid),
  },
  queries: {
    all: (db) =>
      db
        .prepare('SELECT word FROM words ORDER BY id')
        .all()
        .map(({ word }) => word),
  },
});

/** Opens the nodes without the two services and then with them, and restores the backup. */
export async function assertImagesWhole(t: TestContext, directory: string): Promise<void> {
  const { items, words, unsettled, underWay } = expectedIn(directory) as Expected;
  const deploy = async (image: string, members: Record<string, string>) => {
    const project = join(directory, 'projects', image);
    const { shop } = await loadProject<{ shop: AnyService }>(project, 'shop.ts');
    const machines = {
      shop,
      workflows: workflowMachine,
      ...(image === 'two' && { notes, ledger }),
    };
    const options = { machines, members, sessionMs: 2 * 86_400_000 };
    const nodes = await openStored(t, directory, twoHoursLaterMs, options);
    await Promise.all(nodes.map((node) => node.waitForReady(patient)));
    const [node] = nodes;
    assert.ok(node);
    const driver = sqlDriver(node.service(shop) as never);
    const { rows } = await driver.execute('SELECT name FROM items ORDER BY rowid', [], patient);
    // The last item came after the backup.
    assert.deepEqual(
      rows.flatMap(Object.values),
      members === founders ? [...items, 'last'] : items,
    );
    return { node, close: () => Promise.all(nodes.map((each) => each.close())) };
  };

  const one = await deploy('one', founders);
  await until(async () => {
    const text = JSON.stringify(await findingsAt(one.node, 'service-absent'));
    return text.includes('notes') && text.includes('ledger');
  });
  await assertRunsGoOn(one.node, unsettled);
  await one.close();
  const two = await deploy('two', founders);
  await assertWords(two.node, words);
  assert.equal((await two.node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
  await two.close();

  const members = { x: 'x:1' };
  const isEncrypted = basename(directory) === 'library-sqlite';
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};
  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ from: join(directory, 'backups'), ...access, wal, nodeId: 'x', members });
  const restored = await deploy('two', members);
  await assertWords(restored.node, words);
  await assertRunsGoOn(restored.node, [...unsettled, ...underWay]);
}

/** The services that were absent have their words and idempotency keys, and take a new word. */
async function assertWords(node: KommanderNode, words: readonly string[]): Promise<void> {
  for (const service of [node.service(notes), node.service(ledger)]) {
    assert.deepEqual(await service.all(undefined, patient), words);
    for (const [place, word] of [...words, 'new'].entries())
      assert.equal(await service.add(word, { idempotencyKey: word, ...patient }), place + 1);
  }
}

/** Trips and payments end, only retries that were due charge again, and no run loses its mark. */
async function assertRunsGoOn(node: KommanderNode, unsettled: readonly string[]): Promise<void> {
  const charged = new Set<string>();
  const trip = defineWorkflow('trip', async (flow) => {
    await flow.step('book', () => 'booked');
    return await flow.waitFor('go', { timeout: '20d' });
  });
  const payment = defineWorkflow('payment', async (flow) => {
    const charge = flow.step('charge', () => Boolean(charged.add(flow.id)), { attempts: 1 });
    if (!(await charge.catch(() => false))) throw new Error('not paid');
    return await flow.waitFor('go');
  });
  await using workflows = openWorkflows(node);
  workflows.work([trip, payment], { leaseMs: 15_000, onError() {} });
  const kinds = { trip: ['stuck', 'restored', 'settled'], payment: ['retried', 'charged again'] };
  for (const [workflow, names] of Object.entries(kinds)) {
    for (const id of names.flatMap((name) => [`early ${name}`, `late ${name}`])) {
      // A stuck run has its signal, and must try again by itself.
      const status = id.endsWith('stuck') ? 'completed' : 'waiting';
      await until(async () => (await workflows.inspect(workflow, id))?.status === status);
      if (status === 'waiting') await workflows.signal(workflow, id, 'go', 'went');
      assert.equal(await workflows.result(workflow, id, patient), 'went', id);
    }
  }
  assert.deepEqual(charged, new Set(['early retried', 'late retried']));
  const marked = (await workflows.list({ limit: 1_000 })).filter((run) => run.isUnsettled);
  assert.deepEqual(new Set(marked.map(({ id }) => id)), new Set(unsettled));
}
