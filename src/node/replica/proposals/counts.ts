// Counts each proposal against the limits of its partition, from its submission until its answer.

import type { KommanderError } from '../../../base/errors.ts';
import type { Partition } from '../state/partition.ts';
import type { Admission, Proposal } from '../state/proposals.ts';

export function count({ proposals }: Partition, proposal: Proposal): void {
  proposals.entries += proposal.weight;
  proposals.bytes += proposal.bytes;
  if (proposal.systemType !== undefined) proposals.systemCount += 1;
  if (proposal.serial > 0) (proposals.admission as Admission).sentCount += proposal.size;
}

export function uncountProposal({ proposals }: Partition, proposal: Proposal): void {
  proposals.entries -= proposal.weight;
  proposals.bytes -= proposal.bytes;
  if (proposal.systemType !== undefined) proposals.systemCount -= 1;
  if (proposal.serial > 0) (proposals.admission as Admission).sentCount -= proposal.size;
}

/** Ends a proposal, and gives the error to its callers on this node. */
export function fail(partition: Partition, proposal: Proposal, error: KommanderError): void {
  uncountProposal(partition, proposal);
  if (proposal.origin.kind !== 'peer') proposal.origin.wait.fail(error);
}
