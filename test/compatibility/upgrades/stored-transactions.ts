// Checks the directories of release 0.13.0: commands that are transactions, hashes of outcomes,
// lasting idempotency keys, failed timers, guarded consumers, and workflows in version 7. Of the
// later half, `a` has stored states, `b` has only the log and the hashes, and `c` has nothing.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { defineMachine, type KommanderNode } from '../../../src/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { until } from '../../support/until.ts';
import { expectedIn, openerOf, patient } from './openings.ts';
import { type Lot, raffles } from './raffles.ts';
import { posting } from './stored-sweeps.ts';

interface Expected {
  /** By service. `repeated` has the results of the early and the late idempotency key. */
  readonly drawn: Record<string, { lots: Lot[]; repeated: Lot[]; failedTimers: string[] }>;
  /** By service: the events that have filled its journal. */
  readonly unhandled: Record<string, string[]>;
  /** The unsettled runs. */
  readonly shrunk: string[];
  readonly whole: string[];
  readonly sales: string;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const stages = ['early', 'late'];

export async function assertTransactionsWhole(t: TestContext, directory: string): Promise<void> {
  const expected = expectedIn(directory) as Expected;
  const open = openerOf(t, directory, twoHoursLaterMs);
  const machines = { ...raffles, ...posting, workflows: workflowMachine };
  const options = { machines, members: { a: 'a:1', b: 'b:1', c: 'c:1' }, partitions: 2 };
  const nodes = await Promise.all([open('c', options), open('a', options), open('b', options)]);
  const [node] = nodes;
  await Promise.all(nodes.map((each) => each.waitForReady(patient)));

  await Promise.all([
    assertDrawn(node, expected),
    assertGuarded(node, expected),
    assertRuns(node, expected),
    assertReplayIsCompared(t, directory, expected),
  ]);
  for (const { partitionId, machine } of node.partitionMap().partitions)
    if (machine !== undefined && machine in raffles)
      assert.equal((await node.verify(partitionId, patient)).outcome, 'equal');
}

/** Nothing of an undone command is there, retries change nothing, and a new command is undone. */
async function assertDrawn(node: KommanderNode, { drawn }: Expected): Promise<void> {
  for (const [name, raffle] of Object.entries(raffles)) {
    const { lots, repeated, failedTimers } = drawn[name] ?? assert.fail(name);
    const service = node.service(raffle);
    for (const [at, stage] of stages.entries()) {
      const once = { idempotencyKey: `${name} ${stage} drawn`, ...patient };
      const lot = await service.draw({ key: 'stall 1', name: `${stage} once` }, once);
      assert.deepEqual(lot, repeated[at]);
    }
    await assert.rejects(service.fail({ key: 'stall 0', name: 'new' }, patient), /drum is stuck/);
    assert.deepEqual(await service.all(undefined, patient), lots);
    const failed = await node.failedMessages(raffle, patient);
    assert.deepEqual(
      failed.map(({ key, timer, id }) => `${key}/${timer} ${id}`).sort(),
      failedTimers,
    );
  }
}

/** The consumer holds up the commands until it has got every event. */
async function assertGuarded(node: KommanderNode, { unhandled }: Expected): Promise<void> {
  for (const [name, service] of Object.entries(posting)) {
    const letter = { key: 'box', text: '.'.repeat(4_000) };
    await assert.rejects(node.service(service).post(letter, patient), { code: 'STATE_FULL' });
    const [wanted, seen] = [new Set(unhandled[name]), new Set<string>()];
    const stop = new AbortController();
    const consuming = node.consume(
      service,
      ({ event }) => seen.add((event.data as typeof letter).text.replace(/\.+$/, '')),
      { consumer: 'mails', signal: stop.signal },
    );
    await Promise.race([consuming, until(() => seen.size >= wanted.size)]);
    stop.abort();
    await consuming;
    assert.deepEqual(seen, wanted);
  }
}

/** Returns what it has read outside its steps, and what its first execution has read there. */
const lottery = defineWorkflow('lottery', async (flow) => {
  const read = [Date.now(), Math.random()];
  await flow.step('wait a moment', () => sleep(50));
  read.push(Date.now(), Math.random());
  const stored = await flow.step('note', () => read);
  await flow.waitFor('go');
  return { read, stored };
});

async function assertRuns(node: KommanderNode, { shrunk, whole }: Expected): Promise<void> {
  await using workflows = openWorkflows(node);
  const listed = await workflows.list({ workflow: 'delivery', limit: 100 });
  const unsettled = listed.flatMap(({ id, isUnsettled }) => (isUnsettled ? id : []));
  assert.deepEqual(new Set(unsettled), new Set([...shrunk, ...whole]));
  workflows.work([lottery]);
  for (const id of stages) {
    await workflows.signal('lottery', id, 'go');
    const { read, stored } = await workflows.result(lottery, id, patient);
    assert.deepEqual(read, stored);
  }
}

/** The hashes that the release has noted refuse an edited command, and accept the unchanged one. */
async function assertReplayIsCompared(
  t: TestContext,
  directory: string,
  { sales }: Expected,
): Promise<void> {
  const start = async (price: number) => {
    const till = defineMachine({
      name: 'till',
      initial: () => new Map<string, unknown[]>(),
      commands: {
        sell(sold, item: string, { newId, timeMs, random }) {
          sold.set(item, [price, newId(), new Date(timeMs), new Set([random()])]);
        },
      },
      queries: {
        all: (sold) =>
          JSON.stringify([...sold], (_name, value: unknown) =>
            value instanceof Set ? [...(value as Set<number>)] : value,
          ),
      },
    });
    const options = { data: join(directory, 'lone'), members: { x: 'x:1' }, machines: { till } };
    return (await openerOf(t, directory, twoHoursLaterMs)('x', options)).service(till);
  };
  await assert.rejects(start(11), { code: 'APPLY_FAILED' });
  assert.equal(await (await start(10)).all(undefined, patient), sales);
}
