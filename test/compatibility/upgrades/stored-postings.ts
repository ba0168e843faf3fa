// Checks the directories and the continuous backup of release 0.4.0, which run `postings.ts`. The
// cluster has had splits, merges and a skipped entry. The node `c` stopped early; `a` and `b` were
// killed, with messages on their way and runs in every state.

import assert from 'node:assert/strict';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type KommanderNode, restoreBackup } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { openWorkflows } from '../../../src/workflows/index.ts';
import { until } from '../../support/until.ts';
import { expectedIn, openStored, patient } from './openings.ts';
import { applicationOf, type Bank, type Posting, plain } from './postings.ts';

/** A step that has run. */
interface Call {
  readonly run: string;
  readonly step: string;
  readonly key: string;
  readonly undone?: unknown;
}

/** What the cluster had at a time. */
interface Moment {
  readonly at: string;
  /** The rounds of writing so far. Each has left the same kinds of messages, timers and runs. */
  readonly stages: readonly string[];
  readonly postings: Readonly<Record<Bank, readonly Posting[]>>;
  /** The postings of the transfers that were acknowledged just before the crash. */
  readonly last: readonly string[];
  readonly runs: readonly { readonly id: string }[];
  readonly calls: readonly Call[];
  readonly failedMessages: Readonly<Record<string, readonly { readonly id: string }[]>>;
}

type Application = ReturnType<typeof applicationOf>;

const anHourLaterMs = Date.UTC(2026, 11, 1, 13);
const senders = ['memory', 'sqlite'] as const;

/** The steps that are left to each kind of run an hour later, if nobody signals it. */
const stepsLeft: Readonly<Record<string, readonly string[]>> = {
  'sleeps soon': ['send'],
  'memory ordered': ['send'],
  'sqlite ordered': ['send'],
  'has signals': ['send'],
  calling: ['send'],
  halfway: ['hang', 'send'],
  'backs off': ['flaky', 'send'],
  undoing: ['undo pack'],
};

/** Opens the nodes, and then a node that is restored to the first moment. */
export async function assertPostingsWhole(t: TestContext, directory: string): Promise<void> {
  const { moments } = expectedIn(directory) as { moments: readonly Moment[] };
  const [first, last] = [must(moments[0], 'there are some'), must(moments.at(-1), 'likewise')];
  const calls: Call[] = [];
  const application = applicationOf((run, step, { idempotencyKey: key }, undone) => {
    calls.push({ run, step, key, undone: plain(undone) });
  });

  const open = (members: Record<string, string>): Promise<KommanderNode[]> =>
    openStored(t, directory, anHourLaterMs, { machines: application.machines, members });

  const nodes = await open({ a: 'a:1', b: 'b:1', c: 'c:1' });
  const node = must(nodes.at(-1), 'three are open');
  await assertPostings(node, application, last);
  await assertRunsGoOn(node, application, { moment: last, calls });
  assert.equal((await node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
  await Promise.all(nodes.map((each) => each.close()));

  const members = { x: 'x:1' };
  const wal = durableWal({ path: join(directory, 'x') });
  const isEncrypted = basename(directory) === 'library-sqlite';
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};
  const from = join(directory, 'backups');
  await restoreBackup({ from, at: first.at, ...access, wal, nodeId: 'x', members });
  const [restored] = await open(members);
  await assertPostings(must(restored, 'one is open'), application, first);
}

/** Every posting is unchanged, and the unsent messages and due timers have added one each. */
async function assertPostings(
  node: KommanderNode,
  { banks }: Application,
  { postings, stages, last, failedMessages }: Moment,
): Promise<void> {
  const namesIn = (all: Moment['postings']): string[] =>
    Object.entries(all).flatMap(([bank, own]) =>
      own.map(({ account, id }) => `${bank}/${account}/${id}`),
    );
  const added = stages.flatMap((stage) => [
    `archive/${stage} calling/file`,
    ...senders.flatMap((bank) => [
      ...[1, 2, 3].map((at) => `archive/receiver ${stage} of ${bank}/${bank} unsent ${at}`),
      ...['3 arrived', '4 CLOSED'].map((end) => `${bank}/sender ${stage}/${bank} unsent ${end}`),
      `${bank}/buyer ${stage}/timer`,
    ]),
  ]);
  const wanted = [...namesIn(postings), ...last, ...added];
  const allOf = (bank: Bank) => node.service(banks[bank]).all(undefined, patient);
  let found = postings;
  await until('the messages and timers have run', async () => {
    const [memory, sqlite] = [await allOf('memory'), await allOf('sqlite')];
    found = { memory, sqlite, archive: await allOf('archive') };
    return namesIn(found).length >= wanted.length;
  });
  assert.deepEqual(namesIn(found).sort(), wanted.sort());
  for (const bank of senders) {
    const byCode = new Map(found[bank].map((posting) => [posting.code, posting]));
    assert.deepEqual(
      postings[bank].map(({ code }) => byCode.get(code)),
      postings[bank],
    );
    const failed = await node.failedMessages(banks[bank], patient);
    assert.deepEqual(idsOf(failed), idsOf(failedMessages[bank] ?? []), 'the failed messages');
  }
}

/** Exactly the remaining steps run. A begun one keeps its key, and an undo gets its result. */
async function assertRunsGoOn(
  node: KommanderNode,
  { order, part }: Application,
  { moment, calls }: { readonly moment: Moment; readonly calls: readonly Call[] },
): Promise<void> {
  await using workflows = openWorkflows(node);
  assert.deepEqual(idsOf(await workflows.list({ limit: 1_000 })), idsOf(moment.runs));
  workflows.work([order, part], { leaseMs: 20_000, onError() {} });
  const wanted = moment.stages.flatMap((stage) =>
    Object.entries(stepsLeft).map(([fate, steps]) => [`${stage} ${fate}`, steps] as const),
  );
  for (const [id] of wanted) {
    const ending = workflows.result(order, id, patient);
    await (id.endsWith('undoing') ? assert.rejects(ending, /out of stock/) : ending);
  }
  const stepsByRun = [...Map.groupBy(calls, ({ run }) => run)].map(([run, own]) => [
    run,
    own.map(({ step }) => step),
  ]);
  assert.deepEqual(Object.fromEntries(stepsByRun), Object.fromEntries(wanted));
  for (const { run, step, key, undone } of calls) {
    const keyOf = (name: string) =>
      moment.calls.findLast((call) => call.run === run && call.step === name)?.key;
    if (step !== 'send') assert.equal(key, keyOf(step), `the key of "${step}" of "${run}"`);
    if (step === 'undo pack') assert.partialDeepStrictEqual(undone, { key: keyOf('pack') });
  }
}

function idsOf(items: readonly { readonly id: string }[]): string[] {
  return items.map(({ id }) => id).sort();
}
