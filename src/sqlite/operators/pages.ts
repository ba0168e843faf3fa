// Answers an administrator's SQL statement from one replica. The rows may not fit into one network
// message, so they are kept for a moment, and fetched in pages.

import type { Timer } from '../../ports/clock.ts';
import type { SqlPage, SqlRequest, SqlRows } from '../../services/service/tables.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { OpenDatabase } from '../open-database.ts';
import { exportPageOf } from './exports.ts';
import { runJob } from './process.ts';
import { checkedReadStatement, refusal } from './statements.ts';

export const pageLimits = { bytesMax: 524_288, keptCountMax: 4, keptMs: 10_000 };

const pendingResults = new Map<string, { readonly rows: SqlRows; readonly timer: Timer }>();

/** @throws REQUEST_REFUSED */
export async function pageOf(database: OpenDatabase, request: SqlRequest): Promise<SqlPage> {
  if ('export' in request) return await exportPageOf(database, request);
  const { connection, files, log } = database;
  const { id } = request;
  const from = 'from' in request ? request.from : 0;
  let rows = pendingResults.get(id)?.rows;
  if (!('from' in request)) {
    const { sql, timeoutMs, bytesMax, lastCount, label } = request;
    checkedReadStatement(sql);
    const job = { path: files.path, sql, timeoutMs, bytesMax, lastCount, label };
    // Closing a database first marks its connection as failed, and then waits for this read. So the
    // job polls the connection, and ends early.
    await log.runRead(async () => {
      rows = await runJob(job, () => connection.check());
    });
  }
  if (rows === undefined)
    throw refusal('the replica has dropped the rest of its answer; try again');
  const { columns, lines } = rows;
  const end = from + pageLimits.bytesMax;
  drop(id);
  if (end < lines.byteLength) {
    const [oldest = ''] = pendingResults.keys();
    if (pendingResults.size >= pageLimits.keptCountMax) drop(oldest);
    pendingResults.set(id, {
      rows,
      timer: systemClock.setTimer(pageLimits.keptMs, () => drop(id)),
    });
  }
  return { columns, lines: new Uint8Array(lines.subarray(from, end)), byteCount: lines.byteLength };
}

function drop(id: string): void {
  pendingResults.get(id)?.timer.cancel();
  pendingResults.delete(id);
}
