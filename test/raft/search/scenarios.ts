// The situations from which the search begins. `moves.ts` explains the notation.

export interface Scenario {
  /** Default: 1, 2 and 3. */
  readonly voters?: readonly number[];
  readonly learners?: readonly number[];
  /** Further replicas, which are no members yet. */
  readonly emptyCount?: number;
  /** The replica that has the election priority 0. */
  readonly priority0?: number;
  /** Replica 1 lowers the commit index of its appends to this, as releases 0.4.0 to 0.9.0 may. */
  readonly commitMax?: number;
  /** Lists of moves. The cluster comes to rest before each list. */
  readonly start: readonly string[];
  /** The moves that are tried whenever the cluster is at rest. */
  readonly verbs: readonly string[];
  /** What the move `change` may propose. */
  readonly changes?: readonly string[];
}

const elect = 'timeout 1';
/** Leaves replicas 1 and 3 with different entries at one index, as in Figure 8 of the paper. */
const diverge = [
  elect,
  'stall side 1, write 1',
  'stall bulk 3 2, timeout 3',
  'crash 1, crash 3, lose',
];

export const scenarios: Readonly<Record<string, Scenario>> = {
  tie: { start: ['timeout 1, timeout 2'], verbs: ['timeout', 'crash', 'write', 'repeat'] },
  writes: {
    start: [elect, 'write 1, write 1'],
    verbs: ['timeout', 'crash', 'write', 'tick', 'disconnect'],
  },
  diverged: { start: [...diverge, 'timeout 1'], verbs: ['timeout', 'crash', 'write', 'tick'] },
  slowDisk: {
    start: [
      elect,
      'stall disk 1, stall side 1, write 1',
      'timeout 2',
      'write 2',
      'resign 1, lose side 1',
      'tick 2',
    ],
    verbs: ['timeout', 'crash', 'write', 'tick'],
  },
  reads: { start: [elect, 'write 1, read 1'], verbs: ['read', 'timeout', 'write', 'crash'] },
  readsOfFive: {
    voters: [1, 2, 3, 4, 5],
    start: [elect, 'read 1', 'stall side 1 2', 'timeout 3'],
    verbs: ['read', 'write'],
  },
  snapshot: {
    emptyCount: 1,
    start: [
      ...diverge,
      'stall side 3, timeout 1',
      'change 1 ~4',
      'compact 1, write 1',
      'lose, tick 1',
    ],
    verbs: ['timeout', 'crash', 'write', 'tick', 'compact'],
  },
  transfer: {
    start: [elect, 'write 1, transfer 1 2'],
    verbs: ['transfer', 'timeout', 'crash', 'tick', 'read', 'resign'],
  },
  priority0: {
    priority0: 3,
    start: [elect, 'write 1'],
    verbs: ['timeout', 'crash', 'write', 'transfer'],
  },
  promote: {
    learners: [4],
    start: [elect, 'change 1 +4, write 1'],
    verbs: ['timeout', 'crash', 'tick'],
  },
  promoteWithoutOne: {
    learners: [4],
    start: [elect, 'stall side 3, change 1 +4, write 1'],
    verbs: ['tick'],
  },
  promoteBeforeLateWrite: {
    learners: [4],
    start: [
      elect,
      'stall disk 2, stall disk 3, change 1 +4',
      'stall bulk 1 2, stall bulk 1 3, write 1',
      'resume disk 2, resume disk 3',
    ],
    verbs: ['tick'],
  },
  replace: {
    learners: [4],
    start: [elect, 'change 1 +4 -3, write 1'],
    verbs: ['timeout', 'crash', 'tick', 'write', 'read'],
  },
  replaceBesidePriority0: {
    learners: [4],
    priority0: 2,
    start: [elect, 'change 1 +4 -3'],
    verbs: ['tick'],
  },
  replaceOfTwo: {
    voters: [1, 2],
    learners: [3],
    start: [elect, 'change 1 +3 -2, write 1'],
    verbs: ['timeout', 'crash', 'tick'],
  },
  replaceLeader: {
    learners: [4],
    start: [elect, 'change 1 +4 ~1'],
    verbs: ['timeout', 'crash', 'tick', 'write'],
  },
  shrink: {
    changes: ['-1', '-2'],
    start: [elect, 'change 1 -3'],
    verbs: ['change', 'timeout', 'crash', 'write', 'read'],
  },
  grow: {
    voters: [1],
    emptyCount: 2,
    changes: ['+3', '-1'],
    start: [elect, 'change 1 +2', 'tick 1'],
    verbs: ['change', 'timeout', 'crash', 'tick', 'read', 'compact'],
  },
  rivalChanges: {
    voters: [1, 2, 3, 4],
    changes: ['-1', '-4'],
    start: [elect, 'stall side 1, change 1 -3', 'timeout 2'],
    verbs: ['change', 'timeout', 'write'],
  },
  earlierRelease: {
    learners: [4],
    commitMax: 2,
    start: [elect, 'change 1 +4 -3'],
    verbs: ['timeout', 'write'],
  },
};
