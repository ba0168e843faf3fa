// What a replica concludes from the outcomes and the doubts that a peer tells it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ComparedReplica,
  comparedReplica,
  type Hashed,
  misfit,
  otherEffects,
  refusal,
  success,
  told,
} from '../../../../test/support/compared-replica.ts';
import { outcomeRangesOf, outcomesOf } from './outcome-history.ts';
import {
  compareWithPeerOutcomes,
  type OutcomesRequest,
  type OutcomesResponse,
} from './peer-outcomes.ts';
import type { DoubtFacts } from './stored-divergences.ts';

interface Telling extends Partial<OutcomesResponse & OutcomesRequest> {
  readonly peer?: string;
}

/** By default, "b" answers a question about the indexes up to 20. */
function tell(replica: ComparedReplica, outcomes: Hashed[], telling: Telling = {}): void {
  const { peer = 'b', afterIndex = 0, throughIndex = 20, doubtIndex } = telling;
  const other = comparedReplica();
  other.apply(...outcomes);
  const request = { partitionId: 1, afterIndex, throughIndex, doubtIndex };
  const stretches = outcomeRangesOf(outcomesOf(other.partition).history, request);
  const usual = { stretches, doubtedOutcome: undefined, doubt: undefined, isChecked: false };
  const response = { ...request, ...usual, ...telling };
  compareWithPeerOutcomes(replica.replicas, replica.partition, { peer, request, response });
}

function replicaWith(...outcomes: Hashed[]): ComparedReplica {
  const replica = comparedReplica();
  replica.apply(...outcomes);
  return replica;
}

function doubtOf({ partition }: ComparedReplica): string | undefined {
  const { suspectedDivergence } = outcomesOf(partition);
  if (suspectedDivergence === undefined) return undefined;
  const { difference, index, dissenters, isTold } = suspectedDivergence;
  return `${difference} at ${index} by ${[...dissenters].join('')}${isTold ? ', told' : ''}`;
}

const contradictedBy = ({ partition }: ComparedReplica): string =>
  [...outcomesOf(partition).contradicted].join('');

/** The doubt of a peer that has refused the command at index 2, unlike "c". */
const lacking: DoubtFacts = {
  difference: 'lacking',
  index: 2,
  isTold: true,
  dissenters: ['c'],
  outcome: `${refusal} 0`,
};

test('equal outcomes raise no doubt, whoever has told them and wherever the trails begin', () => {
  const replica = replicaWith([3, success | told, 3], [4, success | told, 4], [5, refusal, 5]);
  tell(replica, [
    [1, refusal | told],
    [3, success, 3],
    [5, refusal | misfit | told, 5],
    [6, success | told],
  ]);
  assert.deepEqual([doubtOf(replica), contradictedBy(replica)], [undefined, '']);
});

test('a peer is compared as far as it has answered, and never less far than before', () => {
  const replica = replicaWith([1, success]);
  const { comparedIndexes } = outcomesOf(replica.partition);
  tell(replica, [], { throughIndex: 7 });
  assert.equal(comparedIndexes.get('b'), 7);
  tell(replica, [], { afterIndex: 7, throughIndex: 3 });
  assert.equal(comparedIndexes.get('b'), 7);
});

test('the doubt is about the first of the worst differences', () => {
  const replica = replicaWith([2, success], [3, success], [4, refusal], [5, refusal], [6, success]);
  const outcomes: Hashed[] = [
    [1, success],
    [2, success | told, 1],
    [3, success | otherEffects | told],
    [4, success | told],
    [5, success | told],
    [6, refusal | told],
  ];
  tell(replica, outcomes, { throughIndex: 2 });
  assert.equal(doubtOf(replica), 'result at 2 by b, told');
  tell(replica, outcomes);
  assert.equal(doubtOf(replica), 'lacking at 4 by b, told');
  assert.equal(outcomesOf(replica.partition).suspectedDivergence?.isFenced, true);
});

test('among differences of one kind, the first that a caller got is preferred', () => {
  const doubtFor = (...marks: number[]): string | undefined => {
    const replica = replicaWith(...marks.map((_, at): Hashed => [at + 1, refusal | misfit]));
    tell(
      replica,
      marks.map((mark, at) => [at + 1, mark]),
    );
    return doubtOf(replica);
  };
  assert.equal(doubtFor(success, success), 'misfit at 1 by b');
  assert.equal(doubtFor(success, success | told, success | told), 'misfit at 2 by b, told');
  assert.equal(doubtFor(success, success | misfit | told), 'misfit at 1 by b');
});

test('a peer that lacks a success for a caller is contradicted until the states are equal', () => {
  const replica = replicaWith([5, success | told]);
  tell(replica, [[5, refusal]]);
  assert.deepEqual([doubtOf(replica), contradictedBy(replica)], [undefined, 'b']);
  for (const [index, groups] of [
    [4, 'abc'],
    [5, 'ac b'],
    [5, 'bc a'],
  ] as const) {
    replica.hear(index, groups);
    tell(replica, []);
    assert.equal(contradictedBy(replica), 'b', `${groups} at ${index}`);
  }
  replica.hear(5, 'ab c');
  tell(replica, []);
  assert.equal(contradictedBy(replica), '');
});

test('a contradiction from before a restart is not ended by a verdict alone', () => {
  const replica = replicaWith([5, success]);
  outcomesOf(replica.partition).contradicted.add('b');
  replica.hear(5, 'abc');
  tell(replica, []);
  assert.equal(contradictedBy(replica), 'b');
});

test('a fenced replica stores a new contradiction, and only a new one', () => {
  const replica = replicaWith([1, refusal], [2, success | told]);
  const all = replica.replicas.outcomes;
  tell(replica, [[1, success | told]]);
  const isUnstoredAfter = (outcomes: Hashed[]): boolean => {
    all.isUnstored = false;
    tell(replica, outcomes);
    return all.isUnstored;
  };
  assert.deepEqual([[], [[2, refusal] as const], [[2, refusal] as const]].map(isUnstoredAfter), [
    false,
    true,
    false,
  ]);
});

test('the doubt of a peer weighs against it from its comparison until it ends', () => {
  const replica = replicaWith([2, success]);
  const weightAfter = (telling: Telling): number | undefined => {
    tell(replica, [], telling);
    return outcomesOf(replica.partition).weights.get('b');
  };
  const tellings = [{ doubt: lacking }, { doubt: lacking, isChecked: true }, { isChecked: true }];
  assert.deepEqual(tellings.map(weightAfter), [undefined, 2, undefined]);
});

test('a peer is contradicted by what its doubt says of an outcome that is forgotten here', () => {
  const contradictedAfter = (doubt: Partial<DoubtFacts>, isChecked = true, members = 'abc') => {
    const replica = comparedReplica(members);
    replica.apply([3, success]);
    tell(replica, [], { doubt: { ...lacking, dissenters: ['a'], ...doubt }, isChecked });
    return contradictedBy(replica);
  };
  assert.equal(contradictedAfter({}), 'b');
  assert.equal(contradictedAfter({}, true, 'ab'), 'b');
  assert.equal(contradictedAfter({}, false), '');
  for (const doubt of [{ isTold: false }, { dissenters: ['c'] }, { dissenters: ['a', 'c'] }])
    assert.equal(contradictedAfter(doubt), '', JSON.stringify(doubt));
  assert.equal(contradictedAfter({ index: 3 }), '', 'the outcome is still known');
});

test('a replica with the outcome for which a peer is fenced takes over its doubt', () => {
  const doubtAfter = (mark: number, telling: Telling = {}): string | undefined => {
    const replica = replicaWith([2, mark]);
    tell(replica, [], { doubt: { ...lacking, dissenters: ['a', 'c'] }, ...telling });
    return doubtOf(replica);
  };
  assert.equal(doubtAfter(refusal, { afterIndex: 1, throughIndex: 2 }), 'lacking at 2 by c, told');
  assert.equal(doubtAfter(success), undefined);
  assert.equal(doubtAfter(refusal, { afterIndex: 2 }), undefined);
  assert.equal(doubtAfter(refusal, { throughIndex: 1 }), undefined);
});

test('a misfit raises a doubt if the peer has forgotten its outcome, and not if it is equal', () => {
  const replica = replicaWith([2, refusal | misfit]);
  tell(replica, [[2, refusal | misfit]]);
  assert.equal(doubtOf(replica), undefined);
  tell(replica, [], { peer: 'c' });
  assert.equal(doubtOf(replica), 'unconfirmed at 2 by c');
});

test('the first outcome of each peer for the doubted command is kept', () => {
  const replica = comparedReplica('abcde');
  replica.apply([2, refusal]);
  tell(replica, [[2, success | told]]);
  const { suspectedDivergence = assert.fail('it is in doubt') } = outcomesOf(replica.partition);
  tell(replica, [], { doubtIndex: 2, doubtedOutcome: 'later' });
  tell(replica, [], { peer: 'e', doubtIndex: 1, doubtedOutcome: 'of another command' });
  Object.assign(suspectedDivergence, { isStale: false, groups: [['a'], ['b', 'c']] });
  tell(replica, [], { peer: 'c', doubtIndex: 2, doubtedOutcome: '1 0' });
  assert.equal(suspectedDivergence.isStale, false);
  tell(replica, [], { peer: 'd', doubtIndex: 2, doubtedOutcome: '1 0' });
  assert.equal(suspectedDivergence.isStale, true, 'a replica that was not compared has answered');
  assert.deepEqual(Object.fromEntries(suspectedDivergence.outcomes), {
    a: '2 0',
    b: '1 0',
    c: '1 0',
    d: '1 0',
  });
});

test('in a joint configuration, dissenters are a majority only if they are one of both sets', () => {
  const contradictedAfter = (dissenters: string): string => {
    const replica = comparedReplica('abcde');
    Object.assign(replica.partition.raft.confState, {
      voters: [1, 2, 3],
      votersOutgoing: [1, 4, 5],
    });
    replica.apply([3, success]);
    tell(replica, [], {
      doubt: { ...lacking, dissenters: Array.from(dissenters) },
      isChecked: true,
    });
    return contradictedBy(replica);
  };
  assert.deepEqual(['ac', 'ad', 'acd'].map(contradictedAfter), ['b', 'b', '']);
});
