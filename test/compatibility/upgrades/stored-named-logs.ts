// Checks the directories of release 0.13.0 with named logs, some of which have dropped entries or
// got other limits. The later half is only in the logs of `a` and `b`. The segment stores have
// tombstones.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import type { KommanderNode, RetentionLimits } from '../../../src/index.ts';
import { until } from '../../support/until.ts';
import { expectedIn, openerOf, patient } from './openings.ts';
import { notes } from './stored-timers.ts';

/** The data of an entry is its word, padded with dots to `bytes`. */
interface Written {
  readonly index: number;
  readonly timestamp: number;
  readonly word: string;
  readonly bytes: number;
}

interface Log {
  readonly name: string;
  readonly partitionId: number;
  readonly keep: RetentionLimits;
  readonly entries: readonly Written[];
}

interface Expected {
  /** The entries of `expiring` have passed their age. */
  readonly topics: Record<string, Log> & Record<'whole' | 'expiring', Log>;
  readonly removedId: number;
  /** The index of the write with the idempotency key `once`. */
  readonly once: number;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

export async function assertNamedLogsWhole(t: TestContext, directory: string): Promise<void> {
  const { topics, removedId, once } = expectedIn(directory) as Expected;
  const open = openerOf(t, directory, twoHoursLaterMs);
  const options = { machines: { notes }, members: { a: 'a:1', b: 'b:1', c: 'c:1' } };
  const nodes = await Promise.all([open('c', options), open('a', options), open('b', options)]);
  await Promise.all(nodes.map((each) => each.waitForReady(patient)));

  for (const node of nodes) {
    await until(() => Object.values(topics).every((log) => knows(node, log)));
    assert.ok(!node.partitionIds().includes(removedId));
    for (const log of Object.values(topics))
      if (log !== topics.expiring) await assertKept(node, log);
  }
  const [node] = nodes;
  const again = { idempotencyKey: 'once', ...patient };
  const data = 'once'.padEnd(100, '.');
  assert.equal(
    (await node.replicate(topics.whole.partitionId, 'message', data, again)).index,
    once,
  );
  for (const { partitionId, entries } of Object.values(topics)) {
    const { index } = await node.replicate(partitionId, 'message', 'new', {
      retry: true,
      ...patient,
    });
    assert.ok(index > (entries.at(-1)?.index ?? Infinity));
  }
}

function knows(node: KommanderNode, { name, partitionId, keep }: Log): boolean {
  const listed = node.partitionMap().partitions.find((each) => each.partitionId === partitionId);
  return listed?.name === name && listed.keep?.bytes === keep.bytes && listed.keep?.ms === keep.ms;
}

/** The replica has the end of what was written, without a gap, and all within the limits. */
async function assertKept(node: KommanderNode, { partitionId, keep, entries }: Log): Promise<void> {
  const found: Written[] = [];
  const signal = AbortSignal.timeout(patient.timeoutMs);
  for await (const { index, timestamp, data } of node.entries(partitionId, {
    from: 'first',
    signal,
  })) {
    const word = Buffer.from(data).toString().replace(/\.+$/, '');
    found.push({ index, timestamp, word, bytes: data.length });
    if (index === entries.at(-1)?.index) break;
  }
  assert.deepEqual(found, entries.slice(-found.length));
  const byteCount = found.reduce((sum, { bytes }) => sum + bytes, 0);
  assert.ok(found.length === entries.length || byteCount >= (keep.bytes ?? Infinity));
}
