// Reads a partition of any size for an export. Two nodes may take part. The one that the
// administrator asks fetches pages of rows one by one (`exportPartition`), so that neither node
// holds more than a page. A node with a replica answers (`exportPageOf`). For page 0, which is
// empty, it opens a cursor: a child process that keeps one read transaction. So all pages show the
// same state, while the writes continue.

import type { Timer } from '../../ports/clock.ts';
import type {
  ExportScope,
  ExportStep,
  SqlPage,
  SqlPartition,
} from '../../services/service/tables.ts';
import type { Version } from '../../services/service/versions.ts';
import { drawNonce } from '../../time/seed.ts';
import { systemClock } from '../../time/system-clock.ts';
import { exportProgram } from '../generated/programs.ts';
import type { OpenDatabase } from '../open-database.ts';
import type { Thrown } from '../processes/protocol.ts';
import { ProcessFailure, SqlProcess } from '../processes/sql-process.ts';
import { schemaOf } from '../schema.ts';
import { refusal } from './statements.ts';

export const exportLimits = {
  /**
   * The most cursors at a time. They do not use the shared pool of reader processes, which they
   * would occupy for long.
   */
  countMax: 4,
  pageBytes: 524_288,
  /** A cursor ends if no page is fetched for this long, because it blocks WAL checkpoints. */
  idleMs: 60_000,
  pageTimeoutMs: 30_000,
  residentBytesMax: 1_073_741_824,
};

/** A database, or for a partition that has had no command the schema that it would begin with. */
type Origin = { readonly path: string } | { readonly schema: string };

interface Cursor {
  readonly process: SqlProcess;
  readonly ended: PromiseWithResolvers<void>;
  timer: Timer | undefined;
  /** The number and content of the last page, which are kept because a request may be retried. */
  number: number;
  page: Promise<SqlPage>;
}

const cursors = new Map<string, Cursor>();
const noPage: SqlPage = { columns: [], lines: new Uint8Array(), byteCount: 0, isLast: true };

/**
 * Yields the lines of one state of a partition, in chunks, of which the first is empty. `ask` sends
 * a request to a replica. A partition that has had no command has no database and no `ask`; it is
 * exported here, from a database that is made from the schema.
 *
 * @throws REQUEST_REFUSED, and as a read
 */
export async function* exportPartition(
  version: Version,
  { runSql }: SqlPartition,
  scope: ExportScope,
): AsyncGenerator<Uint8Array, undefined> {
  const { pageTimeoutMs: timeoutMs } = exportLimits;
  const request = { id: drawNonce(), export: scope, timeoutMs };
  const fetch = (page: number): Promise<SqlPage> =>
    runSql?.({ ...request, page }) ??
    answerPage({ ...request, page }, { schema: schemaOf(version).sql });
  try {
    for (let page = 0; ; page++) {
      const { lines, isLast } = await fetch(page);
      yield lines;
      if (isLast) return;
    }
  } finally {
    // Page -1 closes the cursor. If this request is lost, the cursor ends after `idleMs`.
    await fetch(-1).catch(() => {});
  }
}

/** Answers a request for a page of an export from a replica's database. @throws REQUEST_REFUSED */
export async function exportPageOf(
  { files, log }: OpenDatabase,
  request: ExportStep & { readonly id: string },
): Promise<SqlPage> {
  const { id } = request;
  if (request.page !== 0 || cursors.has(id)) return await answerPage(request, { path: files.path });
  return await new Promise((resolve, reject) => {
    // The database is not closed before the cursor's process is gone.
    const reading = async (): Promise<void> => {
      const abort = (): void => void end(id);
      log.closeSignal.addEventListener('abort', abort);
      resolve(answerPage(request, { path: files.path }));
      await cursors.get(id)?.ended.promise;
      log.closeSignal.removeEventListener('abort', abort);
    };
    log.runRead(reading).catch(reject);
  });
}

async function answerPage(
  request: ExportStep & { readonly id: string },
  origin: Origin,
): Promise<SqlPage> {
  const { id, page } = request;
  try {
    if (page < 0) return await end(id).then(() => noPage);
    const cursor = cursors.get(id) ?? (page === 0 ? open(id, origin, request.export) : undefined);
    if (cursor === undefined || page < cursor.number || page > cursor.number + 1)
      throw refusal(
        'the replica no longer has the state that was being exported, because the export has paused for too long, or the partition has moved, merged or restarted',
      );
    cursor.timer?.cancel();
    cursor.timer = systemClock.setTimer(exportLimits.idleMs, () => void end(id));
    if (page > cursor.number) {
      const next = { bytesMax: exportLimits.pageBytes };
      cursor.number = page;
      cursor.page = cursor.page.then(() => pageFrom(cursor.process, next));
    }
    return await cursor.page;
  } catch (error) {
    await end(id);
    throw error instanceof ProcessFailure
      ? refusal(`the export has failed: ${error.message}`)
      : error;
  }
}

function open(id: string, origin: Origin, scope: ExportScope): Cursor {
  const { countMax, residentBytesMax } = exportLimits;
  if (cursors.size >= countMax)
    throw refusal(
      `${countMax} exports read from this node, the maximum; try again when one has ended`,
    );
  const process = new SqlProcess(exportProgram, residentBytesMax);
  const page = pageFrom(process, { open: { ...origin, scope } });
  const ended = Promise.withResolvers<void>();
  const cursor: Cursor = { process, ended, timer: undefined, number: 0, page };
  cursors.set(id, cursor);
  return cursor;
}

async function pageFrom(process: SqlProcess, request: object): Promise<SqlPage> {
  type Answer = { lines: Uint8Array; isLast: boolean } | { thrown: Thrown };
  const answer = await process.ask<Answer>(request);
  if ('thrown' in answer) throw refusal(answer.thrown.message);
  const { lines, isLast } = answer;
  return { columns: [], lines: new Uint8Array(lines), byteCount: lines.byteLength, isLast };
}

async function end(id: string): Promise<void> {
  const cursor = cursors.get(id);
  if (cursor === undefined) return;
  cursors.delete(id);
  cursor.timer?.cancel();
  await cursor.process.end();
  cursor.ended.resolve();
}
