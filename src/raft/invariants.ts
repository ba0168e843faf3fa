// The invariants of one replica, which tests and the simulator check after every step. The
// functions that change the state assert the cheap ones themselves, in production too. Properties
// of the whole cluster (election safety, log matching, …) are checked by the simulator.

import { assert, must } from '../base/assert.ts';
import { checkLog, termAt } from './log.ts';
import { checkConfState, isVoter, membersOf } from './membership.ts';
import type { RaftState } from './state.ts';
import { Role } from './types.ts';

/** @throws AssertionError naming the broken invariant */
export function checkInvariants(state: RaftState): void {
  checkLog(state.log);
  checkConfState(state.confState);
  checkRole(state);
  checkProgress(state);
  if (state.log.termRuns.length > 0) {
    const term = must(termAt(state.log, state.log.lastIndex), 'the last term is known');
    assert(term <= state.currentTerm, 'Invariant: no entry has a later term than the replica');
  }
  assert(state.prevHardState.term <= state.currentTerm, 'Invariant: the term never moves back');
  assert(
    state.prevHardState.commitIndex <= state.log.commitIndex,
    'Invariant: the commit index never moves back',
  );
}

function checkRole(state: RaftState): void {
  if (state.role === Role.leader) {
    assert(state.leader === state.id, 'Invariant: a leader knows that it leads');
    assert(
      state.log.pendingSnapshot === undefined,
      'Invariant: a leader does not install a snapshot',
    );
    assert(state.votedFor === state.id, 'Invariant: a leader voted for itself');
  } else {
    assert(state.leader !== state.id, 'Invariant: only a leader considers itself the leader');
    assert(state.transferee === undefined, 'Invariant: only a leader transfers leadership');
    assert(state.reads.rounds.length === 0, 'Invariant: only a leader has read rounds');
  }
  if (state.role === Role.candidate) {
    assert(state.votedFor === state.id, 'Invariant: a candidate voted for itself');
  }
  if (state.role === Role.candidate || state.role === Role.preCandidate) {
    assert(state.leader === undefined, 'Invariant: a candidate has no leader');
  }
}

function checkProgress(state: RaftState): void {
  const members = membersOf(state.confState);
  assert(
    members.length === state.progress.size && members.every((id) => state.progress.has(id)),
    'Invariant: there is progress for exactly the members',
  );
  for (const [id, progress] of state.progress) {
    assert(progress.matchIndex < progress.nextIndex, 'Invariant: matchIndex < nextIndex');
    assert(
      progress.isLearner === !isVoter(state.confState, id),
      'Invariant: a member is either a voter or a learner',
    );
    assert(
      (progress.snapshotIndex !== undefined) === (progress.state === 'snapshot'),
      'Invariant: snapshotIndex is set only in state snapshot',
    );
    if (state.role !== Role.leader) continue;
    assert(
      progress.matchIndex <= state.log.lastIndex,
      'Invariant: no member has a longer matching log than the leader',
    );
  }
}
