// The leader proposes an expiry when a ticket has passed its deadline or receipts are old enough. Their age is measured on the
// monotonic clock, from when this replica had them: a wall clock that jumps, or a restart, never shortens it.

import { isKommanderError } from '../../base/errors.ts';
import { limitsOf } from '../arguments.ts';
import { type Host, isLeading, nowMs } from '../host.ts';
import type { Partition } from '../partition.ts';
import { askHere } from './asking.ts';
import { type Expiry, ledgerPayload } from './entries.ts';
import type { Ledger } from './state.ts';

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
  if (ledger.isExpiring || !isLeading(host, partition)) return;
  const now = host.hybridClock.now();
  const hasAged =
    expiry.throughIndex > ledger.expiredIndex && ledger.writes.size + ledger.decided.size > 0;
  if (!hasAged && ![...ledger.open.values()].some(({ deadline }) => deadline <= now)) return;
  ledger.isExpiring = true;
  void proposeExpiry(host, partition, expiry).then(() => {
    ledger.isExpiring = false;
  });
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
async function proposeExpiry(host: Host, partition: Partition, request: Expiry): Promise<void> {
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
