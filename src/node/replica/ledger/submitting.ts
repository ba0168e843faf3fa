// Submits a request to the ledger through this node's replica.

import type { CommitResult } from '../../shared/api/calls.ts';
import type { OutgoingPayload } from '../../shared/formats/payload.ts';
import type { WaitLimits } from '../../shared/wait.ts';
import { waited } from '../../shared/wait.ts';
import { checkOpen } from '../calls/arguments.ts';
import { checkServing } from '../calls/requests.ts';
import { submitProposal } from '../proposals/proposals.ts';
import type { Replicas } from '../state/context.ts';
import type { Outcome } from '../state/ledger.ts';
import type { Partition } from '../state/partition.ts';
import { LocalOrigin, Proposal } from '../state/proposals.ts';
import type { Expiry, LedgerRequest } from './entries.ts';

export interface Attempt {
  readonly request: LedgerRequest | Expiry;
  /** The request, encoded. */
  readonly payload: OutgoingPayload;
  readonly rangeVersion: number;
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

export async function askHere(
  replicas: Replicas,
  partition: Partition,
  attempt: Attempt,
): Promise<Outcome> {
  const { request, payload, rangeVersion, mayForward, limits } = attempt;
  checkOpen(replicas);
  checkServing(replicas, partition);
  const { result } = await waited<CommitResult>(limits, (wait) => {
    const handling = {
      isBatch: false,
      mayForward,
      origin: new LocalOrigin(wait),
      rangeVersion,
      request,
    };
    submitProposal(replicas, partition, new Proposal([payload], handling));
  });
  return result as Outcome;
}
