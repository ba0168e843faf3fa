// Makes one attempt of a request to the ledger: through this node's replica or, if the replica is
// missing or lags, by a call to the leader.

import { block, flag, optional, record, whole } from '../../../base/codec.ts';
import type { Topic } from '../../peers/index.ts';
import { checkOpen, decodeLedgerRequest, ledgerPayload, limitsOf } from '../../shared/index.ts';
import { noteShown } from '../lag/lagging.ts';
import { callLeader, ledPartition } from '../leadership/leader-calls.ts';
import { receiptCodec } from '../ledger/ledger-format.ts';
import { type Attempt, submitAttempt } from '../ledger/submitting.ts';
import { checkForwardedSizes } from '../proposals/forwarded.ts';
import type { Replicas } from '../state/context.ts';
import type { Outcome } from '../state/ledger.ts';
import type { Partition } from '../state/partition.ts';
import { type Addressed, addressed, addressOf } from './remote.ts';
import { checkServing } from './requests.ts';

export async function askHere(
  replicas: Replicas,
  partition: Partition,
  attempt: Attempt,
): Promise<Outcome> {
  checkOpen(replicas);
  checkServing(replicas, partition);
  const { result } = await submitAttempt(replicas, partition, attempt);
  return result as Outcome;
}

export async function askThere(
  replicas: Replicas,
  partition: Partition,
  { payload, rangeVersion, limits }: Attempt,
): Promise<Outcome> {
  const request = { ...addressOf(replicas, partition, rangeVersion, limits), bytes: payload.data };
  const outcome = await callLeader(replicas, partition, { topic: ledgerTopic, request, limits });
  const place = outcome.receipt?.place;
  if (place?.partitionId === partition.id) noteShown(replicas, partition, place.index);
  return outcome;
}

type RemoteRequest = Addressed & { readonly bytes: Uint8Array };

export const ledgerTopic: Topic<RemoteRequest, Outcome, Replicas> = {
  name: 'ledger',
  request: record<RemoteRequest>({ ...addressed, bytes: block }),
  response: record<Omit<Outcome, 'ownResults'>>({
    receipt: optional(receiptCodec),
    isRecalled: flag,
    forgottenStamp: whole,
  }),
  answer(replicas, { partitionId, rangeVersion, timeoutMs, bytes }) {
    const partition = ledPartition(replicas, partitionId);
    const request = decodeLedgerRequest(bytes);
    checkForwardedSizes(replicas, request.commands);
    const limits = { ...limitsOf(replicas, { timeoutMs }), mayMove: true };
    return askHere(replicas, partition, {
      request,
      payload: ledgerPayload(request),
      rangeVersion,
      mayForward: false,
      limits,
    });
  },
};
