// The leader proposes an expiry when a ticket has passed its deadline or receipts are old enough. Their age is measured on the
// monotonic clock, from when this replica had them: a wall clock that jumps, or a restart, never shortens it.

import { isKommanderError } from '../../../base/errors.ts';
import { type Host, isLeading, nowMs } from '../../host.ts';
import { askHere } from '../../services/sessions/asking.ts';
import { limitsOf } from '../calls/arguments.ts';
import type { Ledger } from '../state/ledger.ts';
import type { Partition } from '../state/partition.ts';
import { isOverdue, sightingOf } from './deadlines.ts';
import { type Expiry, type LedgerRequest, ledgerPayload, noCommands } from './entries.ts';

/** Ticks between two looks. */
const reviewTicks = 4;
/** Marks per `sessionMs`. */
const marksPerSession = 12;

/** How long a call may take without the risk that its receipt is forgotten meanwhile. */
export function graceMs({ settings }: Host): number {
  return settings.sessionMs / 4;
}

/** Called at every tick. */
export function tickLedgers(host: Host): void {
  if (host.state !== 'running' || host.tickCount % reviewTicks !== 0) return;
  const { expiring } = host.ledgerWork;
  for (const partitionId of expiring) {
    const partition = host.partitions.get(partitionId);
    const ledger = partition?.ledger;
    if (partition === undefined || ledger === undefined || isEmpty(ledger))
      expiring.delete(partitionId);
    else review(host, partition, ledger);
  }
}

function isEmpty({ writes, decided, open }: Ledger): boolean {
  return writes.size + decided.size + open.size === 0;
}

function review(host: Host, partition: Partition, ledger: Ledger): void {
  const expiry = dueExpiry(host, ledger);
  for (const ticket of ledger.open.values()) sightingOf(host, ticket);
  if (ledger.isExpiring || !isLeading(host, partition)) return;
  const requests = dueRequests(host, ledger, expiry);
  if (requests.length === 0) return;
  ledger.isExpiring = true;
  void Promise.all(requests.map((request) => proposeExpiry(host, partition, request))).then(() => {
    ledger.isExpiring = false;
  });
}

/**
 * An expiry also ends every ticket whose deadline is before its timestamp. After a correction of the time these may be the
 * wrong ones: tickets then end one by one, and receipts wait.
 */
function dueRequests(host: Host, ledger: Ledger, expiry: Expiry): (Expiry | LedgerRequest)[] {
  const now = host.hybridClock.now();
  const open = [...ledger.open.values()];
  const overdue = open.filter((ticket) => isOverdue(host, ticket, now));
  const passed = open.filter(({ deadline }) => deadline <= now);
  const hasAged =
    expiry.throughIndex > ledger.expiredIndex && ledger.writes.size + ledger.decided.size > 0;
  const isHarmless = passed.every((ticket) => isOverdue(host, ticket, now));
  if (isHarmless && (hasAged || passed.length > 0)) return [expiry];
  return overdue.map(({ ticket }) => ({
    kind: 'decide',
    ticket,
    decision: 'rolledBack',
    ...noCommands,
  }));
}

/** Forgets what was `sessionMs` old when the grace began. */
function dueExpiry(host: Host, { marks, index }: Ledger): Expiry {
  const { sessionMs } = host.settings;
  const atMs = nowMs(host);
  const last = marks.at(-1);
  if (last === undefined || atMs - last.atMs >= sessionMs / marksPerSession)
    marks.push({ index, stamp: host.hybridClock.now(), atMs });
  const grace = marks.findLast((mark) => atMs - mark.atMs >= graceMs(host));
  const aged = grace && marks.findLast((mark) => grace.atMs - mark.atMs >= sessionMs);
  if (aged !== undefined) marks.splice(0, marks.indexOf(aged));
  return { kind: 'expire', throughIndex: aged?.index ?? 0, throughStamp: grace?.stamp ?? 0 };
}

/** Never rejects: the next look tries again. */
async function proposeExpiry(
  host: Host,
  partition: Partition,
  request: Expiry | LedgerRequest,
): Promise<void> {
  try {
    await askHere(host, partition, {
      request,
      payload: ledgerPayload(request),
      rangeVersion: partition.ranging.applied.version,
      mayForward: false,
      limits: limitsOf(host, {}),
    });
  } catch (error) {
    const level = isKommanderError(error) ? 'debug' : 'error';
    host.observe({ level, name: 'expiry-failed', fields: { partitionId: partition.id, error } });
  }
}
