// Checks the logs and the backup of release 0.8.0 for a program with `savedIndex`. The entries are
// the numbers from 1 on. The voters have saved their states before the last checkpoint. Two
// learners have skipped entries, and `mended` has then started with a copy of a state.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { type CommittedEntry, restoreBackup } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { expectedIn, findingsAt, openerOf, patient } from './openings.ts';

interface State {
  readonly index: number;
  readonly numbers: readonly number[];
}

interface Expected {
  /** The last number in the logs. */
  readonly count: number;
  /** The last number in the backup. */
  readonly backedUp: number;
  readonly saved: Record<'a' | 'b' | 'mended', State>;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/** A saved state and what its node then delivers are all entries, each once. */
export async function assertIndexesWhole(t: TestContext, directory: string): Promise<void> {
  const { count, backedUp, saved } = expectedIn(directory) as Expected;
  const open = openerOf(t, directory, twoHoursLaterMs);
  const start = async (nodeId: string, state?: State) => {
    const numbers = [...(state?.numbers ?? [])];
    const onEntry = ({ entry }: { entry: CommittedEntry }): void =>
      void numbers.push(Number(Buffer.from(entry.data)));
    const members: Record<string, string> = nodeId === 'x' ? { x: 'x:1' } : { a: 'a:1', b: 'b:1' };
    const joining = { listen: `${nodeId}:1`, join: ['a:1', 'b:1'], joinAs: 'learner' } as const;
    const node = await open(nodeId, {
      ...(nodeId in members ? { members } : joining),
      ...(state && { savedIndex: () => state.index }),
      listeners: { entryRestored: onEntry, entryReplicated: onEntry },
      trailingEntries: 0,
    });
    return { node, numbers };
  };

  const [a, b] = await Promise.all([start('a', saved.a), start('b', saved.b)]);
  const [mended] = await Promise.all([start('mended', saved.mended), start('missed')]);
  await a.node.replicate(1, 'number', `${count + 1}`, { retry: true, ...patient });
  for (const { numbers } of [a, b, mended]) await assertCountsTo(numbers, count + 1);
  await until(async () => {
    const findings = await findingsAt(mended.node, 'entries-missed');
    return findings.map(({ nodeId }) => nodeId).join() === 'missed';
  });

  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ from: join(directory, 'single'), wal, nodeId: 'x', members: { x: 'x:1' } });
  const restored = await start('x', saved.a);
  await restored.node.replicate(1, 'number', `${backedUp + 1}`, { retry: true, ...patient });
  await assertCountsTo(restored.numbers, backedUp + 1);
}

async function assertCountsTo(numbers: readonly number[], last: number): Promise<void> {
  await until(() => numbers.includes(last));
  const all = Array.from({ length: last }, (_, place) => place + 1);
  assert.deepEqual(numbers, all);
}
