// Checks the directories and the backup of release 0.7.0: three voters and two standbys, which run
// a frozen service with a migration that came before its build. The builds include the functions
// that esbuild (MIT License) adds to a bundle. The node `a` gave its vote to `d`, and lacks the
// second half; the others were killed.

import assert from 'node:assert/strict';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { type KommanderNode, restoreBackup } from '../../../src/index.ts';
import { sqlDriver } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { workflowMachine } from '../../../src/workflows/index.ts';
import type { AnyService } from '../../frozen/project.ts';
import { loadProject } from './frozen-projects.ts';
import { expectedIn, openerOf, patient } from './openings.ts';
import { plain } from './postings.ts';
import { assertRunsKept, type Run } from './stored-builds.ts';

interface Item {
  readonly name: string;
  /** A letter for each migration that has changed the row. */
  readonly marks: string;
}

/** What the cluster had at a time. */
interface Moment {
  readonly at: string;
  readonly items: readonly Item[];
  readonly runs: readonly Run[];
}

interface Expected {
  readonly moments: readonly [Moment, Moment];
  /** Acknowledged just before the crash. */
  readonly last: Item;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const founders = { a: 'a:1', b: 'b:1', c: 'c:1' };

/** Opens the nodes with the build that they ran last, and restores the backup. */
export async function assertStandbysWhole(t: TestContext, directory: string): Promise<void> {
  const { moments, last } = expectedIn(directory) as Expected;
  const [early, late] = moments;
  const project = join(directory, 'projects/two');
  const { shop } = await loadProject<{ shop: AnyService }>(project, 'shop.ts');
  const options = { machines: { shop, workflows: workflowMachine }, sessionMs: 2 * 86_400_000 };
  const open = openerOf(t, directory, twoHoursLaterMs);
  const openMember = (nodeId: string): Promise<KommanderNode> => {
    const joining = { listen: `${nodeId}:1`, join: Object.values(founders) };
    return open(nodeId, {
      ...options,
      voters: 3,
      ...(nodeId in founders ? { members: founders } : joining),
    });
  };
  const rowsOf = async (node: KommanderNode, sql: string): Promise<unknown> =>
    plain((await sqlDriver(node.service(shop) as never).execute(sql, [], patient)).rows);
  const selectAll = 'SELECT name, marks FROM items ORDER BY name';

  // These two are a quorum only because `d` has the vote of `a`.
  const [node] = await Promise.all([openMember('c'), openMember('d')]);
  await rowsOf(node, "INSERT INTO items (name, price) VALUES ('new', 1)");
  const items = [...late.items, last, { name: 'new', marks: '' }];
  items.sort((one, other) => (one.name < other.name ? -1 : 1));
  for (const each of [node, ...(await Promise.all(['b', 'e', 'a'].map(openMember)))]) {
    assert.deepEqual(await rowsOf(each, selectAll), items, `the rows at ${each.nodeId}`);
  }
  await assertRunsKept(node, late);
  assert.equal((await node.verify(undefined, patient)).outcome, 'equal', 'the replicas');

  const members = { x: 'x:1' };
  const isEncrypted = basename(directory) === 'library-sqlite';
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};
  const source = { from: join(directory, 'backups'), at: early.at, ...access };
  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ ...source, readOnly: true, wal, nodeId: 'x', members });
  assert.deepEqual(await rowsOf(await open('x', { ...options, members }), selectAll), early.items);
}
