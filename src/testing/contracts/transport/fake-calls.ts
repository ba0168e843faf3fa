// A stub of `NodeCalls` (a node's answers to clients), for tests that open a transport without a
// node behind it.

import { KommanderError } from '../../../base/errors.ts';
import type { NodeCalls } from '../../../ports/calls.ts';

/** A node that is ready and refuses all calls, except those in `answers`. */
export function fakeCalls(answers: Partial<NodeCalls> = {}): NodeCalls {
  const refuse = (): never => {
    throw new KommanderError('this transport has no node', {
      code: 'NO_REPLICA',
      details: { partitionId: 0, members: [] },
    });
  };
  return {
    entryBytesMax: 65_536,
    statusJson: () => '{}',
    isReady: () => true,
    propose: async () => refuse(),
    read: async () => refuse(),
    members: () => [],
    leaderOf: refuse,
    changeMembership: async () => refuse(),
    ...answers,
  };
}
