// Leadership transfer (dissertation 3.10): the leader stops accepting proposals, brings the chosen
// voter up to date and tells it to campaign at once. If no new leader appears within an election
// timeout, the old one continues.

import { assert } from '../base/assert.ts';
import { send, trySendAppend } from './send.ts';
import type { RaftState } from './state.ts';
import { type ReplicaId, Role, type TimeoutNow } from './types.ts';

/** Starts a transfer to `transferee`. Ignored unless it is another voter. */
export function startTransfer(state: RaftState, transferee: ReplicaId): void {
  assert(state.role === Role.leader, 'only a leader transfers leadership');
  const progress = state.progress.get(transferee);
  if (progress === undefined || progress.isLearner) return;
  if (state.transferee === transferee) return;
  abortTransfer(state);
  if (transferee === state.id) return;
  state.config.trace?.({ type: 'transferStarted', transferee });
  // A timer of its own: with `electionElapsed`, repeated transfers could postpone the quorum check
  // for ever.
  state.transferElapsed = 0;
  state.transferee = transferee;
  if (progress.matchIndex === state.log.lastIndex) sendTimeoutNow(state, transferee);
  else trySendAppend(state, transferee, progress, true);
}

/** One tick of a transfer. */
export function tickTransfer(state: RaftState, transferee: ReplicaId): void {
  const { config, progress, log } = state;
  state.transferElapsed += 1;
  if (state.transferElapsed >= config.electionTicks) return abortTransfer(state);
  // The transferee ignores the message while it has a change of the members to apply, such as its
  // own promotion. The first tick may come at once, so it repeats nothing.
  if (config.repeatTimeoutNow !== true || state.transferElapsed < 2) return;
  if (progress.get(transferee)?.matchIndex === log.lastIndex) sendTimeoutNow(state, transferee);
}

export function abortTransfer(state: RaftState): void {
  if (state.transferee === undefined) return;
  state.config.trace?.({ type: 'transferAborted', transferee: state.transferee });
  state.transferee = undefined;
}

export function sendTimeoutNow(state: RaftState, to: ReplicaId): void {
  assert(state.progress.has(to), 'leadership goes to a member');
  // The transferee may now be elected although other replicas promised not to vote, which is what a
  // lease relies on.
  state.reads.isLeaseForfeited = true;
  send(state, timeoutNow(state, to));
}

export function timeoutNow(state: RaftState, to: ReplicaId): TimeoutNow {
  return { type: 'timeoutNow', from: state.id, to, term: state.currentTerm };
}
