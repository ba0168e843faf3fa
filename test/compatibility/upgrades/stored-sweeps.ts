// Checks the directories of release 0.12.0: swept journals with a consumer, runs of workflows in
// version 6, stalled jobs in version 4 of the recipes, stranded rows, and stores that the nodes
// own. The later half of all that is only in the logs of `a` and `b`.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { command, defineMachine, type KommanderNode, query } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { until } from '../../support/until.ts';
import { expectedIn, findingsAt, openerOf, patient } from './openings.ts';
import { countAt, keys, tallyOnDisk } from './tally.ts';

type Post = { key: string; text: string };
type Counts = Map<string, number>;

interface Moment {
  /** By service: the events that the consumer has yet to get, and its dead letters. */
  readonly mail: Record<string, { unhandled: Post[]; dead: (Post & { id: string })[] }>;
  readonly runs: { id: string; status: string; isUnsettled: boolean }[];
  /** By queue. */
  readonly jobs: Record<string, { id: number; attempt: number }[]>;
  readonly count: number;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

export async function assertSweepsWhole(t: TestContext, directory: string): Promise<void> {
  const [, { mail, runs, jobs, count }] = expectedIn(directory) as [Moment, Moment];
  const open = openerOf(t, directory, twoHoursLaterMs);
  const machines = { ...posting, ...stranding, workflows: workflowMachine, recipes: recipeMachine };
  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const options = { machines, members, partitions: 2, stateMachine: tallyOnDisk };
  const nodes = await Promise.all([open('c', options), open('a', options), open('b', options)]);
  const [node] = nodes;
  await Promise.all(nodes.map((each) => each.waitForReady(patient)));

  await Promise.all([assertMail(node, mail), assertRuns(node, runs), assertJobs(node, jobs)]);
  for (const service of Object.values(stranding))
    assert.deepEqual(
      await node.service(service).keys(undefined, patient),
      keys.flatMap((key) => [key, `copy of ${key}`]).sort(),
    );
  await until(async () => (await findingsAt(node, 'rows-stranded')).length > 0, 100);
  for (const key of keys) {
    await node.route(key).replicate('count', key, { retry: true, ...patient });
    assert.equal(await countAt(node, key), count + 1, key);
  }
}

/** The consumer gets exactly the events that it has not handled, and a new one. */
async function assertMail(node: KommanderNode, mail: Moment['mail']): Promise<void> {
  const textOf = ({ key, text }: Post) => `${key} ${text}`;
  for (const [name, service] of Object.entries(posting)) {
    const { unhandled = [], dead = [] } = mail[name] ?? {};
    const failed = await node.failedEvents(service, 'mails', patient);
    assert.deepEqual(failed.map(({ id }) => id).sort(), dead.map(({ id }) => id).sort());

    const added = { key: 'new', text: 'new' };
    const [wanted, seen] = [new Set([...unhandled, added].map(textOf)), new Set<string>()];
    const stop = new AbortController();
    const consuming = node.consume(service, ({ event }) => seen.add(textOf(event.data as Post)), {
      consumer: 'mails',
      signal: stop.signal,
    });
    await node.service(service).post(added, patient);
    await Promise.race([consuming, until(() => seen.size >= wanted.size)]);
    stop.abort();
    await consuming;
    assert.deepEqual(seen, wanted);
  }
}

async function assertRuns(node: KommanderNode, runs: Moment['runs']): Promise<void> {
  await using workflows = openWorkflows(node);
  const kept = await workflows.list({ limit: 1_000 });
  assert.deepEqual(
    new Set(kept.map(({ id, status, isUnsettled = false }) => ({ id, status, isUnsettled }))),
    new Set(runs),
  );
}

/** Each job has kept its attempts. */
async function assertJobs(node: KommanderNode, jobs: Moment['jobs']): Promise<void> {
  await using recipes = openRecipes(node);
  for (const [name, stored] of Object.entries(jobs)) {
    const taken: typeof stored = [];
    recipes.queue(name).work(({ id, attempt }) => taken.push({ id, attempt: attempt - 1 }));
    await until(() => taken.length === stored.length);
    assert.deepEqual(new Set(taken), new Set(stored));
  }
}

function operations<State>(
  keysOf: (state: State) => string[],
  add: (state: State, key: string) => unknown,
) {
  return {
    journal: { keptMs: 1_000, keptBytes: 1_024, bytesMax: 65_536 },
    commands: {
      post: command({ key: ({ key }: Post) => key }, (state: State, post: Post, context) => {
        add(state, post.key);
        context.emit('posted', post);
      }),
    },
    queries: { keys: query({ combine: (parts: string[][]) => parts.flat().sort() }, keysOf) },
  };
}

const inMemory = (name: string) => ({
  name,
  keyed: true as const,
  initial: (): Counts => new Map(),
  ...operations<Counts>(
    (counts) => [...counts.keys()],
    (counts, key) => counts.set(key, (counts.get(key) ?? 0) + 1),
  ),
});

const inSqlite = (name: string) => ({
  name,
  initial: sqlite({
    schema: 'CREATE TABLE counts (key TEXT PRIMARY KEY, count INTEGER)',
    keys: { counts: 'key' },
  }),
  ...operations<Database>(
    (db) => db.all<{ key: string }>('SELECT key FROM counts').map(({ key }) => key),
    (db, key) =>
      db.run('INSERT INTO counts VALUES (:key, 1) ON CONFLICT DO UPDATE SET count = count + 1', {
        key,
      }),
  ),
});

const letters = defineMachine(inMemory('letters'));
const parcels = defineMachine(inSqlite('parcels')) as unknown as typeof letters;
export const posting = { letters, parcels };

/** Each partition has copied its rows under other keys, most of which it does not own. */
const stranding = {
  clerks: defineMachine({
    ...inMemory('clerks'),
    version: 2,
    previous: defineMachine(inMemory('clerks')),
    migrate(counts: Counts) {
      for (const [key, count] of [...counts]) counts.set(`copy of ${key}`, count);
    },
  }),
  desks: defineMachine({
    ...inSqlite('desks'),
    version: 2,
    previous: defineMachine(inSqlite('desks')),
    migrate: "INSERT INTO counts SELECT 'copy of ' || key, count FROM counts",
  }) as unknown as typeof letters,
};
