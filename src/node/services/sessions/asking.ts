// One attempt of a request: through this node's replica or, if that is missing or lags, by a call to the leader.

import { block, flag, optional, record, whole } from '../../../base/codec.ts';
import type { Host } from '../../host.ts';
import { callLeader, ledPartition, type Topic } from '../../peers/calls.ts';
import { checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import { checkServing } from '../../replica/calls/requests.ts';
import { noteShown } from '../../replica/lag/lagging.ts';
import {
  decodeLedgerRequest,
  type Expiry,
  type LedgerRequest,
  ledgerPayload,
} from '../../replica/ledger/entries.ts';
import { receiptCodec } from '../../replica/ledger/ledger-format.ts';
import { checkForwardedSizes } from '../../replica/proposals/forwarded.ts';
import { submitProposal } from '../../replica/proposals/proposals.ts';
import type { Outcome } from '../../replica/state/ledger.ts';
import type { Partition } from '../../replica/state/partition.ts';
import { LocalOrigin, Proposal } from '../../replica/state/proposals.ts';
import type { CommitResult } from '../../shared/api/calls.ts';
import type { OutgoingPayload } from '../../shared/formats/payload.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import { type Addressed, addressed, restMs } from '../routing/remote.ts';

interface Attempt {
  readonly request: LedgerRequest | Expiry;
  /** The request, encoded. */
  readonly payload: OutgoingPayload;
  readonly rangeVersion: number;
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

export async function askHere(
  host: Host,
  partition: Partition,
  attempt: Attempt,
): Promise<Outcome> {
  const { request, payload, rangeVersion, mayForward, limits } = attempt;
  checkOpen(host);
  checkServing(host, partition);
  const { result } = await waited<CommitResult>(limits, (wait) => {
    const handling = {
      isBatch: false,
      mayForward,
      origin: new LocalOrigin(wait),
      rangeVersion,
      request,
    };
    submitProposal(host, partition, new Proposal([payload], handling));
  });
  return result as Outcome;
}

export async function askThere(
  host: Host,
  partition: Partition,
  { payload, rangeVersion, limits }: Attempt,
): Promise<Outcome> {
  const request = {
    partitionId: partition.id,
    rangeVersion,
    timeoutMs: restMs(host, limits),
    bytes: payload.data,
  };
  const outcome = await callLeader(host, partition, { topic: ledgerTopic, request, limits });
  const place = outcome.receipt?.place;
  if (place?.partitionId === partition.id) noteShown(host, partition, place.index);
  return outcome;
}

type RemoteRequest = Addressed & { readonly bytes: Uint8Array };

export const ledgerTopic: Topic<RemoteRequest, Outcome> = {
  name: 'ledger',
  request: record<RemoteRequest>({ ...addressed, bytes: block }),
  response: record<Omit<Outcome, 'ownResults'>>({
    receipt: optional(receiptCodec),
    isRecalled: flag,
    horizon: whole,
  }),
  answer(host, { partitionId, rangeVersion, timeoutMs, bytes }) {
    const partition = ledPartition(host, partitionId);
    const request = decodeLedgerRequest(bytes);
    checkForwardedSizes(host, request.commands);
    const limits = { ...limitsOf(host, { timeoutMs }), mayMove: true };
    return askHere(host, partition, {
      request,
      payload: ledgerPayload(request),
      rangeVersion,
      mayForward: false,
      limits,
    });
  },
};
