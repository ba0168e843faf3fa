// Commits, rolls back and lists tickets, from any node. `sessions.ts` opens them.

import { list, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError, withoutEffect } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { persistently } from '../../control/map/committing.ts';
import { type Host, partitionOf } from '../../host.ts';
import { callLeader, ledPartition, type Topic } from '../../peers/calls.ts';
import {
  checkedOptions,
  checkedRead,
  limitsOf,
  retryingMs,
} from '../../replica/calls/arguments.ts';
import { readAndUse } from '../../replica/calls/requests.ts';
import { noCommands } from '../../replica/ledger/entries.ts';
import { ticketDecided, unknownTicket } from '../../replica/ledger/ledger-errors.ts';
import { tableSizeMax } from '../../replica/ledger/ledger-format.ts';
import { homeOfTicket } from '../../replica/ledger/ticket-names.ts';
import { routedVersion } from '../../replica/ranges/fence.ts';
import type { Receipt } from '../../replica/state/ledger.ts';
import type { Partition } from '../../replica/state/partition.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import type { OpenTicket, TicketMethods } from '../../shared/api/tickets.ts';
import { checkOptionNames } from '../../shared/unknown-options.ts';
import type { WaitLimits } from '../../shared/wait.ts';
import { type Addressed, addressed, isReadHere, restMs } from '../routing/remote.ts';
import { type Answer, commitOf, insist } from './retrying.ts';

export function ticketMethods(host: Host): TicketMethods {
  return {
    async commit(ticket, options) {
      const { answer, receipt } = await decide(host, { ticket, decision: 'committed' }, options);
      return commitOf(answer, receipt);
    },
    async rollback(ticket, options) {
      await decide(host, { ticket, decision: 'rolledBack' }, options);
    },
    async tickets(partitionId, options) {
      const limits = limitsOf(host, checkedOptions(options));
      return persistently(host, limits, () => listTickets(host, partitionId, limits));
    },
  };
}

async function decide(
  host: Host,
  { ticket, decision }: { readonly ticket: string; readonly decision: 'committed' | 'rolledBack' },
  options: WaitOptions | undefined,
): Promise<{ readonly answer: Answer; readonly receipt: Receipt }> {
  const checked = checkedOptions(options);
  checkOptionNames(host, checked);
  const to = homeOfTicket(ticket);
  const limits = limitsOf(host, checked, retryingMs(host));
  const errand = {
    to,
    rangeVersion: routedVersion(host, to.partitionId),
    mayForward: true,
    limits,
  };
  const answer = await insist(host, { kind: 'decide', ticket, decision, ...noCommands }, errand);
  const { receipt } = answer.outcome;
  if (receipt?.decision === undefined) throw unknownTicket(ticket);
  if ((receipt.decision === 'committed') !== (decision === 'committed'))
    throw ticketDecided(ticket, receipt.decision);
  return { answer, receipt };
}

async function listTickets(
  host: Host,
  partitionId: PartitionId,
  limits: WaitLimits,
): Promise<readonly OpenTicket[]> {
  const partition = partitionOf(host, partitionId);
  const rangeVersion = routedVersion(host, partitionId);
  if (isReadHere(host, partition))
    return listHere(host, partition, { ...limits, rangeVersion, mayMove: true });
  const request = { partitionId, rangeVersion, timeoutMs: restMs(host, limits) };
  return callLeader(host, partition, { topic: ticketsTopic, request, limits }).catch(
    (error: unknown) => {
      throw isKommanderError(error) ? withoutEffect(error) : error;
    },
  );
}

function listHere(
  host: Host,
  partition: Partition,
  read: WaitLimits & { readonly rangeVersion: number },
): Promise<readonly OpenTicket[]> {
  return readAndUse(host, partition, { ...checkedRead(host, undefined), ...read }, () =>
    [...(partition.ledger?.open.values() ?? [])]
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

export const ticketsTopic: Topic<Addressed, readonly OpenTicket[]> = {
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
  answer: (host, { partitionId, rangeVersion, timeoutMs }) =>
    listHere(host, ledPartition(host, partitionId), {
      ...limitsOf(host, { timeoutMs }),
      rangeVersion,
    }),
};
