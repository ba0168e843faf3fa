// The bound on urgent writes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Urgency } from '../../../ports/call-options.ts';
import type { Partition } from '../state/partition.ts';
import { newProposals } from '../state/proposals.ts';
import { sendUrgent } from './urgent-writes.ts';

function writer() {
  const partition = { proposals: newProposals() } as Partition;
  const answer = Promise.withResolvers<void>();
  const sent: Promise<unknown>[] = [];
  /** How a write of so many commands is sent. It stays under way until `failAll`. */
  function urgencyOf(count: number, bytes: number): Urgency | undefined {
    let urgency: Urgency | undefined;
    const commands = Array.from({ length: count }, () => ({ data: new Uint8Array(bytes) }));
    const sending = sendUrgent(partition, commands, (given) => {
      urgency = given;
      return answer.promise;
    });
    sent.push(sending.catch(() => {}));
    return urgency;
  }
  async function failAll(): Promise<void> {
    answer.reject(new Error('timed out'));
    await Promise.all(sent);
  }
  return { urgencyOf, failAll };
}

test('512 urgent commands may be under way, and their places are free once they have ended', async () => {
  const { urgencyOf, failAll } = writer();
  assert.deepEqual(
    [urgencyOf(511, 1), urgencyOf(1, 1), urgencyOf(1, 1)],
    ['always', 'always', false],
  );
  await failAll();
  assert.equal(urgencyOf(1, 1), 'always');
});

test('a write of any size passes alone, and beyond 64 KiB only small ones follow', async () => {
  const { urgencyOf, failAll } = writer();
  assert.equal(urgencyOf(1, 1_000_000), 'always');
  assert.deepEqual([urgencyOf(1, 257), urgencyOf(2, 256)], [false, 'always']);
  await failAll();
  assert.deepEqual(
    [urgencyOf(1, 65_535), urgencyOf(1, 257), urgencyOf(1, 257)],
    ['always', 'always', false],
  );
});
