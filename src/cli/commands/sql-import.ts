// `kommander sql --import`: checks a file of rows, and inserts those that no earlier run of the
// command has inserted.

import type { Command } from 'commander';
import { isKommanderError, type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { shownJson } from '../../base/shown-json.ts';
import { usageError } from '../../base/usage-error.ts';
import type { ImportsJson } from '../../http/operators/services/imports.ts';
import { writeBatches } from '../import/batches.ts';
import { skippedNamesMax } from '../import/cells.ts';
import type { FileOptions } from '../import/fields.ts';
import { openSource, type RowSource } from '../import/source.ts';
import { surveyOf } from '../import/survey.ts';
import { callRoute } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { note, show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { linesText } from '../terminal/table.ts';

/** The options of an import, from the command line. */
export interface Import extends FileOptions {
  readonly service: string;
  readonly table: string;
  readonly path: string;
  readonly idempotencyKey: string | undefined;
  readonly skipsExisting: boolean;
}

/** How far an import has come. */
interface Counts {
  /** The rows in the file; undefined until the file has been checked. */
  rowCount: number | undefined;
  /** The file's rows that are in the table, and those of them that this run has written. */
  doneCount: number;
  writtenCount: number;
}

/** The most consecutive restarts of an import without a batch being written. */
export const futileRoundsMax = 5;

/**
 * These errors say that the partitions' hash ranges, the service's version or the import's progress
 * watermarks (import/survey.ts) have changed since they were read. The import then reads them
 * again.
 */
const outdatedCodes = ['PARTITION_MOVED', 'PARTITION_BUSY', 'MACHINE_VERSION', 'COMMAND_REFUSED'];

/** @throws INVALID_LINE, INVALID_OPTION, and the errors of a write */
export async function importRows(command: Command, options: Import): Promise<void> {
  const counts: Counts = { rowCount: undefined, doneCount: 0, writtenCount: 0 };
  const source = await openSource(options.path, options);
  try {
    for (let stalledCount = 0; counts.doneCount !== counts.rowCount;) {
      const { doneCount } = counts;
      await importRest(command, source, { requested: options, counts }).catch((error: unknown) => {
        if (!isKommanderError(error)) throw error;
        stalledCount = counts.doneCount > doneCount ? 0 : stalledCount + 1;
        if (!outdatedCodes.includes(error.code) || stalledCount === futileRoundsMax)
          throw withImportState(error, counts);
      });
    }
  } finally {
    await source[Symbol.asyncDispose]();
  }
  const json = { table: options.table, rows: counts.doneCount, written: counts.writtenCount };
  show(command, json, () => linesText([outcomeText(options, counts)]));
}

/** One attempt: scans the file to find the rows that are not imported yet, and writes them. */
async function importRest(
  command: Command,
  source: RowSource,
  { requested: options, counts }: { readonly requested: Import; readonly counts: Counts },
): Promise<void> {
  const { service, table, idempotencyKey } = options;
  const target = targetOf(command);
  const tableDescription = await callRoute<ImportsJson>(target, '/v1/sql/imports', {
    body: { service, table },
  });
  const skipBy = options.skipsExisting ? primaryKeyOf(tableDescription) : [];
  const survey = await withProgress(command, 'checking', (progress) => {
    const onRow = (count: number): void => {
      if (count % 1_000 === 0) progress(rowsText(count));
    };
    return surveyOf(source, { tableDescription, idempotencyKey, skipBy, onRow });
  });
  const { rowCount, doneCount } = survey;
  if (counts.rowCount === undefined) noteRemarks(command, source);
  if (counts.rowCount === undefined && doneCount > 0 && doneCount < rowCount)
    note(command, `going on after the ${rowsText(doneCount)} that an earlier run has imported`);
  Object.assign(counts, { rowCount, doneCount });
  if (doneCount === rowCount) return;
  await withProgress(command, 'importing', (progress) => {
    const onBatch = (count: number): void => {
      counts.doneCount += count;
      counts.writtenCount += count;
      progress(`${counts.doneCount.toLocaleString('en')} of ${rowsText(rowCount)}`);
    };
    return writeBatches(survey.source, {
      target,
      service,
      tableDescription,
      survey,
      skipBy,
      onBatch,
    });
  });
}

function noteRemarks(command: Command, { remarks }: RowSource): void {
  const { emptyCount, unguardedCount, joinedCount, skippedNames } = remarks;
  const names = skippedNames.map((name, at) => (at < skippedNamesMax ? shownJson(name, 64) : '…'));
  if (names.length > 0)
    note(command, `leaving out the columns that the table lacks: ${names.join(', ')}`);
  if (emptyCount > 0) note(command, `leaving out ${rowsText(emptyCount)} with only empty fields`);
  if (joinedCount > 0)
    note(command, `in ${rowsText(joinedCount)}, quotes join lines that could be rows themselves`);
  if (unguardedCount > 0)
    note(
      command,
      `the file is written like the CSV of a statement, so the apostrophes and escapes that this format adds are removed from ${unguardedCount.toLocaleString('en')} of its strings`,
    );
}

function primaryKeyOf({ table }: ImportsJson): string[] {
  const names = table.columns.filter(({ isPrimary }) => isPrimary).map(({ name }) => name);
  if (names.length > 0) return names;
  throw usageError(`--skip-existing needs a primary key, and the table ${table.name} has none`, {
    option: 'skip-existing',
  });
}

function outcomeText({ table, skipsExisting }: Import, counts: Counts): string {
  const { doneCount, writtenCount } = counts;
  if (doneCount === 0) return 'The file has no rows, so nothing was written.';
  if (writtenCount === 0)
    return `Nothing was written, because an earlier run has imported this file's ${rowsText(doneCount)}. To import them once more, add --idempotency-key with a new text.`;
  const exception = skipsExisting ? ', except those that it had already' : '';
  return `Imported ${rowsText(doneCount)} into ${table}${exception}.`;
}

/** Adds to an error how much of the file is imported, and how to resume. */
function withImportState(error: KommanderError, { rowCount, doneCount }: Counts): KommanderError {
  const { code, details, mayHaveCommitted } = error;
  const first = code === 'INVALID_LINE' ? 'Correct or remove that line, and run' : 'Run';
  const state =
    rowCount === undefined
      ? 'Nothing was written'
      : `${doneCount.toLocaleString('en')} of ${rowsText(rowCount)} are imported. ${first} the same command again: it goes on, and doubles no row`;
  return new UntypedKommanderError(`${error.message}. ${state}`, {
    code,
    details,
    mayHaveCommitted,
  });
}

function rowsText(count: number): string {
  return `${count.toLocaleString('en')} ${count === 1 ? 'row' : 'rows'}`;
}
