// Checks three clusters of release 0.13.0 whose journals and recipes began in their first version:
//
// - `held` has no transactions, and has copies of the entries of `initial`.
// - `first` has got transactions and its own entries late.
// - `switched` has also switched its recipes and journals late.
//
// The later half of each is only in the logs of `a` and `b`.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { command, defineMachine, type KommanderNode, query } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { until } from '../../support/until.ts';
import { type Booking, type Kind, kinds, servicesOf } from './bookings.ts';
import { openerOf, patient } from './openings.ts';

interface Expected extends Record<Kind, { records: string[]; bookings: Booking[] }> {
  readonly logins: string[];
  readonly entries: object[];
  readonly jobs: [id: number, value: string][];
  readonly invoice: number;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const services = servicesOf(1);

/** A refused login has counted only while commands were not transactions. */
const logins = defineMachine({
  keyed: true,
  initial: () => new Map(Array.from({ length: 8 }, (_, place) => [`user ${place}`, 0])),
  commands: {
    fail: command({ key: (user: string) => user }, (counts, user: string, { refuse }) => {
      counts.set(user, (counts.get(user) ?? 0) + 1);
      refuse('WRONG_PASSWORD');
    }),
  },
  queries: {
    all: query({ combine: (parts: string[][]) => parts.flat().sort() }, (counts) =>
      Array.from(counts, ([user, count]) => `${user}: ${count}`),
    ),
  },
});

export async function assertFirstVersionsWhole(t: TestContext, directory: string): Promise<void> {
  for (const cluster of ['held', 'first', 'switched']) {
    const text = readFileSync(join(directory, `${cluster}.json`), 'utf8');
    const expected = JSON.parse(text) as Expected;
    const open = openerOf(t, join(directory, cluster), twoHoursLaterMs);
    const machines = { ...services, recipes: recipeMachine, logins };
    const options = { machines, members: { a: 'a:1', b: 'b:1', c: 'c:1' }, partitions: 2 };
    const nodes = await Promise.all([open('c', options), open('a', options), open('b', options)]);
    const [node] = nodes;
    await Promise.all(nodes.map((each) => each.waitForReady(patient)));
    await Promise.all([
      assertLogins(node, expected),
      assertJournals(node, expected),
      assertRecipes(node, expected),
    ]);
    await Promise.all(nodes.map((each) => each.close()));
  }
}

/** The copies are dropped, stored refusals count as they did, and a new one is undone. */
async function assertLogins(node: KommanderNode, expected: Expected): Promise<void> {
  const { all, fail } = node.service(logins);
  await until(async () => (await all(undefined, patient)).length === expected.logins.length);
  await assert.rejects(fail('user 0', patient), { code: 'COMMAND_REFUSED' });
  assert.deepEqual(await all(undefined, patient), expected.logins);
}

async function assertJournals(node: KommanderNode, expected: Expected): Promise<void> {
  for (const kind of kinds) {
    const { records, bookings } = expected[kind];
    assert.deepEqual(await node.service(services[kind]).all(undefined, patient), bookings);
    const found: string[] = [];
    const options = { refusals: true, signal: AbortSignal.timeout(patient.timeoutMs) } as const;
    for await (const { event, refused } of node.subscribe(services[kind], options)) {
      const record = event
        ? [event.id, event.name, event.timeMs, event.data]
        : [refused?.id, refused?.refusal];
      if (found.push(JSON.stringify(record)) === records.length) break;
    }
    assert.deepEqual(found.sort(), records);
  }
}

/** All that is stored goes on, and so does a delayed job, which needs a later version. */
async function assertRecipes(node: KommanderNode, expected: Expected): Promise<void> {
  await using recipes = openRecipes(node);
  assert.partialDeepStrictEqual(await recipes.map('settings').entries(patient), expected.entries);
  assert.equal(await recipes.sequence('invoices').next(patient), expected.invoice + 1);
  const mails = recipes.queue<string>('mails');
  const jobs = [...expected.jobs, [await mails.push('new', { delayMs: 100, ...patient }), 'new']];
  const taken: unknown[] = [];
  while (taken.length < jobs.length) {
    const job = await mails.take(patient);
    taken.push([job.id, job.value]);
    await job.done(patient);
  }
  assert.deepEqual(new Set(taken), new Set(jobs));
}
