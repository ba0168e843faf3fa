// A start writes to the log when it replays a checkpoint or a split. If the disk fails or fills up
// at that moment, `openNode` must say so, instead of waiting for a write that never ends.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KommanderError } from '../../../src/base/errors.ts';
import { type CounterCluster, counterCluster, withCopies } from '../../support/counter-cluster.ts';
import { codeOf, electionMs } from '../../support/node-cluster.ts';

const codes = ['WAL_FAILED', 'DISK_FULL'] as const;

for (const code of codes) {
  test(`a start ends whichever of its writes gets ${code}, and the next one has all data (slow)`, async () => {
    const outcomes: string[] = [];
    for (const acceptedCount of [0, 1, 2, 3]) {
      await using cluster = await crashedWithWritesToReplay();
      outcomes.push(await openWithRefusal(cluster, code, acceptedCount));
      await cluster.open('a');
      await cluster.check(20 * electionMs);
    }
    assert.deepEqual(outcomes, [code, code, code, 'opened']);
  });
}

/**
 * Leaves a node that has stored neither the checkpoint of partition 1, nor the target of the split
 * of partition 2. The start does not wait for the write of the former, but for that of the latter.
 */
async function crashedWithWritesToReplay(): Promise<CounterCluster> {
  let isFirstRun = true;
  const cluster: CounterCluster = await counterCluster(
    { nodes: 1, partitions: 2 },
    (machine, _, partitionId) => {
      if (isFirstRun) return withCopies(machine);
      if (partitionId !== 2) return machine;
      return {
        ...machine,
        // Lets the write of partition 1 end between the replays of the two partitions.
        async restore(...given) {
          await new Promise<void>((resolve) => cluster.time.setTimer(electionMs, resolve));
          await machine.restore?.(...given);
        },
      };
    },
  );
  const node = cluster.node('a');
  const { disk } = cluster.seat('a');
  await cluster.countAll('a');
  await cluster.drive(node.checkpoint(2));
  disk.snapshotState = 'full';
  void Promise.allSettled([node.checkpoint(1), node.splitPartition(2)]);
  await cluster.until(() => node.partitionMap().changes[0]?.phase === 'settling', 'it is split');
  await cluster.countAll('a');
  await cluster.run(5 * electionMs);
  await cluster.crash('a');
  disk.snapshotState = 'good';
  isFirstRun = false;
  return cluster;
}

/** Starts the node on a log that accepts only its first writes. @returns how the start ends */
async function openWithRefusal(
  cluster: CounterCluster,
  code: (typeof codes)[number],
  acceptedCount: number,
): Promise<string> {
  const wal = cluster.seat('a').disk.attach(cluster.time);
  let writeCount = 0;
  const write: typeof wal.write = async (batch) => {
    if (writeCount++ >= acceptedCount) throw new KommanderError('refused', { code });
    await wal.write(batch);
  };
  const outcome = await cluster.open('a', { wal: { ...wal, write } }).then(() => 'opened', codeOf);
  await cluster.crash('a');
  return outcome;
}
