// The seeded bugs of the option `voters`.

import type { SeededBug } from './bug.ts';

const profile = 'standbys';

export const standbyBugs: readonly SeededBug[] = [
  {
    id: 'vote-dropped-without-standby',
    says: 'A voter that stops or is absent loses its vote although nobody takes it.',
    profile,
    seed: 1,
    places: [{ function: 'isSpare', beside: 'bestStandby', change: { returns: 'true' } }],
  },
  {
    id: 'vote-lost-at-once',
    says: 'A voter loses its vote as soon as it misses one survey.',
    profile,
    seed: 3,
    places: [
      { function: 'isOverdue', beside: 'bestStandby', change: { returns: 'absentElections > 0' } },
    ],
  },
  {
    id: 'standby-removed-early',
    says: 'A member without a vote is removed after the time that is meant for a vote.',
    profile,
    seed: 1,
    places: [
      {
        function: 'dueRemovals',
        change: {
          returns:
            'nodes.filter((n) => isOverdue(n) && !voters.includes(n.nodeId) && !votes.get(n.nodeId)).map((n) => n.nodeId)',
        },
      },
    ],
  },
  {
    id: 'absent-voter-removed',
    says: 'An absent voter for which there is no standby is removed.',
    profile,
    seed: 1,
    places: [
      {
        function: 'dueRemovals',
        change: {
          returns:
            'nodes.filter((n) => isOverdue(n) && voters.includes(n.nodeId)).map((n) => n.nodeId)',
        },
      },
    ],
  },
  {
    id: 'ready-before-the-vote',
    says: 'A new node is ready although it is about to take the vote of a machine that has ended.',
    profile,
    seed: 3,
    places: [{ function: 'expectsVoteChange', change: { returns: 'false' } }],
  },
  {
    id: 'failed-voter-keeps-its-vote',
    says: 'A voter that cannot store or apply entries keeps its vote beside a healthy standby.',
    profile,
    seed: 2,
    places: [{ function: 'hasFailed', beside: 'bestStandby', change: { returns: 'false' } }],
  },
  {
    id: 'partitions-do-not-follow',
    says: 'A vote moves only in partition 0.',
    profile,
    seed: 1,
    places: [{ function: 'followingRoles', change: { returns: 'undefined' } }],
  },
];
