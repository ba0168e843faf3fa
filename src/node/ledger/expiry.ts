// The leader proposes an expiry when a ticket has passed its deadline or receipts are old enough. Their age is measured on the
// monotonic clock, from when this replica had them: a wall clock that jumps, or a restart, never shortens it.

import { isKommanderError } from '../../base/errors.ts';
import type { LogIndex } from '../../raft/types.ts';
import { limitsOf } from '../arguments.ts';
import { type Host, isLeading, nowMs } from '../host.ts';
import type { Partition } from '../partition.ts';
import { askHere } from './asking.ts';
import { ledgerPayload } from './entries.ts';
import type { Ledger } from './state.ts';

/** Ticks between two looks. */
const reviewTicks = 4;
/** Marks per `sessionMs`. A receipt outlives that time by at most the distance of two. */
const marksPerSession = 4;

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
  const throughIndex = agedIndex(host, ledger);
  if (ledger.isExpiring || !isLeading(host, partition)) return;
  const now = host.hybridClock.now();
  const hasAged =
    throughIndex > ledger.expiredIndex && ledger.writes.size + ledger.decided.size > 0;
  if (!hasAged && ![...ledger.open.values()].some(({ deadline }) => deadline <= now)) return;
  ledger.isExpiring = true;
  void proposeExpiry(host, partition, throughIndex).then(() => {
    ledger.isExpiring = false;
  });
}

/** The last index that this replica had reached `sessionMs` ago, or 0. */
function agedIndex(host: Host, { marks, index }: Ledger): LogIndex {
  const { sessionMs } = host.settings;
  const atMs = nowMs(host);
  const last = marks.at(-1);
  if (last === undefined || atMs - last.atMs >= sessionMs / marksPerSession)
    marks.push({ index, atMs });
  const agedAt = marks.findLastIndex((mark) => atMs - mark.atMs >= sessionMs);
  const aged = marks[agedAt]?.index ?? 0;
  if (agedAt > 0) marks.splice(0, agedAt);
  return aged;
}

/** Never rejects: the next look tries again. */
async function proposeExpiry(
  host: Host,
  partition: Partition,
  throughIndex: LogIndex,
): Promise<void> {
  const request = { kind: 'expire', throughIndex } as const;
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
