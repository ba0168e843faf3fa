// `kommander sql --export`: writes a table, or all tables as an SQLite file. A file gets its name
// only when it is complete.

import { once } from 'node:events';
import { closeSync, fsyncSync, lstatSync, openSync, writeFileSync } from 'node:fs';
import process from 'node:process';
import type { Command } from 'commander';
import { isKommanderError, KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { removePathSync, renamePathSync } from '../../ports/file-system.ts';
import { systemClock } from '../../time/system-clock.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { databaseWriter } from '../export/database-file.ts';
import { type ExportWriter, exportLines } from '../export/lines.ts';
import { incompleteMarker, type TableFormat, tableFormatter } from '../export/table-file.ts';
import { askedUrl, newRouteError, request } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, note, print, show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { linesText } from '../terminal/table.ts';

/** The options of an export, from the command line. */
export interface Export {
  readonly service: string;
  readonly partition: number | undefined;
  /** `-` is the standard output. */
  readonly path: string;
  /** `table` and `format` are undefined when all tables are written as an SQLite file. */
  readonly table: string | undefined;
  readonly format: TableFormat | undefined;
}

interface ExportTotals {
  rows: number;
  partitions: readonly number[];
}

/** The export fails if the node is silent for this long. It reports its own timeouts earlier. */
export const exportSilence = { msMax: 60_000 };

const signals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGBREAK'] as const;
const [sqliteFull, sqliteConstraint] = [13, 19];

/** @throws INVALID_OPTION, DISK_FULL, ABORTED, and the errors of a read */
export async function exportRows(command: Command, options: Export): Promise<void> {
  const { path, format } = options;
  const stop = new AbortController();
  const interrupt = (): void =>
    stop.abort(new KommanderError('the command was interrupted', { code: 'ABORTED' }));
  for (const signal of signals) process.once(signal, interrupt);
  const exportTo = (writer: ExportWriter): Promise<ExportTotals> =>
    transfer(command, options, { writer, stop });
  try {
    const { rows, partitions } =
      path === '-'
        ? await exportTo(outputWriter(format ?? 'csv', stop))
        : await toFile(options, exportTo);
    if (partitions.length > 1)
      note(command, `each of the ${partitions.length} partitions was read at a moment of its own`);
    const text = `Exported ${rows.toLocaleString('en')} ${rows === 1 ? 'row' : 'rows'} to ${path}.`;
    if (path !== '-') show(command, { file: path, rows, partitions }, () => linesText([text]));
  } catch (error) {
    throw withFileState(stop.signal.aborted ? stop.signal.reason : error, path);
  } finally {
    for (const signal of signals) process.off(signal, interrupt);
    // An answer that is not read to its end would keep this process alive.
    stop.abort();
  }
}

async function transfer(
  command: Command,
  { service, table, partition }: Export,
  { writer, stop }: { readonly writer: ExportWriter; readonly stop: AbortController },
): Promise<ExportTotals> {
  const outcome: ExportTotals = { rows: 0, partitions: [] };
  const onSilence = (): void => {
    const message = `the node has sent nothing for ${exportSilence.msMax / 1_000} s`;
    stop.abort(new KommanderError(message, { code: 'TRANSPORT_FAILED' }));
  };
  let timer = systemClock.setTimer(exportSilence.msMax, onSilence);
  try {
    return await withProgress(command, 'exporting', async (progress) => {
      const target = targetOf(command);
      const body = JSON.stringify({ service, table, partition });
      const reply = await request(target, '/v1/sql/export', {
        method: 'POST',
        body,
        signal: stop.signal,
      }).catch((error: unknown) => {
        throw newRouteError(target, error);
      });
      let section = { table: '', isInternal: false };
      for await (const lines of exportLines(reply.body, askedUrl(target))) {
        timer.cancel();
        // A line is the header (`shape`), the start of a table's section (`table`), or a row.
        for (const line of lines) {
          if ('shape' in line) outcome.partitions = line.partitions;
          else if ('table' in line) section = line;
          else if (!section.isInternal) outcome.rows += 1;
        }
        await writer.write(lines);
        progress(`${outcome.rows.toLocaleString('en')} rows, now from ${section.table}`);
        timer = systemClock.setTimer(exportSilence.msMax, onSilence);
      }
      timer.cancel();
      writer.finish();
      return outcome;
    });
  } finally {
    timer.cancel();
    writer.close();
  }
}

async function toFile(
  { path, format }: Export,
  exportTo: (writer: ExportWriter) => Promise<ExportTotals>,
): Promise<ExportTotals> {
  const checkPathIsFree = (): void => {
    if (lstatSync(path, { throwIfNoEntry: false }) === undefined) return;
    throw usageError(`${path} exists; remove it, or give another name`, { option: 'export' });
  };
  checkPathIsFree();
  const partial = `${path}.${process.pid}.partial`;
  const file = openSync(partial, 'wx', 0o600);
  try {
    const outcome = await exportTo(format ? fileWriter(format, file) : databaseWriter(partial))
      .then((done) => {
        fsyncSync(file);
        return done;
      })
      .finally(() => closeSync(file));
    checkPathIsFree();
    renamePathSync(partial, path);
    return outcome;
  } finally {
    removePathSync(partial);
  }
}

function fileWriter(format: TableFormat, file: number): ExportWriter {
  const textOf = tableFormatter(format);
  return { write: (lines) => writeFileSync(file, textOf(lines)), finish() {}, close() {} };
}

/** Waits for a slow reader, and marks an output that is not complete. */
function outputWriter(format: TableFormat, stop: AbortController): ExportWriter {
  const textOf = tableFormatter(format);
  let isComplete = false;
  exitOnClosedPipe();
  process.stdout.once('error', (error) => stop.abort(error));
  return {
    async write(lines) {
      print(textOf(lines));
      if (process.stdout.writableNeedDrain) await once(process.stdout, 'drain', stop);
    },
    finish() {
      isComplete = true;
    },
    close() {
      if (!isComplete) print(incompleteMarker);
    },
  };
}

/** Adds the state of the output file to an error's message. */
function withFileState(error: unknown, path: string): unknown {
  const state = path === '-' ? 'The output is not complete' : 'No file was written';
  if (isKommanderError(error)) {
    const { code, details } = error;
    return new UntypedKommanderError(`${error.message}. ${state}`, { code, details });
  }
  const { code, syscall } = Object(error) as NodeJS.ErrnoException;
  const sqliteCode = sqliteCodeOf(error);
  if (syscall === undefined && sqliteCode === undefined) return error;
  const isCollision = (sqliteCode ?? 0) % 256 === sqliteConstraint;
  const advice = isCollision
    ? '; if the rows of partitions collide, export each with --partition'
    : '';
  const message = `${path === '-' ? 'the output' : path} cannot be written: ${messageOf(error)}${advice}. ${state}`;
  return code === 'ENOSPC' || sqliteCode === sqliteFull
    ? new UntypedKommanderError(message, { code: 'DISK_FULL' })
    : usageError(message, { option: 'export' });
}
