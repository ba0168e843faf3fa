// The rules that say how outcomes differ, which replica must stop answering, and whose state may
// replace its own. The replica that is judged is "a".

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  bug,
  comparedReplica,
  groupsOf,
  misfit,
  otherEffects,
  refusal,
  success,
  told,
  unknown,
} from '../../../../test/support/compared-replica.ts';
import {
  type Difference,
  differences,
  newOutcomes,
  type Outcomes,
  type SuspectedDivergence,
} from '../state/outcomes.ts';
import {
  differenceOf,
  doAllDiffer,
  isBinding,
  isOverruled,
  isWorse,
  judge,
  type ReplicaGroup,
  sourcesOf,
  weightOf,
} from './divergence-rules.ts';
import { newDoubt } from './divergences.ts';

const { replicas } = comparedReplica();

function circleOf(voters: string, more: Partial<ReplicaGroup> = {}): ReplicaGroup {
  const members = Array.from(voters);
  return { nodeId: 'a', members, voters: members, reachable: members.slice(1), ...more };
}

/** A caller got another outcome from "b". @param groups by digests, if they were compared */
function doubtOf(
  difference: Difference,
  groups?: string,
  more: Partial<SuspectedDivergence> = {},
): SuspectedDivergence {
  return {
    ...newDoubt(replicas, { difference, index: 5, sinceIndex: 5 }),
    dissenters: new Set('b'),
    isTold: true,
    outcomes: new Map(Object.entries({ a: 'one', b: 'other' })),
    groups: groups === undefined ? undefined : groupsOf(groups),
    isChecked: groups !== undefined,
    ...more,
  };
}

function rulingOf(
  doubt: SuspectedDivergence,
  more: Partial<Outcomes & ReplicaGroup & { ageMs: number }> = {},
): string {
  return judge({ ...newOutcomes(), ...more }, doubt, { ...circleOf('abc'), ageMs: 0, ...more });
}

const twoAgainstOne = new Map(Object.entries({ a: 'one', b: 'other', c: 'other' }));

test('a success or a refusal that a caller got is binding, and a bug is not', () => {
  const marks = [success | told, refusal | told, bug | told, success, refusal];
  assert.deepEqual(marks.map(isBinding), [true, true, false, false, false]);
});

test('a difference speaks against the replica that contradicts what a caller got', () => {
  const cases: [own: number, peer: number, Difference | undefined][] = [
    [success, success | told, 'result'],
    [success | misfit, success | told, 'result'],
    [success, success | otherEffects | told, 'effects'],
    [refusal, refusal | otherEffects | told, 'effects'],
    [success, refusal | told, 'surplus'],
    [bug, refusal | told, 'surplus'],
    [refusal, success | told, 'lacking'],
    [refusal | told, success | told, 'lacking'],
    [success | told, success, undefined],
    [success | told, refusal, undefined],
    [refusal | told, success, undefined],
  ];
  for (const [own, peer, difference] of cases)
    assert.equal(differenceOf(own, peer), difference, `${own} against ${peer}`);
});

test('without a caller, only a bug beside a success or a misfit speaks against a replica', () => {
  const cases: [own: number, peer: number, Difference | undefined][] = [
    [bug, success, 'lacking'],
    [bug | told, success, 'lacking'],
    [refusal | misfit, success, 'misfit'],
    [success, refusal | misfit | told, undefined],
    [bug, refusal, 'untold'],
    [refusal, success, 'untold'],
    [success, bug | told, 'untold'],
    [success, success | otherEffects, 'untold'],
    [success, success, undefined],
    [unknown, success | told, undefined],
    [success, unknown, undefined],
  ];
  for (const [own, peer, difference] of cases)
    assert.equal(differenceOf(own, peer), difference, `${own} against ${peer}`);
});

test('a missing write weighs more than another value, and other values weigh the same', () => {
  const weights = differences.map((difference) => weightOf({ difference }));
  assert.deepEqual(weights, [1, 1, 1, 1, 1, 2, 3]);
  const others = [undefined, 'result', 'effects', 'surplus'] as const;
  assert.deepEqual(
    others.map((other) => isWorse('effects', other)),
    [true, true, false, false],
  );
});

test('it takes three different states to say that none is a measure', () => {
  const verdicts = ['a b', 'a b c', 'a b c d', 'a b cd'].map(groupsOf);
  assert.deepEqual(verdicts.map(doAllDiffer), [false, true, true, false]);
  assert.equal(rulingOf(doubtOf('lacking', 'a b c')), 'dropped');
  assert.equal(rulingOf(doubtOf('misfit', 'a b c')), 'fenced');
});

test('a replica that lacks a write is fenced before any state is compared', () => {
  for (const difference of ['surplus', 'lacking', 'misfit'] as const)
    assert.equal(rulingOf(doubtOf(difference)), 'fenced', difference);
});

test('neither a difference that no caller saw nor any doubt of the only voter fences', () => {
  assert.equal(rulingOf(doubtOf('untold')), 'open');
  assert.equal(rulingOf(doubtOf('untold', 'bc a')), 'dropped');
  assert.equal(rulingOf(doubtOf('lacking'), { voters: ['a'] }), 'open');
  assert.equal(rulingOf(doubtOf('lacking', 'bc a'), { voters: ['a'] }), 'dropped');
});

test('a difference that may be harmless fences only if the states differ', () => {
  const outvoted = { outcomes: twoAgainstOne };
  assert.equal(rulingOf(doubtOf('unconfirmed', undefined, outvoted)), 'open');
  assert.equal(rulingOf(doubtOf('unconfirmed', 'bc a')), 'fenced');
  assert.equal(rulingOf(doubtOf('effects', undefined, outvoted), { harmless: 'result' }), 'fenced');
  assert.equal(rulingOf(doubtOf('effects', undefined, outvoted), { harmless: 'effects' }), 'open');
  assert.equal(rulingOf(doubtOf('effects', 'bc a'), { harmless: 'effects' }), 'fenced');
});

test('another result fences after 400 ms without a comparison, and at once after a restart', () => {
  const doubt = doubtOf('result', undefined, { outcomes: twoAgainstOne });
  assert.equal(rulingOf(doubt, { ageMs: 399 }), 'open');
  assert.equal(rulingOf(doubt, { ageMs: 400 }), 'fenced');
  assert.equal(rulingOf({ ...doubt, isChecked: true }, { ageMs: 400 }), 'dropped');
  assert.equal(rulingOf({ ...doubt, isResumed: true }), 'fenced');
});

test('of two replicas with other values, the one that contradicts a caller is fenced', () => {
  assert.equal(rulingOf(doubtOf('effects', 'a b')), 'fenced');
  assert.equal(rulingOf(doubtOf('effects', 'a b', { isTold: false })), 'open');
  const contradicted = new Set('b');
  assert.equal(rulingOf(doubtOf('effects', 'a b'), { contradicted }), 'open');
  const ofBoth = doubtOf('effects', 'a b', { dissenters: new Set('bc') });
  assert.equal(rulingOf(ofBoth, { contradicted }), 'fenced');
  assert.equal(rulingOf(doubtOf('effects', 'a b', { isFenced: true }), { contradicted }), 'fenced');
});

test('a replica that two others agree against is fenced, whatever callers got', () => {
  assert.equal(rulingOf(doubtOf('effects', 'bc a', { isTold: false })), 'fenced');
});

test('a replica waits for a third outcome only while a third replica is in reach', () => {
  assert.equal(rulingOf(doubtOf('effects')), 'open');
  assert.equal(rulingOf(doubtOf('effects'), { reachable: ['b'] }), 'fenced');
});

/** @param weight of what speaks against "b" */
function isBOverruled(
  doubt: SuspectedDivergence,
  weight: number | undefined,
  circle = circleOf('abc'),
): boolean {
  const weights = new Map(weight === undefined ? [] : [['b', weight]]);
  return isOverruled({ weights }, doubt, { ...circle, dissenter: 'b' });
}

test('a dissenter is overruled by a worse doubt of its own, once the states are compared', () => {
  assert.equal(isBOverruled(doubtOf('lacking', 'bc a'), 3), true);
  assert.equal(isBOverruled(doubtOf('lacking'), 3), false);
  assert.equal(isBOverruled(doubtOf('lacking', 'ac b'), 1), false);
  assert.equal(isBOverruled(doubtOf('lacking', 'ac b'), undefined), false);
});

test('between doubts of one weight, only a replica outside the majority gives way', () => {
  assert.equal(isBOverruled(doubtOf('lacking', 'ac b'), 2), true);
  assert.equal(isBOverruled(doubtOf('lacking', 'a b'), 2), true);
  assert.equal(isBOverruled(doubtOf('lacking', 'bc a'), 2), false);
  assert.equal(isBOverruled(doubtOf('lacking', 'bc ad'), 2, circleOf('abcd')), true, 'half');
  assert.equal(isBOverruled(doubtOf('lacking', 'bde a'), 2, circleOf('abc')), true, 'learners');
});

test('a learner does not count against a majority of the voters', () => {
  assert.equal(isBOverruled(doubtOf('lacking', 'ac b'), undefined, circleOf('acd')), true);
  assert.equal(isBOverruled(doubtOf('lacking', 'bcd a'), undefined, circleOf('acd')), false);
});

/** The sources for a fenced replica whose last success for a caller was at index 4. */
function sourcesWith(
  doubt: Partial<SuspectedDivergence>,
  more: Partial<Outcomes> = {},
  voters = 'abc',
): string {
  const outcomes: Outcomes = {
    ...newOutcomes(),
    suspectedDivergence: doubtOf('lacking', 'bc a', { isFenced: true, ...doubt }),
    toldIndex: 4,
    comparedIndexes: new Map(Array.from('abcde').map((nodeId) => [nodeId, 4])),
    ...more,
  };
  return sourcesOf(outcomes, circleOf(voters)).join('');
}

test('a replica is replaced only if it is fenced, compared, and contradicts a caller', () => {
  assert.equal(sourcesWith({}), 'bc');
  assert.equal(sourcesWith({}, { suspectedDivergence: undefined }), '');
  for (const name of ['isFenced', 'isChecked', 'isTold'])
    assert.equal(sourcesWith({ [name]: false }), '', name);
});

test('a replica is replaced only from a majority that has all its dissenters', () => {
  assert.equal(sourcesWith({ groups: groupsOf('a b') }), '');
  assert.equal(sourcesWith({ groups: groupsOf('ab c') }), '');
  assert.equal(sourcesWith({ groups: groupsOf('bc a d') }, {}, 'abcd'), '');
  const groups = groupsOf('bcd a e');
  assert.equal(sourcesWith({ groups }, {}, 'abcde'), 'bcd');
  assert.equal(sourcesWith({ groups, dissenters: new Set('be') }, {}, 'abcde'), '');
});

test('no replica is replaced by a state that may lack a success which its caller got', () => {
  assert.equal(sourcesWith({}, { contradicted: new Set('c') }), '');
  assert.equal(sourcesWith({}, { weights: new Map([['b', 1]]) }), 'c');
  assert.equal(sourcesWith({}, { comparedIndexes: new Map(Object.entries({ b: 3, c: 4 })) }), 'c');
  assert.equal(sourcesWith({}, { toldIndex: 0, comparedIndexes: new Map([['b', 0]]) }), 'b');
});
