// Checks the directories and the backups of release 0.6.0. The archives have five commits of a
// frozen project, which the cluster has run as six versions; their builds include the functions
// that esbuild (MIT License) adds to a bundle. The node `c` lacks the second half; `a` and `b` were
// killed, and the databases of `b` are from before the snapshots that it has received.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type KommanderNode, restoreBackup } from '../../../src/index.ts';
import { sqlDriver } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import type { AnyService } from '../../frozen/project.ts';
import { until } from '../../support/until.ts';
import { basketsOf } from './baskets.ts';
import { byId, call, loadProject } from './frozen-projects.ts';
import { expectedIn, openStored, patient } from './openings.ts';
import { plain } from './postings.ts';

interface Sale {
  readonly id: string;
}

export interface Run {
  readonly workflow: string;
  readonly id: string;
  readonly unreadSignals: readonly string[];
  readonly steps: readonly { readonly name: string; readonly status: string }[];
}

/** All that queries show. */
interface Contents {
  readonly sales: readonly Sale[];
  readonly tally: { readonly ids: readonly string[] };
  readonly users: unknown;
  /** The imported rows. */
  readonly people: { readonly count: number; readonly digest: string };
  readonly seeds: unknown;
}

/** What the cluster had at a time. */
interface Moment extends Contents {
  readonly at: string;
  /** The rounds of writing so far. Each has left the same kinds of timers and runs. */
  readonly stages: readonly string[];
  readonly runs: readonly Run[];
  /** By stage: the first answers to statements with idempotency keys. */
  readonly answers: Readonly<Record<string, readonly unknown[]>>;
}

interface Expected {
  /** The build of each version of `shop`. */
  readonly history: readonly { readonly build: string }[];
  readonly moments: readonly [Moment, Moment];
  /** Acknowledged just before the crash. */
  readonly last: readonly Sale[];
}

type Frozen = Readonly<Record<'shop' | 'tally' | 'logins', AnyService>>;

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/**
 * Opens the nodes with the build that they ran last.
 *
 * @param goesOn also brings waiting runs to their ends, and restores both backups
 */
export async function assertBuildsWhole(
  t: TestContext,
  directory: string,
  { goesOn = false } = {},
): Promise<void> {
  const { history, moments, last } = expectedIn(directory) as Expected;
  const [early, late] = moments;
  const frozen = await loadProject<Frozen>(join(directory, 'projects/merged'));
  const machines = { ...frozen, workflows: workflowMachine };
  const options = { machines, sessionMs: 2 * 86_400_000 };
  const open = (place: string, members: Record<string, string>): Promise<KommanderNode[]> =>
    openStored(t, join(directory, place), twoHoursLaterMs, { ...options, members });

  const nodes = await open('.', { a: 'a:1', b: 'b:1', c: 'c:1' });
  const node = must(nodes.at(-1), 'three are open');
  await assertServices(node, frozen, { ...late, sales: [...late.sales, ...last] });
  await assertHistory(node, history);
  await assertRunsKept(node, late);
  if (goesOn) await assertRunsGoOn(node, frozen, late);
  await call(node, frozen.shop, 'sell', { shelf: 'new', id: 'new' });
  assert.equal((await node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
  await Promise.all(nodes.map((each) => each.close()));
  if (!goesOn) return;

  const members = { x: 'x:1' };
  const isEncrypted = basename(directory) === 'library-sqlite';
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};
  const backups = [
    { moment: late, from: join(directory, 'single') },
    { moment: early, from: join(directory, 'backups'), at: early.at, ...access },
  ];
  for (const [place, { moment, ...source }] of backups.entries()) {
    const wal = durableWal({ path: join(directory, `copy-${place}/x`) });
    await restoreBackup({ ...source, readOnly: true, wal, nodeId: 'x', members });
    const copy = must((await open(`copy-${place}`, members))[0], 'one is open');
    const { sales, tally, users, people, seeds } = moment;
    assert.deepEqual(await contentsOf(copy, frozen), { sales, tally, users, people, seeds });
  }
}

async function contentsOf(node: KommanderNode, { shop, tally, logins }: Frozen): Promise<Contents> {
  const driver = sqlDriver(node.service(logins) as never);
  const rowsOf = async (table: string): Promise<object[]> =>
    (await driver.execute(`SELECT * FROM ${table} ORDER BY 1`, [], patient)).rows;
  const people = (await rowsOf('people')).map((row) => JSON.stringify(row));
  const digest = createHash('sha256').update(people.sort().join()).digest('hex');
  return {
    sales: byId((await call(node, shop, 'sales')) as Sale[]),
    tally: (await call(node, tally, 'all')) as Contents['tally'],
    users: plain(await rowsOf('users')),
    people: { count: people.length, digest },
    seeds: plain(await rowsOf('seeds')),
  };
}

/** Every row is unchanged, each due timer has added a sale, and each sale is counted once. */
async function assertServices(node: KommanderNode, frozen: Frozen, moment: Moment): Promise<void> {
  const { sales, tally, users, people, seeds, stages, answers } = moment;
  const wanted = byId([...sales, ...stages.map((stage) => ({ id: `${stage} soon` }))]);
  await until('the timers and messages have run', async () => {
    const { ids } = (await call(node, frozen.tally, 'all')) as Contents['tally'];
    return ids.length >= wanted.length;
  });
  const driver = sqlDriver(node.service(frozen.logins) as never);
  for (const stage of stages) {
    const answer = await driver.execute(
      "INSERT INTO users (email, big, weight, photo, drawn) VALUES (?, ?, ?, ?, random() || datetime('now', 'subsec')) RETURNING *",
      [`${stage} =1+1, "ü"\\n\n`, -(2n ** 62n) - 1n, 0.1 + 0.2, Buffer.of(0, 255)],
      { idempotencyKey: `${stage}-returning`, ...patient },
    );
    assert.partialDeepStrictEqual(plain(answer), answers[stage]?.[0], 'a repeated statement');
  }
  const found = await contentsOf(node, frozen);
  const ids = wanted.map(({ id }) => id);
  assert.deepEqual(
    { ...found, sales: found.sales.map(({ id }) => id) },
    { sales: ids, tally: { ...tally, ids }, users, people, seeds },
  );
  assert.partialDeepStrictEqual(found.sales, wanted);
}

/** The cluster runs the same version, and gives each number to the same build. */
async function assertHistory(node: KommanderNode, history: Expected['history']): Promise<void> {
  const shop = (await node.upgradeStatus()).machines?.find(({ machine }) => machine === 'shop');
  const { versions, builds = [] } = must(shop, 'the service is deployed');
  assert.deepEqual(
    versions.map(({ version }) => version),
    [history.length],
  );
  assert.notEqual(builds.length, 0);
  for (const { version, build } of builds) assert.equal(build, history[version - 1]?.build);
}

/** Every run has its unread signals, and the steps that it had finished. */
export async function assertRunsKept(
  node: KommanderNode,
  { runs }: Pick<Moment, 'runs'>,
): Promise<void> {
  await using workflows = openWorkflows(node);
  assert.deepEqual(
    byId(await workflows.list({ limit: 1_000 })).map(({ id }) => id),
    runs.map(({ id }) => id),
  );
  for (const { workflow, id, steps, unreadSignals } of runs) {
    const found = plain(await workflows.inspect(workflow, id)) as Run;
    assert.deepEqual(found.unreadSignals, unreadSignals, `the signals of "${id}"`);
    for (const step of steps.filter(({ status }) => status === 'done')) {
      const own = found.steps.find(({ name }) => name === step.name);
      assert.partialDeepStrictEqual(own, step);
    }
  }
}

/** The waiting runs know the keys of the release's signals, and run only their remaining steps. */
async function assertRunsGoOn(
  node: KommanderNode,
  { shop }: Frozen,
  { stages }: Moment,
): Promise<void> {
  await using workflows = openWorkflows(node);
  const steps: string[] = [];
  const baskets = basketsOf(shop, (run, step) => void steps.push(`${run}/${step}`));
  workflows.work(baskets, { leaseMs: 15_000, onError() {} });
  for (const stage of stages) {
    const signal = (workflow: string, kind: string, name: string, data?: string) =>
      workflows.signal(workflow, `${stage} ${kind}`, name, data, { idempotencyKey: `${data}` });
    const resultOf = (workflow: string, kind: string): Promise<unknown> =>
      workflows.result(workflow, `${stage} ${kind}`, patient);

    for (const item of ['tea', 'oil', 'jam']) await signal('basket', 'basket', 'add', item);
    await signal('basket', 'basket', 'checkout');
    assert.deepEqual(await resultOf('basket', 'basket'), ['tea', 'jam', 'oil', 'checkout']);
    assert.deepEqual(await resultOf('basket', 'due basket'), ['hang', 'jam', 'timeout']);
    for (const kind of ['acts', 'has borrowed', 'has returned']) {
      for (const name of ['go', 'done']) await signal('borrower', kind, name);
      assert.equal(await resultOf('borrower', kind), kind);
    }
  }
  const left = ['basket/oil', 'due basket/hang', 'due basket/jam'];
  assert.deepEqual(
    steps.sort(),
    stages.flatMap((stage) => left.map((step) => `${stage} ${step}`)),
  );
}
