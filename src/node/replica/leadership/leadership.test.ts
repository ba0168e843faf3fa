// Which voter a leader asks to take over when its own disk fails.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Lane } from '../../../ports/transport.ts';
import { Role } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import type { Partition } from '../state/partition.ts';
import { handOverAll } from './leadership.ts';

test('a leader whose disk fails asks a voter that is a node, not the former number of one that was readmitted', () => {
  const voter = (matchIndex: number): object => ({ matchIndex, isRecentlyActive: true });
  const raft = {
    id: 1,
    role: Role.leader,
    currentTerm: 5,
    confState: { voters: [1, 2, 3] },
    progress: new Map([
      [1, voter(9)],
      [2, voter(9)],
      [3, voter(8)],
    ]),
  };
  const partition = { id: 1, raft, stopped: undefined } as unknown as Partition;
  const asked: { readonly peer: string; readonly lane: Lane; readonly to: unknown }[] = [];
  const host = {
    state: 'running',
    partitions: new Map([[1, partition]]),
    nodeIds: new Map([
      [1, 'a'],
      [3, 'c'],
    ]),
    outbox: {
      queue: (
        peer: string,
        lane: Lane,
        { message }: { readonly message: { readonly to: number } },
      ) => asked.push({ peer, lane, to: message.to }),
      flush: () => {},
    },
    massEvents: new Map(),
    observe: () => {},
  } as unknown as Host;
  handOverAll(host.replicas);
  assert.deepEqual(asked, [{ peer: 'c', lane: Lane.bulk, to: 3 }]);
});
