// Checks the directories, the backup and the read-only copy of release 0.5.0. They run the frozen
// project in the archive, in its version 2, and `trips.ts`. The node `c` lacks the second half; `a`
// and `b` were killed, and the databases of `b` lack the last commands.
//
// One thing is not as the release wrote it: the two bundles of `shop` had esbuild's own code for
// CommonJS packages, which is replaced by a line that does the same.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type KommanderNode, restoreBackup } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { openWorkflows, type Workflows } from '../../../src/workflows/index.ts';
import type { AnyService } from '../../frozen/project.ts';
import { until } from '../../support/until.ts';
import { byId, call, loadProject } from './frozen-projects.ts';
import { expectedIn, openStored, patient } from './openings.ts';
import { plain } from './postings.ts';
import { tripsOf } from './trips.ts';

interface Sale {
  readonly id: string;
  readonly price: string;
  readonly code: string;
}

/** A step that has run. */
interface Call {
  readonly run: string;
  readonly step: string;
  readonly key: string;
}

interface Run {
  readonly workflow: string;
  readonly id: string;
  readonly steps: readonly { readonly name: string; readonly status: string }[];
}

/** What the cluster had at a time. */
interface Moment {
  readonly at: string;
  /** The rounds of writing so far. Each has left the same kinds of timers and runs. */
  readonly stages: readonly string[];
  readonly sales: readonly Sale[];
  /** The imported rows. */
  readonly items: { readonly count: number; readonly digest: string };
  readonly tally: object;
  readonly postings: readonly string[];
  readonly runs: readonly Run[];
  readonly calls: readonly Call[];
  /** By stage: first answers to calls with idempotency keys, and the ids of dropped runs. */
  readonly kept: Readonly<Record<string, { answers: readonly unknown[]; dropped: string[] }>>;
}

type Frozen = Readonly<Record<'shop' | 'tally', AnyService>>;
type Application = ReturnType<typeof tripsOf> & Frozen;
type Contents = Pick<Moment, 'sales' | 'items' | 'tally' | 'postings'>;

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const ticks = ['one', 1_800_000, 'three', 'four'];

/** The steps that are left to each kind of run after the calls of `driveOn`. */
const stepsLeft: Readonly<Record<string, readonly string[]>> = {
  poller: ['poll 2', 'poll 3', 'poll 4'],
  cart: ['reserve oil'],
  album: ['five', 'four', 'hang 1', 'hang 2', 'hang 3'],
  cancelled: ['undo flight', 'undo hotel'],
  'gives up': ['undo flight'],
};

/**
 * Opens the nodes, the release's copy of the first moment, and a new copy from merged records.
 *
 * @param endsRuns also brings the runs to their ends, which waits 30 s for their stored leases
 */
export async function assertSalesWhole(
  t: TestContext,
  directory: string,
  { endsRuns = false } = {},
): Promise<void> {
  const { moments, last } = expectedIn(directory) as { moments: Moment[]; last: Sale[] };
  const [early, late] = [must(moments[0], 'there are two'), must(moments[1], 'likewise')];
  const calls: Call[] = [];
  const trips = tripsOf((run, step, { idempotencyKey: key }) => {
    calls.push({ run, step, key });
  });
  const frozen = await loadProject<Frozen>(join(directory, 'project'));
  const application = { ...trips, ...frozen };
  const options = { machines: { ...trips.machines, ...frozen }, sessionMs: 2 * 86_400_000 };
  const open = (place: string, members: Record<string, string>): Promise<KommanderNode[]> =>
    openStored(t, join(directory, place), twoHoursLaterMs, { ...options, members });

  const nodes = await open('.', { a: 'a:1', b: 'b:1', c: 'c:1' });
  const node = must(nodes.at(-1), 'three are open');
  await assertServices(node, application, { ...late, sales: [...late.sales, ...last] });
  await assertRunsKept(node, late);
  if (endsRuns) await assertRunsGoOn(node, application, { moment: late, calls });
  assert.equal((await node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
  await Promise.all(nodes.map((each) => each.close()));

  const members = { x: 'x:1' };
  const wal = durableWal({ path: join(directory, 'restored/x') });
  const isEncrypted = basename(directory) === 'library-sqlite';
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};
  const cut = { from: join(directory, 'backups'), at: early.at, readOnly: true, ...access };
  await restoreBackup({ ...cut, wal, nodeId: 'x', members });
  for (const place of ['copy', 'restored']) {
    const copy = must((await open(place, members))[0], 'one is open');
    const { sales, items, tally, postings } = early;
    assert.deepEqual(await contentsOf(copy, application), { sales, items, tally, postings });
    await assert.rejects(call(copy, frozen.shop, 'sell', { shelf: 'no', id: 'no' }), {
      code: 'READ_ONLY',
    });
  }
}

async function contentsOf(
  node: KommanderNode,
  { shop, tally, banks }: Application,
): Promise<Contents> {
  const rows = ((await call(node, shop, 'items')) as object[]).map((row) => JSON.stringify(row));
  const digest = createHash('sha256').update(rows.sort().join()).digest('hex');
  const postings = await Promise.all(
    [banks.memory, banks.sqlite].map((bank) => node.service(bank).all(undefined, patient)),
  );
  return {
    sales: byId((await call(node, shop, 'sales')) as Sale[]),
    items: { count: rows.length, digest },
    tally: (await call(node, tally, 'all')) as object,
    postings: postings.flatMap((own) => own.map(({ account, id }) => `${account}/${id}`)).sort(),
  };
}

/** Every row is unchanged, each due timer has added a sale, and each sale is counted once. */
async function assertServices(
  node: KommanderNode,
  application: Application,
  { sales, items, postings, stages, kept }: Moment,
): Promise<void> {
  const { shop, tally } = application;
  const timed = stages.map((stage) => ({ id: `${stage} soon` }));
  const wanted = byId([...sales, ...timed]);
  await until('the timers and messages have run', async () => {
    const { ids } = (await call(node, tally, 'all')) as { ids: string[] };
    return ids.length >= wanted.length;
  });
  for (const [stage, { answers }] of Object.entries(kept)) {
    const sale = { shelf: 'once', id: `${stage} once` };
    const answer = await call(node, shop, 'sell', sale, { idempotencyKey: `${stage}-node` });
    assert.deepEqual(answer, answers[0], 'a repeated command');
  }
  const found = await contentsOf(node, application);
  const ids = wanted.map(({ id }) => id);
  assert.deepEqual(
    { ...found, sales: found.sales.map(({ id }) => id) },
    { sales: ids, items, tally: { ids, migrated: [2], second: 2 }, postings },
  );
  assert.partialDeepStrictEqual(found.sales, wanted);
}

/** Every run has the steps that it had finished, and the ids of dropped runs are remembered. */
async function assertRunsKept(node: KommanderNode, { runs, kept }: Moment): Promise<void> {
  await using workflows = openWorkflows(node);
  assert.deepEqual(
    byId(await workflows.list({ limit: 1_000 })).map(({ id }) => id),
    runs.map(({ id }) => id),
  );
  for (const { workflow, id, steps } of runs) {
    const found = plain((await workflows.inspect(workflow, id))?.steps) as Run['steps'];
    for (const step of steps.filter(({ status }) => status === 'done')) {
      const own = found.find(({ name }) => name === step.name);
      assert.partialDeepStrictEqual(own, step);
    }
  }
  for (const id of Object.values(kept).flatMap(({ dropped }) => dropped))
    await assert.rejects(workflows.start('receipt', { length: 7 }, { id }), /other input/);
}

/** Exactly the remaining steps run, and one that had begun keeps its idempotency key. */
async function assertRunsGoOn(
  node: KommanderNode,
  application: Application,
  { moment, calls }: { readonly moment: Moment; readonly calls: readonly Call[] },
): Promise<void> {
  await using workflows = openWorkflows(node);
  workflows.work(application.workflows, { leaseMs: 20_000, onError() {} });
  await Promise.all(moment.stages.map((stage) => driveOn(workflows, stage)));

  const wanted = moment.stages.flatMap((stage) =>
    Object.entries(stepsLeft).flatMap(([kind, steps]) =>
      steps.map((step) => `${stage} ${kind}/${step}`),
    ),
  );
  assert.deepEqual(calls.map(({ run, step }) => `${run}/${step}`).sort(), wanted.sort());
  for (const { run, step, key } of calls) {
    const begun = moment.calls.findLast((each) => each.run === run && each.step === step);
    assert.equal(key, begun?.key ?? key, `the key of "${step}" of "${run}"`);
  }
}

/** Brings the runs of a stage to their ends. They know the keys of the release's signals. */
async function driveOn(workflows: Workflows, stage: string): Promise<void> {
  const signal = (workflow: string, kind: string, name: string, data?: string | number) =>
    workflows.signal(workflow, `${stage} ${kind}`, name, data, { idempotencyKey: `${data}` });
  const resultOf = (workflow: string, kind = workflow): Promise<unknown> =>
    workflows.result(workflow, `${stage} ${kind}`, patient);

  for (const tick of [...ticks, 'end']) await signal('poller', 'poller', 'tick', tick);
  for (const item of ['tea', 'oil', 'jam']) await signal('cart', 'cart', 'add', item);
  await signal('cart', 'cart', 'checkout');
  await signal('trip', 'confirmed', 'confirmed');
  assert.ok(await workflows.cancel('trip', `${stage} cancelled`));

  assert.deepEqual(await resultOf('poller'), ticks);
  assert.deepEqual(await resultOf('cart'), ['tea', 'jam', 'oil']);
  await resultOf('album');
  const ofRelease = { isOfRelease: true, bytes: Buffer.of(0, 255) };
  assert.partialDeepStrictEqual(await resultOf('trip', 'confirmed'), [ofRelease, ofRelease]);
  await assert.rejects(resultOf('trip', 'cancelled'), { code: 'WORKFLOW_FAILED' });
  await assert.rejects(resultOf('trip', 'gives up'), /sold out/);
}
