// All bytes that end with their own CRC-32 have the same CRC-32. So two snapshots may agree in
// index, size and checksum, although one is of a store that was ahead of its log.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { pieceBytesMax } from '../../../src/node/shared/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { bytesOfSnapshot } from '../../../src/testing/snapshot-bytes.ts';
import { electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

function counterIn(store: { index: number; count: number }, padding: number): StateMachine {
  return {
    apply(entries) {
      for (const { index } of entries) Object.assign(store, { index, count: store.count + 1 });
    },
    appliedIndex: () => store.index,
    snapshot() {
      const bytes = Buffer.alloc(padding + 6);
      bytes.set([store.index, store.count], padding);
      bytes.writeUInt32LE(crc32(bytes.subarray(0, -4)), padding + 2);
      return bytes;
    },
    async restore(data) {
      [store.index = 0, store.count = 0] = (await data.bytes()).subarray(padding);
    },
  };
}

for (const [snapshotsFrom, padding] of [
  ['leader', 0],
  ['followers', 0],
  ['leader', pieceBytesMax],
] as const) {
  for (const leaders of ['a', 'b', 'ab', 'ba']) {
    test(`a snapshot of ${padding + 6} bytes from the ${snapshotsFrom} under the leaders ${leaders} skips and repeats no entry (slow)`, async () => {
      const stores = new Map(['a', 'b', 'c', 'd'].map((id) => [id, { index: 0, count: 0 }]));
      await using cluster = nodeCluster({
        nodes: 4,
        settings: { trailingEntries: 0, snapshotsFrom },
        machine: (nodeId) => counterIn(stores.get(nodeId) ?? assert.fail(), padding),
      });
      const write = () => cluster.drive(cluster.node('a').replicate(1, 'count', text('')));
      await cluster.openAll();
      await cluster.makeLeader('a');
      await cluster.crash('d');
      await write();
      await cluster.drive(cluster.node('a').checkpoint(1));
      await cluster.run(electionMs);
      // Node b takes its snapshot now. That of a will have the same index, and one more entry.
      await cluster.drive(bytesOfSnapshot(cluster.node('b').backup()));
      await write();
      for (const nodeId of 'abc') await cluster.crash(nodeId);

      // Nothing is committed until d has a snapshot, whose end arrives only under the last leader.
      // That of a long snapshot must also come from it, as d would fetch it from the first.
      const last = leaders.slice(-1);
      cluster.network.dropWhen(
        ({ from, frame }) =>
          frame.items.some((item) => item.kind === 'snapshotPiece' && item.offset >= padding) &&
          (padding > 0 ? from !== last : !cluster.node(last).isLeader(1)),
      );
      for (const nodeId of 'abd')
        await cluster.open(nodeId, { electionPriority: nodeId === leaders[0] ? 3 : 0 });
      if (leaders.length > 1) {
        await cluster.leader();
        await cluster.run(electionMs / 2);
        await cluster.makeLeader(last);
      }
      await cluster.leader();
      await write();
      await cluster.converge();
      assert.equal(stores.get('d')?.count, 3);
    });
  }
}
