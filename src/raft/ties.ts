// Breaks the tie between two replicas that campaign at the same time. Random timeouts (§5.2) are
// not enough: they do not part two candidates that begin within half a round trip, and a split vote
// costs a whole election timeout.
//
// The longer log wins, and of two equal logs the lower id. Safety does not depend on this.
//
// | the requests that have crossed | the winner                     | the loser              |
// |--------------------------------|--------------------------------|------------------------|
// | pre-votes                      | `insist`, if the logs are      | `withdraw`: ends its   |
// |                                | equal: asks again, and does    | campaign, and grants   |
// |                                | not answer                     | the pre-vote           |
// | votes of one term              | goes on                        | `yield`: waits longer  |

import { lastTerm } from './log.ts';
import type { RaftState } from './state.ts';
import { type RequestVote, Role } from './types.ts';

/**
 * What this replica does about a competing candidate's request; undefined if it only answers.
 *
 * @param groupNumber given if the node has many groups. In the odd ones the higher id wins, so that
 *   one node does not win all ties.
 */
export function breakTie(
  state: RaftState,
  request: RequestVote,
  groupNumber: number | undefined,
): 'insist' | 'withdraw' | 'yield' | undefined {
  const { log, id, currentTerm } = state;
  const logLead = lastTerm(log) - request.lastLogTerm || log.lastIndex - request.lastLogIndex;
  const idLead = (groupNumber ?? 0) % 2 === 0 ? request.from - id : id - request.from;
  const isWinner = (logLead || idLead) > 0;
  if (!request.preVote) {
    const isCompeting = request.term === currentTerm && state.votedFor === id;
    return isCompeting && state.leader === undefined && !isWinner ? 'yield' : undefined;
  }
  // A replica that cannot get a quorum must not block the other for ever.
  if (2 * state.electionElapsed >= state.config.electionTicks) return undefined;
  if (state.role !== Role.preCandidate || request.term !== currentTerm + 1) return undefined;
  // Among five voters, the loser could get its pre-votes without the winner.
  if (!isWinner) return 'withdraw';
  return logLead === 0 ? 'insist' : undefined;
}
