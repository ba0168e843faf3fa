// Breaks the tie between two replicas that campaign at the same time. Random timeouts (§5.2) are
// not enough: they cannot part two candidates whose round trip is longer than the timeout, and
// among thousands of groups some would split the vote several times in a row.
//
// The longer log wins, and of two equal logs the lower id. Safety does not depend on this.
//
// | the requests that have crossed     | the winner                | the loser              |
// |------------------------------------|---------------------------|------------------------|
// | pre-votes, with equal logs, among  | `insist`: asks again, and | grants the pre-vote    |
// | many groups                        | does not answer           |                        |
// | votes of one term                  | goes on                   | `yield`: waits longer  |

import { lastTerm } from './log.ts';
import type { RaftState } from './state.ts';
import { type RequestVote, Role } from './types.ts';

/**
 * What this replica does about a rival's request; undefined if nothing but answer it.
 *
 * @param groupNumber given if the node has many groups. In the odd ones the higher id wins, so that
 *   one node does not win all ties.
 */
export function breakTie(
  state: RaftState,
  request: RequestVote,
  groupNumber: number | undefined,
): 'insist' | 'yield' | undefined {
  const { log, id, currentTerm } = state;
  const logLead = lastTerm(log) - request.lastLogTerm || log.lastIndex - request.lastLogIndex;
  const idLead = (groupNumber ?? 0) % 2 === 0 ? request.from - id : id - request.from;
  const isWinner = (logLead || idLead) > 0;
  if (!request.preVote) {
    const isRival = request.term === currentTerm && state.votedFor === id;
    return isRival && state.leader === undefined && !isWinner ? 'yield' : undefined;
  }
  if (groupNumber === undefined || logLead !== 0) return undefined;
  // A replica that cannot get a quorum must not block the other for ever.
  if (2 * state.electionElapsed >= state.config.electionTicks) return undefined;
  const isRival = state.role === Role.preCandidate && request.term === currentTerm + 1;
  return isRival && isWinner ? 'insist' : undefined;
}
