// Checks the logs without a state machine of release 0.7.0, which a program reads by events. Such
// a log is the only copy of the program's state, so only the program's checkpoints may shorten it.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { CommittedEntry, NodeOptions } from '../../../src/index.ts';
import { expectedIn, openerOf, patient } from './openings.ts';

/** The digests of the entries that a start must deliver, by partition. */
type Digests = Record<number, string[]>;

interface Expected {
  /** Partition 1 is longer than `checkpointBytes`, and partition 2 has the program's checkpoint. */
  readonly alone: Digests;
  /** The leader `a` has made automatic checkpoints, which the listening `b` has ignored. */
  readonly pair: Digests;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/** Starts each listening node twice, because what a replay compacts shows at the next start. */
export async function assertLogsWhole(t: TestContext, directory: string): Promise<void> {
  const { alone, pair } = expectedIn(directory) as Expected;
  const openAlone = openerOf(t, join(directory, 'alone'), twoHoursLaterMs);
  const openOfPair = openerOf(t, join(directory, 'pair'), twoHoursLaterMs);
  const members = { a: 'a:1', b: 'b:1' };
  await openOfPair('a', { members, checkpointEntries: 10, trailingEntries: 0 });
  for (let start = 0; start < 2; start += 1) {
    await assertDelivers(openAlone, { nodeId: 'x', members: { x: 'x:1' }, partitions: 2 }, alone);
    await assertDelivers(openOfPair, { nodeId: 'b', members }, pair);
  }
}

/** Adds an entry to each partition and to `expected`, and compares all that has come up to it. */
async function assertDelivers(
  open: ReturnType<typeof openerOf>,
  options: Partial<NodeOptions> & { nodeId: string },
  expected: Digests,
): Promise<void> {
  const delivered: Digests = {};
  const onEntry = ({ entry }: { entry: CommittedEntry }): void => {
    delivered[entry.partitionId] = [...(delivered[entry.partitionId] ?? []), digestOf(entry.data)];
  };
  const listeners = { entryRestored: onEntry, entryReplicated: onEntry };
  await using node = await open(options.nodeId, { ...options, trailingEntries: 0, listeners });
  for (const [partitionId, digests] of Object.entries(expected)) {
    const data = Buffer.from(`after ${digests.length}`);
    await node.replicate(Number(partitionId), 'note', data, { retry: true, ...patient });
    digests.push(digestOf(data));
  }
  assert.deepEqual(delivered, expected);
}

function digestOf(data: Uint8Array): string {
  return createHash('sha256').update(data).digest('hex').slice(0, 12);
}
