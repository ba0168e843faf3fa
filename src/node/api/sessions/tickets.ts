// Commits, rolls back and lists tickets (replicated entries that wait for a commit or rollback),
// from any node. `sessions.ts` opens them.

import { list, record, text, whole } from '../../../base/codec.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { retry, retryWhenMisrouted, throwWithoutEffect } from '../../peers/index.ts';
import type { Addressed, Partition, Receipt, SessionOutcome } from '../../replica/index.ts';
import {
  addressed,
  callLeader,
  checkedRead,
  homeOfTicket,
  isReadHere,
  ledPartition,
  partitionOf,
  readAndUse,
  routedVersion,
  tableSizeMax,
  ticketDecided,
  unknownTicket,
} from '../../replica/index.ts';
import type { OpenTicket, TicketMethods, WaitLimits, WaitOptions } from '../../shared/index.ts';
import {
  checkedOptions,
  checkOptionNames,
  limitsOf,
  noCommands,
  restMs,
  retryingMs,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { flushAllPendingWrites } from './pending-writes.ts';
import { commitOf, Submission } from './retries.ts';

export function ticketMethods(api: Api): TicketMethods {
  return {
    async commit(ticket, options) {
      const decisionResult = await decide(api, { ticket, decision: 'committed' }, options);
      return commitOf(decisionResult.partition, decisionResult.outcome, decisionResult.receipt);
    },
    async rollback(ticket, options) {
      await decide(api, { ticket, decision: 'rolledBack' }, options);
    },
    async tickets(partitionId, options) {
      const limits = limitsOf(api, checkedOptions(options));
      return retry(api.peers, limits, retryWhenMisrouted, () =>
        listTickets(api, partitionId, limits),
      );
    },
  };
}

async function decide(
  api: Api,
  { ticket, decision }: { readonly ticket: string; readonly decision: 'committed' | 'rolledBack' },
  options: WaitOptions | undefined,
): Promise<{
  readonly partition: Partition;
  readonly outcome: SessionOutcome;
  readonly receipt: Receipt;
}> {
  const checked = checkedOptions(options);
  checkOptionNames(api, checked, 'decision');
  const to = homeOfTicket(ticket);
  const limits = limitsOf(api, checked, retryingMs(api));
  flushAllPendingWrites(api);
  const rangeVersion = routedVersion(api.replicas, to.partitionId);
  const request = { kind: 'decide', ticket, decision, ...noCommands } as const;
  const submission = new Submission(api, request, {
    to,
    rangeVersion,
    mayForward: true,
    limits,
  });
  const outcome = await submission.send();
  const { receipt } = outcome;
  if (receipt?.decision === undefined) throw unknownTicket(ticket);
  if ((receipt.decision === 'committed') !== (decision === 'committed'))
    throw ticketDecided(ticket, receipt.decision);
  return { partition: submission.partition, outcome, receipt };
}

/** The open tickets, by a linearizable read. */
export async function listTickets(
  api: Api,
  partitionId: PartitionId,
  limits: WaitLimits,
): Promise<readonly OpenTicket[]> {
  const { replicas } = api;
  const partition = partitionOf(replicas, partitionId);
  const rangeVersion = routedVersion(replicas, partitionId);
  if (isReadHere(replicas, partition))
    return listHere(api, partition, { ...limits, rangeVersion, mayMove: true });
  const request = { partitionId, rangeVersion, timeoutMs: restMs(api, limits) };
  return callLeader(replicas, partition, { topic: ticketsTopic, request, limits }).catch(
    throwWithoutEffect,
  );
}

function listHere(
  api: Api,
  partition: Partition,
  read: WaitLimits & { readonly rangeVersion: number },
): Promise<readonly OpenTicket[]> {
  return readAndUse(
    api.replicas,
    partition,
    { ...checkedRead(api.replicas, undefined), ...read },
    () =>
      [...(partition.sessionTable?.open.values() ?? [])]
        .map(({ ticket, timestamp, deadline, commands, bytes }) => ({
          ticket,
          timestamp,
          deadline,
          entryCount: commands.length,
          bytes,
        }))
        .sort((a, b) => a.timestamp - b.timestamp),
  );
}

export const ticketsTopic: Topic<Addressed, readonly OpenTicket[], Api> = {
  name: 'tickets',
  request: record<Addressed>(addressed),
  response: list(
    record<OpenTicket>({
      ticket: text,
      timestamp: whole,
      deadline: whole,
      entryCount: whole,
      bytes: whole,
    }),
    tableSizeMax,
  ),
  answer: (api, { partitionId, rangeVersion, timeoutMs }) =>
    listHere(api, ledPartition(api.replicas, partitionId), {
      ...limitsOf(api, { timeoutMs }),
      rangeVersion,
    }),
};
