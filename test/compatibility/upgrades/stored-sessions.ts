// Checks the lone nodes of release 0.11.0. Two know 8,400 idempotency keys: one has stopped in good
// order, and one was killed within a split. Two were recovered with a store ahead of their log.

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { isKommanderError, type KommanderNode } from '../../../src/index.ts';
import { openerOf, patient } from './openings.ts';
import { countAt, keys, tallyInMemory, tallyOnDisk } from './tally.ts';

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const sessionCount = 8_400;

/** Every write is there, none counts again, and a store without its log is refused. */
export async function assertSessionsWhole(t: TestContext, directory: string): Promise<void> {
  const open = (place: string) => {
    const stateMachine = place === 'killed' ? tallyInMemory : tallyOnDisk;
    const partitions = place.startsWith('recovered') ? 1 : 2;
    const options = { nodeId: 'x', members: { x: 'x:1' }, partitions, stateMachine };
    return openerOf(t, directory, twoHoursLaterMs)(place, options);
  };
  cpSync(join(directory, 'closed'), join(directory, 'damaged'), { recursive: true });
  loseLog(join(directory, 'damaged'));
  await assert.rejects(open('damaged'), { code: 'WAL_CORRUPT' });

  const assertSessionsKept = async (place: string) => {
    const stored = readFileSync(join(directory, `${place}.json`), 'utf8');
    const { busy, counts } = JSON.parse(stored) as { busy: string[]; counts: number[] };
    const node = await open(place);
    // A sample, from the snapshot and from the log after it.
    for (let number = sessionCount - 1; number >= 0; number -= 199) {
      const key = busy[number % busy.length] ?? '';
      await node
        .route(key)
        .replicate('count', key, { idempotencyKey: `${number}`, ...patient })
        .catch((error: unknown) => assert.ok(isKommanderError(error, 'RESULT_UNAVAILABLE')));
    }
    await assertGoesOn(node, counts);
  };
  const assertRecovered = async (place: string, count: number) =>
    assertGoesOn(await open(place), Array(keys.length).fill(count));
  await Promise.all([
    assertSessionsKept('closed'),
    assertSessionsKept('killed'),
    assertRecovered('recovered', 3),
    assertRecovered('recovered-started', 4),
  ]);
}

async function assertGoesOn(node: KommanderNode, storedCounts: readonly number[]): Promise<void> {
  const once = { retry: true, ...patient };
  await Promise.all(keys.map((key) => node.route(key).replicate('count', key, once)));
  assert.deepEqual(
    await Promise.all(keys.map((key) => countAt(node, key))),
    storedCounts.map((count) => count + 1),
  );
}

/** On any engine. Only the marks that the release has left reveal this loss. */
function loseLog(data: string): void {
  for (const name of readdirSync(data)) {
    if (/segment|spare|^log\.sqlite/.test(name)) rmSync(join(data, name));
    if (/^\d+\.log$/.test(name)) truncateSync(join(data, name));
  }
}
