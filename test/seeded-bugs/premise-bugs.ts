// Bugs that break a premise of the node's shortcuts, of membership changes, of a replica's life,
// or of its stores.

import type { SeededBug } from './bug.ts';

/** For a bug that a file of tests finds. */
function foundBy(test: string) {
  return { profile: 'membership', test } as const;
}

const bySearch = foundBy('test/raft/search/search.test.ts');
const byMajorities = foundBy('test/node/membership/working-majority.test.ts');
const byCleaning = foundBy('src/wal/segment/cleaner.test.ts');
const byLostFiles = foundBy('test/wal/lost-files.test.ts');
const byLostStores = foundBy('test/node/storage/lost-stores.test.ts');

export const premiseBugs: readonly SeededBug[] = [
  {
    id: 'twin-is-heard',
    says: 'A node takes frames from whoever has the name of a member and the id of the cluster.',
    profile: 'twins',
    seed: 7,
    places: [
      { function: 'speaksForMember', change: { returns: 'control.cluster.genesis.isComplete' } },
    ],
  },
  {
    id: 'commit-index-lowered',
    says: 'A busy leader sends its appends with an earlier commit index.',
    profile: 'shortcuts',
    seed: 3,
    places: [
      {
        function: 'tryBatch',
        change: {
          first:
            'if (partition.batching?.isActive) next = { ...next, leaderCommit: Math.min(next.leaderCommit, partition.batching.dueIndex) };',
        },
      },
    ],
  },
  {
    id: 'follower-trusts-a-lowered-commit',
    says: 'A follower stores two membership changes without knowing that the first is committed.',
    ...bySearch,
    places: [{ function: 'commitEarlierChanges', change: { returns: 'undefined' } }],
  },
  {
    id: 'former-leader-holds-appends',
    says: 'A leader that steps down keeps the appends that it has held back.',
    profile: 'shortcuts',
    seed: 6,
    places: [{ function: 'handOut', beside: 'runTurn', change: { without: 'sendHeldAppends' } }],
  },
  {
    id: 'vote-request-tells-no-commit',
    says: 'A new voter does not learn of its promotion from a candidate.',
    ...bySearch,
    places: [{ function: 'handleRequestVote', change: { without: 'learnCommitted' } }],
  },
  {
    id: 'pre-vote-teaches-no-term',
    says: 'A replica that learns a commit from a pre-vote stays in its older term.',
    profile: 'shortcuts',
    test: 'test/raft/paper/pre-vote.test.ts',
    places: [{ function: 'learnCommitted', change: { without: 'becomeFollower' } }],
  },
  {
    id: 'priority-0-has-no-timeout',
    says: 'A replica of priority 0 campaigns only after it has refused a vote.',
    ...bySearch,
    places: [
      {
        function: 'isCampaignDue',
        change: { first: 'if (state.config.priority === 0) return false;' },
      },
    ],
  },
  {
    id: 'bootstrap-is-not-confirmed',
    says: 'A node forms the cluster as soon as it has heard of every member.',
    ...foundBy('test/node/membership/bootstrap-record.test.ts'),
    places: [{ function: 'unconfirmedMembers', change: { condition: 'always' } }],
  },
  {
    id: 'heir-gets-no-doubt',
    says: 'A split or merge frees a diverged state from its doubt.',
    ...foundBy('test/node/divergence/heirs.test.ts'),
    places: [{ function: 'passDoubtTo', change: { returns: 'undefined' } }],
  },
  {
    id: 'empty-log-skips-a-split',
    says: 'An empty replica takes a snapshot from after a split that is still running.',
    ...foundBy('test/node/partitions/splits-and-merges.test.ts'),
    places: [
      {
        function: 'isTooEarly',
        change: { first: 'if (arguments[1].raft.log.lastIndex === 0) return false;' },
      },
    ],
  },
  {
    id: 'new-voters-need-not-store',
    says: 'A membership change counts on a voter that stores nothing.',
    ...byMajorities,
    places: [{ function: 'stores', beside: 'probeVoters', change: { returns: 'true' } }],
  },
  {
    id: 'new-voters-need-not-apply',
    says: 'A membership change counts on a voter that does not have the state.',
    ...byMajorities,
    places: [
      { function: 'probeOf', beside: 'probeVoters', change: { property: 'appliedIndex', is: '0' } },
    ],
  },
  {
    id: 'outage-is-an-absence',
    says: 'A node without the option voters tells the absences that it has counted.',
    ...foundBy('test/node/membership/standbys.test.ts'),
    places: [{ function: 'absencesOf', change: { only: 'right', of: '||', at: 2 } }],
  },
  {
    id: 'batches-outrun-the-cleaner',
    says: 'No batch waits for the cleaner, however far it is behind.',
    ...byCleaning,
    places: [{ function: 'besideCleaner', change: { condition: 'never' } }],
  },
  {
    id: 'cleaner-needs-batches',
    says: 'The cleaner frees one segment with each batch, and none without.',
    ...byCleaning,
    places: [{ function: 'clean', beside: 'freeSegment', change: { condition: 'never' } }],
  },
  {
    id: 'cleaner-has-no-room',
    says: 'Batches may take the space that the cleaner needs for its copies.',
    ...byCleaning,
    places: [{ function: 'cleaningBytesOf', change: { returns: '0' } }],
  },
  {
    id: 'oldest-file-is-not-missed',
    says: 'A store opens without its oldest segment.',
    ...byLostFiles,
    places: [{ function: 'oldestNeededAfter', change: { returns: 'undefined' } }],
  },
  {
    id: 'shortened-file-looks-torn',
    says: 'A shortened segment is taken for a torn end.',
    ...byLostFiles,
    places: [{ function: 'lostEnd', change: { returns: 'undefined' } }],
  },
  {
    id: 'needed-snapshot-is-removed',
    says: 'A transfer removes its draft although another has installed that file.',
    ...foundBy('src/node/replica/snapshots/stored.test.ts'),
    places: [
      { function: 'removeSnapshot', beside: 'isSnapshotNeeded', change: { condition: 'always' } },
    ],
  },
  {
    id: 'lost-store-counts-as-applied',
    says: 'A replica that waits for its rebuild counts as a working voter.',
    ...byLostStores,
    places: [{ function: 'hasSoundState', change: { returns: 'isRunning(partition)' } }],
  },
  {
    id: 'rebuild-waits-for-a-merge',
    says: 'No replica is rebuilt during a merge, which waits for that replica.',
    ...byLostStores,
    places: [{ function: 'mustAwaitChange', change: { only: 'left', of: '&&' } }],
  },
];
