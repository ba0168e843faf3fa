// Counts each proposal against the limits of its partition, from its submission until its answer.

import { type KommanderError, withUnknownEffect } from '../../../base/errors.ts';
import type { Partition } from '../state/partition.ts';
import { type Admission, isAdmitted, type Proposal } from '../state/proposals.ts';

export function count({ proposals }: Partition, proposal: Proposal): void {
  proposals.entries += proposal.weight;
  proposals.bytes += proposal.bytes;
  if (proposal.systemType !== undefined) proposals.systemCount += 1;
  if (isAdmitted(proposal)) countSent(proposals.admission as Admission, proposal, 1);
}

export function uncountProposal({ proposals }: Partition, proposal: Proposal): void {
  proposals.entries -= proposal.weight;
  proposals.bytes -= proposal.bytes;
  if (proposal.systemType !== undefined) proposals.systemCount -= 1;
  if (isAdmitted(proposal)) countSent(proposals.admission as Admission, proposal, -1);
}

/** Adds an admitted write to those that are under way, or takes it away. */
export function countSent(admission: Admission, { size, bytes }: Proposal, sign: 1 | -1): void {
  admission.sentCount += sign * size;
  admission.sentBytes += sign * bytes;
}

/**
 * Ends a proposal, and gives the error to its callers on this node. Once a write has been forwarded
 * or appended, its error says `mayHaveCommitted`, whatever has caused it.
 */
export function fail(partition: Partition, proposal: Proposal, error: KommanderError): void {
  uncountProposal(partition, proposal);
  if (proposal.origin.kind === 'peer') return;
  const { wait } = proposal.origin;
  wait.fail(wait.mayTakeEffect ? withUnknownEffect(error) : error);
}

/**
 * As `fail`, with an error that states what has become of this very write, and so may deny it: the
 * leader has refused it, the transport has not sent it, or another entry has taken its place.
 */
export function failWithOutcome(
  partition: Partition,
  proposal: Proposal,
  outcome: KommanderError,
): void {
  if (proposal.origin.kind !== 'peer')
    proposal.origin.wait.mayTakeEffect = outcome.mayHaveCommitted;
  fail(partition, proposal, outcome);
}
