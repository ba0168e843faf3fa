// Which voter a leader asks to take over when its own disk fails.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../../test/support/layers.ts';
import { Lane } from '../../../ports/transport.ts';
import { Role } from '../../../raft/types.ts';
import type { Partition } from '../state/partition.ts';
import { handOverAll } from './giving-up.ts';

test('a leader whose disk fails asks a voter that is a node, not the former number of one that was readmitted', async () => {
  const voter = (matchIndex: number): object => ({ matchIndex, isRecentlyActive: true });
  const raft = {
    id: 1,
    config: {},
    reads: { isLeaseForfeited: false },
    role: Role.leader,
    currentTerm: 5,
    confState: { voters: [1, 2, 3] },
    progress: new Map([
      [1, voter(9)],
      [2, voter(9)],
      [3, voter(8)],
    ]),
  };
  const partition = { id: 1, raft, quiescence: {}, stopError: undefined } as unknown as Partition;
  const { host, sent } = await layersOf();
  connect(host, 'c');
  host.replicas.partitions.clear();
  host.replicas.partitions.set(1, partition);
  host.peers.nodeIds.delete(2);
  handOverAll(host.replicas);
  const asked = sent.map(({ peer, lane, item }) => ({
    peer,
    lane,
    to: item.kind === 'raft' && item.message.to,
  }));
  assert.deepEqual(asked, [{ peer: 'c', lane: Lane.bulk, to: 3 }]);
  assert.equal(raft.reads.isLeaseForfeited, true);
});
