// Which steps lead from the present members of the partitions to the wanted ones. The core itself
// applies each step.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../test/support/property-seed.ts';
import { isKommanderError } from '../base/errors.ts';
import type { MembershipChange } from '../ports/calls.ts';
import { ConfChangeKind, Transition } from '../raft/conf-change.ts';
import { changedConfState, isJoint, leaveJoint } from '../raft/membership.ts';
import { emptyConfState } from '../raft/types.ts';
import {
  type MemberRole,
  type MemberStep,
  type MemberWishes,
  nextMemberStep,
  type PartitionMembers,
  planMembers,
} from './member-plan.ts';

const roster = ['a', 'b', 'c', 'd', 'e', 'f', 'g'];

function members(voters: string, learners = '', partitionId = 1): PartitionMembers {
  return { partitionId, voters: voters.split(''), learners: learners.split(''), isJoint: false };
}

function wishes(wanted: Record<string, MemberRole>, lost = '', behind = 'abcdefg'): MemberWishes {
  return {
    wantedRoles: new Map(Object.entries(wanted)),
    isReachable: (nodeId) => !lost.includes(nodeId),
    isCaughtUp: (_, nodeId) => !behind.includes(nodeId),
  };
}

const signs: Record<MembershipChange['kind'], string> = {
  addVoter: '+',
  addLearner: '~',
  remove: '-',
};

/**
 * `+a` gets a vote, `~b` becomes a learner, `-c` is removed; in brackets who has to catch up first.
 */
function shown({ partitionId, changes, waitsFor }: MemberStep): string {
  const texts = changes.map(({ kind, nodeId }) => signs[kind] + nodeId);
  return `${partitionId}: ${texts.join(' ')}${waitsFor.length === 0 ? '' : ` (${waitsFor.join('')})`}`;
}

test('a new voter is a learner until it has caught up, and then takes the place of the one that leaves', () => {
  const swap = wishes({ b: 'none', d: 'voter' });
  assert.deepEqual(planMembers([members('abc')], swap).map(shown), ['1: ~d', '1: +d -b (d)']);
  assert.deepEqual(planMembers([members('abc', 'd')], swap).map(shown), ['1: +d -b (d)']);
  const caughtUp = wishes({ b: 'none', d: 'voter' }, '', 'abcefg');
  assert.deepEqual(planMembers([members('abc', 'd')], caughtUp).map(shown), ['1: +d -b']);
});

test('what needs nobody to catch up is one step, and where nothing is to be done there is none', () => {
  const fewer = wishes({ b: 'learner', c: 'none', d: 'none', e: 'learner' });
  assert.deepEqual(planMembers([members('abc', 'd')], fewer).map(shown), ['1: ~e -d ~b -c']);
  assert.deepEqual(planMembers([members('ae', 'b')], wishes({ b: 'learner', c: 'none' })), []);
  assert.deepEqual(planMembers([members('abc', 'd')], wishes({})), []);
});

test('the partitions follow each other, the system partition last', () => {
  const steps = planMembers(
    [members('abc', '', 0), members('abc', '', 2), members('ac', '', 3), members('abc', '', 1)],
    wishes({ b: 'none' }),
  );
  assert.deepEqual(steps.map(shown), ['1: -b', '2: -b', '0: -b']);
});

test('a new voter that is not connected does not hold up the others, and a lost one is replaced first', () => {
  const grown = wishes({ d: 'voter', e: 'voter' }, 'e');
  const way = planMembers([members('abc')], grown).map(shown);
  assert.deepEqual(way, ['1: ~d ~e', '1: +d (d)', '1: +e (e)']);
  const moved = wishes({ a: 'none', b: 'none', d: 'voter', e: 'voter' }, 'be');
  assert.deepEqual(planMembers([members('abc', 'de')], moved).map(shown), [
    '1: +d -b (d)',
    '1: +e -a (e)',
  ]);
});

/** The reason of a refusal. */
function reasonOf(plan: () => unknown): string {
  try {
    plan();
  } catch (error) {
    if (isKommanderError(error, 'MEMBERSHIP_REFUSED')) return error.details.reason;
    throw error;
  }
  return assert.fail('it is refused');
}

test('a plan without a voter, or without a majority that can be reached, is refused with what would be right', () => {
  const none = wishes({ a: 'none', b: 'learner' });
  const noVoter = reasonOf(() => planMembers([members('abc'), members('ab', 'c', 2)], none));
  assert.match(noVoter, /its voters are a, b; make another node a voter/);
  const lost = wishes({ c: 'none' }, 'b');
  const noMajority = reasonOf(() => planMembers([members('abc')], lost));
  assert.match(noMajority, /of its new voters a, b, 2 must be reachable, but b is not/);
  assert.deepEqual(planMembers([members('ab')], lost), [], 'where nothing is to be done');
  assert.deepEqual(planMembers([members('abc')], wishes({ b: 'none' }, 'b')).length, 1);
});

test('one voter stays until the new ones vote, so that a leader can hand over', () => {
  const swap = wishes({ a: 'none', d: 'voter' });
  assert.deepEqual(planMembers([members('a')], swap).map(shown), ['1: ~d', '1: +d (d)', '1: -a']);
});

const kinds = {
  addVoter: ConfChangeKind.addVoter,
  addLearner: ConfChangeKind.addLearner,
  remove: ConfChangeKind.remove,
} as const;

/** What the core makes of a step. */
function applied(present: PartitionMembers, { changes }: MemberStep): PartitionMembers {
  const replicas = (nodeIds: readonly string[]): number[] =>
    nodeIds.map((nodeId) => roster.indexOf(nodeId) + 1);
  const before = {
    ...emptyConfState,
    voters: replicas(present.voters),
    learners: replicas(present.learners),
  };
  const changed = changedConfState(before, {
    transition: Transition.auto,
    changes: changes.map(({ kind, nodeId }) => ({
      kind: kinds[kind],
      replica: roster.indexOf(nodeId) + 1,
    })),
    context: new Uint8Array(0),
  });
  const after = isJoint(changed) ? leaveJoint(changed) : changed;
  const nodesOf = (ids: readonly number[]): string[] => ids.map((id) => roster[id - 1] ?? '?');
  return { ...present, voters: nodesOf(after.voters), learners: nodesOf(after.learners) };
}

const roles = fc.constantFrom<MemberRole>('voter', 'learner', 'none');
const configurations = fc
  .tuple(...roster.map(() => roles))
  .map((drawn) => {
    const having = (role: MemberRole): string[] => roster.filter((_, at) => drawn[at] === role);
    return { partitionId: 1, voters: having('voter'), learners: having('learner'), isJoint: false };
  })
  .filter(({ voters }) => voters.length > 0);
const subsets = fc.subarray(roster);

test('on every way there are as many voters as before or as wanted, who votes has caught up, and the end is the wanted one', async () => {
  await fc.assert(
    fc.property(
      configurations,
      configurations,
      subsets,
      fc.array(subsets, { minLength: 4, maxLength: 4 }),
      subsets,
      (begin, end, named, behind, lost) => {
        const roleOf = ({ voters, learners }: PartitionMembers, nodeId: string): MemberRole => {
          if (voters.includes(nodeId)) return 'voter';
          return learners.includes(nodeId) ? 'learner' : 'none';
        };
        const wantedRoles = new Map(named.map((nodeId) => [nodeId, roleOf(end, nodeId)]));
        const goal = roster.map((nodeId) => wantedRoles.get(nodeId) ?? roleOf(begin, nodeId));
        fc.pre(goal.includes('voter'));
        const votersMin = Math.min(
          begin.voters.length,
          goal.filter((role) => role === 'voter').length,
        );
        let present: PartitionMembers = begin;
        // Nobody knows more than the present members. In the end, everybody has caught up.
        for (let round = 0; round < 20; round++) {
          const late = behind[round] ?? [];
          const step = nextMemberStep(present, {
            wantedRoles,
            isReachable: (nodeId) => !lost.includes(nodeId),
            isCaughtUp: (_, nodeId) => !late.includes(nodeId),
          });
          if (step === undefined) {
            const reached = roster.map((nodeId) => roleOf(present, nodeId));
            assert.deepEqual(reached, goal);
            return;
          }
          if (step.waitsFor.length > 0) continue;
          const next = applied(present, step);
          assert.deepEqual([step.voters, step.learners], [next.voters, next.learners]);
          assert.ok(next.voters.length >= votersMin, `${next.voters.length} voters`);
          for (const nodeId of next.voters.filter((each) => !present.voters.includes(each))) {
            assert.ok(present.learners.includes(nodeId), `${nodeId} was a learner`);
            assert.ok(!late.includes(nodeId), `${nodeId} has caught up`);
          }
          present = next;
        }
        assert.fail('it comes to an end');
      },
    ),
  );
});
