// Which partitions share a finding of overload.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Overload } from '../../replica/index.ts';
import type { Facts } from './facts.ts';
import { overloadFindings } from './overload-rules.ts';

function report(partitionId: number, limitedBy: Overload['limitedBy']): Overload {
  return { partitionId, limitedBy, heldCount: 9, isRefusing: true, perSecond: 100 };
}

test('a partition has one finding, with the limit that a node has measured', () => {
  const overloads = new Map([
    ['a', [report(1, 'replication'), report(2, 'replication'), report(3, 'replication')]],
    ['b', [report(1, 'apply'), report(2, 'disk'), report(3, 'replication')]],
  ]);
  assert.deepEqual(
    overloadFindings({ overloads } as Partial<Facts> as Facts).map(({ summary }) => summary),
    [
      'partition 1 gets more writes than the state machine can take',
      'partition 2 gets more writes than the disk can take',
      'partition 3 gets more writes than the CPU, the network or the disks of other nodes can take',
    ],
  );
});
