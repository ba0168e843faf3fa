// Which snapshots a running replica may remove.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { removeSnapshot } from './stored.ts';

test('a snapshot is removed only if no base names it and nobody reads it', async () => {
  const removed: string[] = [];
  const remove = async (name: string): Promise<void> => void removed.push(name);
  const replicas = { wal: { snapshots: { remove } } } as unknown as Replicas;
  const partition = {
    snapshots: { pinnedNames: ['read'] },
    storage: { baseNames: ['base'] },
    raft: { messages: [], log: {} },
  } as unknown as Partition;
  for (const name of ['base', 'read', 'draft']) await removeSnapshot(replicas, partition, name);
  assert.deepEqual(removed, ['draft']);
});
