// Implements the deprecated `changeMembership`: one change of one partition, as its caller gives
// it.

import type { MembershipChange, MembershipResult } from '../../../ports/calls.ts';
import { retry } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  checkServing,
  isWaitingForVoters,
  membershipProposal,
  membershipRefused,
  submitProposal,
} from '../../replica/index.ts';
import { type WaitLimits, waited } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';

interface SingleChange {
  readonly changes: readonly MembershipChange[];
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

/** Repeats the change while its new voters do not work, unless another change comes first. */
export function makeSingleChange(
  { peers, replicas }: Control,
  partition: Partition,
  { changes, mayForward, limits }: SingleChange,
): Promise<MembershipResult> {
  const { confIndex } = partition.raft;
  const request = { changes, plannedAtIndex: undefined };
  return retry(peers, limits, { isIdempotent: false, mayRetry: isWaitingForVoters }, () => {
    checkServing(replicas, partition);
    if (partition.raft.confIndex !== confIndex)
      throw membershipRefused(partition, 'another change came first');
    return waited<MembershipResult>(limits, (wait) => {
      const origin = { kind: 'membership', wait } as const;
      const proposal = membershipProposal(replicas, request, { origin, mayForward });
      submitProposal(replicas, partition, proposal);
    });
  });
}
