// Known bugs that prove the simulator: each breaks one rule of Raft, of storage, membership, reads
// or ranges, and is found within a few seeds of its profile. `npm run seeded-bugs` applies them to
// a copy of the sources, one at a time.

import type { SeededBug } from './bug.ts';
import { degradedBugs } from './degraded-bugs.ts';
import { bugsOfModels } from './models.ts';
import { premiseBugs } from './premise-bugs.ts';
import { standbyBugs } from './standby-bugs.ts';

export const seededBugs: readonly SeededBug[] = [
  // Elections
  {
    id: 'half-is-a-quorum',
    says: 'Half of the voters, rounded down, is a quorum.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'quorumSize', change: { only: 'left', of: '+' } }],
  },
  {
    id: 'vote-not-synced',
    says: 'Term and vote do not ask for a sync: a power loss takes a vote that was given.',
    profile: 'disk',
    seed: 1,
    places: [{ function: 'newReady', change: { only: 'left', of: '||' } }],
  },
  {
    id: 'vote-in-known-term-not-stored',
    says: 'A vote in a term that was stored before is not stored: after a restart it is given again.',
    profile: 'quick',
    test: 'test/raft/paper/crashes.test.ts',
    places: [{ function: 'isPromiseChanged', change: { only: 'left', of: '||' } }],
  },
  {
    id: 'vote-stored-later',
    says: 'The host writes a vote in a known term in a quiet moment, after it was given.',
    profile: 'quick',
    test: 'test/node/leadership/votes.test.ts',
    places: [{ function: 'promiseOf', change: { only: 'left', of: '&&' } }],
  },
  {
    id: 'vote-for-everybody',
    says: 'While no leader is known, every candidate of the term gets a vote.',
    profile: 'quick',
    test: 'test/raft/paper/elections.test.ts',
    places: [{ function: 'handleRequestVote', change: { only: 'right', of: '&&' } }],
  },
  {
    id: 'shorter-log-wins',
    says: 'A candidate whose log is shorter, in the same last term, gets the vote.',
    profile: 'swarm',
    seed: 1,
    places: [
      { function: 'isUpToDate', beside: 'termAt', change: { only: 'left', of: '&&' } },
      { function: 'covers', beside: 'termAt', change: { returns: 'true' } },
    ],
  },
  {
    id: 'log-not-compared',
    says: 'A vote is given whatever the log of the candidate lacks.',
    profile: 'quick',
    seed: 2,
    places: [
      { function: 'isUpToDate', beside: 'termAt', change: { returns: 'true' } },
      { function: 'covers', beside: 'termAt', change: { returns: 'true' } },
    ],
  },
  {
    id: 'genesis-without-everybody',
    says: 'A cluster forms as soon as one of its first members has accepted.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'unconfirmedMembers', change: { returns: '[]' } }],
  },
  {
    id: 'wiped-node-takes-part',
    says: 'A node does not find out from its peers that its own disk was emptied.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'isOwn', beside: 'handleGenesis', change: { condition: 'always' } }],
  },
  {
    id: 'older-directory-takes-part',
    says: 'A node whose directory was replaced by an older copy is taken for one that restarted.',
    profile: 'images',
    seed: 1,
    places: [{ function: 'isBehind', beside: 'noteStarts', change: { returns: 'false' } }],
  },

  // Replication and commit
  {
    id: 'previous-term-not-compared',
    says: 'An append is taken when there is an entry before it, whatever its term.',
    profile: 'quick',
    test: 'test/raft/paper/log-replication.test.ts',
    places: [
      {
        function: 'matches',
        beside: 'termAt',
        change: { returns: 'termAt(log, position.index) !== undefined' },
      },
    ],
  },
  {
    id: 'older-term-committed-by-counting',
    says: 'An entry of an older term is committed by counting copies (Figure 8).',
    profile: 'moments',
    seed: 1,
    places: [{ function: 'tryAdvanceCommitIndex', change: { condition: 'never', at: 2 } }],
  },
  {
    id: 'cut-without-conflict',
    says: 'A late duplicate cuts off the entries that came after it.',
    profile: 'quick',
    seed: 12,
    places: [{ function: 'findConflict', change: { condition: 'always' } }],
  },
  {
    id: 'progress-of-earlier-term',
    says: 'A leader starts its term with what it believed of the others in an earlier one.',
    profile: 'moments',
    seed: 5,
    places: [{ function: 'resetProgress', change: { without: 'matchIndex' } }],
  },
  {
    id: 'earlier-term-counts',
    says: 'Messages of an earlier term are taken as if they were of this one.',
    profile: 'quick',
    test: 'test/raft/paper/terms.test.ts',
    places: [{ function: 'stepTerm', change: { condition: 'never' } }],
  },
  {
    id: 'probe-never-resumed',
    says: 'A lost append, or its lost answer, holds a replica back until the next term.',
    profile: 'quick',
    test: 'test/raft/paper/log-replication.test.ts',
    places: [{ function: 'handleHeartbeatResponse', change: { without: 'isPaused' } }],
  },
  {
    id: 'window-never-freed',
    says: 'What is acknowledged stays in the window, which is full for ever.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'freeInflightsThrough', change: { condition: 'never' } }],
  },
  {
    id: 'transfer-never-times-out',
    says: 'A transfer whose notice was lost never ends, and the leader takes no more writes.',
    profile: 'moments',
    test: 'test/raft/paper/leadership-transfer.test.ts',
    places: [{ function: 'tickTransfer', change: { condition: 'never' } }],
  },

  // Storage
  {
    id: 'acknowledged-before-sync',
    says: 'A write is complete although nothing was synced.',
    profile: 'disk',
    seed: 1,
    places: [{ function: 'store', beside: 'startWrite', change: { replace: 'true', by: 'false' } }],
  },
  {
    id: 'store-does-not-sync',
    says: 'The log store writes without a sync, and counts one.',
    profile: 'disk',
    seed: 2,
    places: [{ function: 'putBatch', change: { property: 'sync', is: 'false' } }],
  },
  {
    id: 'replacement-counts-as-durable',
    says: 'Entries that replaced others count as durable because the others were.',
    profile: 'quick',
    seed: 5,
    places: [{ function: 'truncateFrom', change: { without: 'stableIndex' } }],
  },
  {
    id: 'refused-write-forgotten',
    says: 'A write that a full disk refused is forgotten instead of written later.',
    profile: 'disk',
    seed: 12,
    places: [{ function: 'store', beside: 'startWrite', change: { without: 'queue' } }],
  },
  {
    id: 'lost-batches-not-noticed',
    says: 'Damage in the middle of the log passes for a torn end: acknowledged batches are gone.',
    profile: 'disk',
    seed: 14,
    places: [
      { function: 'checkNothingLost', beside: 'proveLastBatch', change: { condition: 'never' } },
    ],
  },
  {
    id: 'compaction-forgets-term',
    says: 'After a compaction the term below the log is that of an earlier entry.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'compactTo', change: { without: 'compactedTerm' } }],
  },
  {
    id: 'promises-never-stored',
    says: 'Term and vote are never stored: a restart forgets them.',
    profile: 'disk',
    seed: 1,
    places: [{ function: 'promiseOf', change: { returns: 'undefined' } }],
  },

  // The parts of a node
  {
    id: 'stored-bytes-stay-counted',
    says: 'The bytes of a durable request stay counted, until the queue of its partition passes for full.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'dequeue', beside: 'enqueueAppend', change: { without: 'requestBytes' } }],
  },
  {
    id: 'applier-not-resumed',
    says: 'After an asynchronous unit, the applier waits for the next committed entry.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'resumeAfter', change: { without: 'add' } }],
  },

  // Snapshots
  {
    id: 'snapshot-not-synced',
    says: 'A snapshot gets its name before its bytes are synced.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'finish', beside: 'fileSnapshots', change: { without: 'syncDraft' } }],
  },
  {
    id: 'snapshot-name-not-synced',
    says: 'The name of a finished snapshot may be lost while the log already begins behind it.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'finish', beside: 'fileSnapshots', change: { without: 'syncNames' } }],
  },
  {
    id: 'snapshot-damage-not-noticed',
    says: 'Damage of a stored snapshot is given to a state machine, or to a peer.',
    profile: 'snapshots',
    test: 'src/wal/snapshots/snapshot-files.test.ts',
    places: [{ function: 'decodeBlock', change: { condition: 'never', at: 2 } }],
  },
  {
    id: 'applied-before-snapshot',
    says: 'Entries behind a snapshot are applied while it is still being installed.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'hasCommittedEntries', change: { condition: 'never', at: 2 } }],
  },
  {
    id: 'applied-while-giving',
    says: 'Entries are applied while a state machine gives its state in pieces.',
    profile: 'snapshots',
    seed: 5,
    places: [
      {
        function: 'produceState',
        beside: 'takeDueSnapshot',
        change: { condition: 'never', at: 5 },
      },
    ],
  },
  {
    id: 'old-log-kept-beside-snapshot',
    says: 'The store keeps the old log below and beside an installed snapshot.',
    profile: 'moments',
    seed: 6,
    places: [{ function: 'enqueueAppend', change: { property: 'resetLog', is: 'false' } }],
  },
  {
    id: 'snapshot-never-given-up',
    says: 'A replica whose snapshot was lost is sent nothing any more.',
    profile: 'moments',
    seed: 19,
    places: [{ function: 'expireSnapshots', change: { condition: 'never', at: 2 } }],
  },
  {
    id: 'machine-given-twice',
    says: 'A state machine with a store of its own is given again what it has.',
    profile: 'snapshots',
    seed: 1,
    places: [{ function: 'skipAlreadyApplied', change: { condition: 'always' } }],
  },
  {
    id: 'highest-hold-wins',
    says: 'Of several holds on a log only the highest counts.',
    profile: 'snapshots',
    seed: 2,
    places: [{ function: 'lowestHold', change: { replace: '<', by: '>' } }],
  },

  // Membership
  {
    id: 'changes-overlap',
    says: 'A change of the members is taken while another one is not applied yet.',
    profile: 'membership',
    test: 'test/raft/paper/membership.test.ts',
    places: [{ function: 'confChangeRefusal', change: { condition: 'never' } }],
  },
  {
    id: 'change-before-first-commit',
    says: 'A new leader takes a change of the members before what it inherited is applied.',
    profile: 'membership',
    test: 'test/raft/paper/membership.test.ts',
    places: [{ function: 'becomeLeader', change: { without: 'pendingConfChangeIndex' } }],
  },
  {
    id: 'committed-change-forgotten',
    says: 'A restart forgets that a change of the members was committed.',
    profile: 'membership',
    test: 'test/raft/paper/crashes.test.ts',
    places: [{ function: 'mustKeepCommitIndex', change: { returns: 'false' } }],
  },
  {
    id: 'joint-election-by-new-half',
    says: 'In a joint configuration the new voters elect a leader alone.',
    profile: 'moments',
    seed: 12,
    places: [{ function: 'voteResult', change: { condition: 'always' } }],
  },
  {
    id: 'joint-configuration-never-left',
    says: 'An automatic joint configuration is never left.',
    profile: 'membership',
    seed: 1,
    places: [{ function: 'tryAutoLeave', change: { condition: 'always' } }],
  },
  {
    id: 'removed-leader-goes-on',
    says: 'A leader that was removed goes on leading.',
    profile: 'membership',
    seed: 1,
    places: [{ function: 'applyConfChange', change: { condition: 'never', at: 4 } }],
  },

  ...standbyBugs,

  // Nodes that join and leave
  {
    id: 'founders-need-no-quorum',
    says: 'A node forms a cluster with whichever nodes it reaches.',
    profile: 'fleet',
    seed: 2,
    places: [{ function: 'foundingQuorum', change: { returns: '1' } }],
  },
  {
    id: 'roster-on-any-version',
    says: 'A roster is committed although another one came first.',
    profile: 'fleet',
    seed: 1,
    places: [{ function: 'committedRoster', change: { condition: 'never' } }],
  },
  {
    id: 'replica-id-used-again',
    says: 'A node that joins gets the replica id of a removed one.',
    profile: 'fleet',
    seed: 6,
    places: [{ function: 'withMember', change: { only: 'right', of: '+' } }],
  },
  {
    id: 'vote-before-catching-up',
    says: 'A learner gets its vote whatever it has stored.',
    profile: 'fleet',
    test: 'test/node/membership/readmission.test.ts',
    places: [{ function: 'hasCaughtUp', change: { returns: 'true' } }],
  },
  {
    id: 'dropped-with-its-vote',
    says: 'The roster drops a node that still has its vote.',
    profile: 'fleet',
    seed: 2,
    places: [
      {
        function: 'setMembers',
        beside: 'dropLeaving',
        change: { replace: "'none'", by: "'voter'" },
      },
    ],
  },

  // Reads, and what callers are told
  {
    id: 'read-before-first-commit',
    says: 'A new leader answers reads before an entry of its own term is committed.',
    profile: 'quick',
    seed: 2,
    places: [{ function: 'hasCommittedInTerm', change: { returns: 'true' } }],
  },
  {
    id: 'read-without-round',
    says: 'A leader answers a read without asking whether it still leads.',
    profile: 'moments',
    test: 'test/raft/paper/reads.test.ts',
    places: [{ function: 'handleReadIndex', change: { condition: 'always', at: 3 } }],
  },
  {
    id: 'old-answer-confirms-read',
    says: 'The answer of one peer confirms a read for all.',
    profile: 'moments',
    test: 'test/raft/paper/reads.test.ts',
    places: [{ function: 'confirmRounds', change: { condition: 'always', at: 2 } }],
  },
  {
    id: 'lost-write-answered-as-committed',
    says: 'A write that another leader replaced is answered as committed.',
    profile: 'quick',
    test: 'test/node/writes/proposal-order.test.ts',
    places: [{ function: 'trySettle', change: { condition: 'always', at: 2 } }],
  },
  {
    id: 'last-entries-of-page-not-applied',
    says: 'The last plain entries of a page are not handed to the state machine.',
    profile: 'quick',
    seed: 1,
    places: [{ function: 'enqueueApply', change: { without: 'push', at: 3 } }],
  },

  // Splits and merges
  {
    id: 'write-behind-step',
    says: 'A leader appends writes behind a split or seal that it has not applied yet.',
    profile: 'ranges',
    seed: 5,
    places: [{ function: 'isFenced', change: { returns: 'false' } }],
  },
  {
    id: 'new-leader-without-fence',
    says: 'A new leader overlooks the split or seal that it has inherited.',
    profile: 'ranges',
    test: 'test/node/partitions/splits-and-merges.test.ts',
    places: [{ function: 'mayHoldStep', change: { returns: 'false' } }],
  },
  {
    id: 'any-range-version',
    says: 'A replica serves what was routed by another version of its range.',
    profile: 'ranges',
    seed: 1,
    places: [{ function: 'isAtVersion', change: { only: 'right', of: '&&' } }],
  },
  {
    id: 'read-across-split',
    says: 'A read is not repeated when the range changes while its reader runs.',
    profile: 'ranges',
    test: 'test/node/partitions/routing.test.ts',
    places: [{ function: 'readAndUse', change: { without: 'check' } }],
  },
  {
    id: 'merge-without-source',
    says: 'A log takes a merge although the sealed source is not on its disk.',
    profile: 'ranges',
    seed: 5,
    places: [
      {
        function: 'firstMergeWithoutSource',
        beside: 'screenAppend',
        change: { returns: 'undefined' },
      },
    ],
  },
  {
    id: 'source-dropped-early',
    says: 'The source of a merge is deleted before the target beside it has stored its state.',
    profile: 'ranges',
    seed: 19,
    places: [{ function: 'dependentTarget', change: { returns: 'undefined' } }],
  },
  {
    id: 'source-forgets-early',
    says: 'The source of a split forgets the range before the target is durable.',
    profile: 'ranges',
    seed: 1,
    places: [
      { function: 'seedFromDisk', beside: 'seedTarget', change: { without: 'enqueueCommit' } },
    ],
  },
  {
    id: 'borrowed-base-ignored',
    says: 'The source of a split compacts its log while the target has only a borrowed base.',
    profile: 'ranges',
    seed: 8,
    places: [{ function: 'isNeededBySplit', change: { returns: 'false' } }],
  },
  {
    id: 'borrowed-base-not-replayed',
    says: 'A restart does not give a borrowed base its state.',
    profile: 'ranges',
    seed: 18,
    places: [{ function: 'seedAgain', beside: 'seedTarget', change: { returns: 'undefined' } }],
  },
  {
    id: 'every-replica-inherits',
    says: 'Whoever applies a split in its term, even after a restart, leads the new partition.',
    profile: 'ranges',
    seed: 1,
    places: [{ function: 'leadAfterSplit', change: { condition: 'never' } }],
  },
  {
    id: 'later-leader-inherits',
    says: 'A later leader of the source leads the new partition in the term of the split.',
    profile: 'ranges',
    test: 'test/node/partitions/first-leader.test.ts',
    places: [{ function: 'leadAfterSplit', change: { only: 'right', of: '&&' } }],
  },
  {
    id: 'heir-ignores-election',
    says: 'The leader of a split leads the new partition although it has voted for another one there.',
    profile: 'ranges',
    test: 'test/node/partitions/first-leader.test.ts',
    places: [{ function: 'leadAfterSplit', change: { only: 'left', of: '&&' } }],
  },
  {
    id: 'source-keeps-range',
    says: 'The source of a split keeps the keys that it has given away.',
    profile: 'ranges',
    seed: 1,
    places: [{ function: 'tryApplyStep', change: { without: 'replaceRange' } }],
  },
  {
    id: 'merge-takes-nothing',
    says: 'The target of a merge does not take the state of its source.',
    profile: 'ranges',
    seed: 1,
    places: [{ function: 'takeSource', change: { returns: 'undefined' } }],
  },
  {
    id: 'replica-never-released',
    says: 'A node keeps the data of replicas that were removed.',
    profile: 'ranges',
    seed: 1,
    places: [{ function: 'isStray', change: { returns: 'false' } }],
  },

  // Sleep
  {
    id: 'sleep-without-leader',
    says: 'A follower sleeps on when the node of its leader falls silent.',
    profile: 'idle',
    seed: 3,
    places: [{ function: 'reviewExchange', change: { without: 'wakeDependents' } }],
  },

  // Comparison
  {
    id: 'digest-before-its-index',
    says: 'A replica gives a digest before it has reached the index of the comparison.',
    profile: 'quick',
    isCompared: true,
    seed: 1,
    places: [{ function: 'runDuePause', change: { only: 'left', of: '||' } }],
  },
  {
    id: 'digest-fails',
    says: 'A replica fails to hash its state.',
    profile: 'quick',
    isCompared: true,
    seed: 1,
    places: [
      { function: 'digestOf', beside: 'sampleOf', change: { replace: "'sha256'", by: "'none'" } },
    ],
  },
  {
    id: 'sample-never-ready',
    says: 'A replica never answers with its digest.',
    profile: 'quick',
    isCompared: true,
    seed: 1,
    places: [
      {
        function: 'sampleOrPending',
        change: {
          returns:
            "new Promise((done) => replicas.settings.clock.setTimer(100, () => done({ kind: 'pending' })))",
        },
      },
    ],
  },
  {
    id: 'doubted-replica-answers',
    says: 'A replica answers although a command had another outcome there than its caller got.',
    profile: 'quick',
    model: 'outcomes',
    isCompared: true,
    seed: 1,
    places: [{ function: 'isInDoubt', beside: 'hasReplica', change: { returns: 'false' } }],
  },
  {
    id: 'caller-not-noted',
    says: 'A replica does not note which outcomes it has given to callers.',
    profile: 'quick',
    model: 'outcomes',
    isCompared: true,
    seed: 1,
    places: [{ function: 'tellerOf', change: { returns: '() => false' } }],
  },
  ...premiseBugs,
  ...degradedBugs,
  ...bugsOfModels,
];
