// `kommander sql`: reads the tables of a service. `sql-write.ts` changes their rows,
// `sql-import.ts` inserts those of a file, and `sql-export.ts` writes them to one.

import { type Command, Option } from 'commander';
import { usageError } from '../../base/usage-error.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { countIn, partitionIn, timeoutMsIn } from '../arguments.ts';
import { addClusterCommand, withChoices } from '../command.ts';
import { bodyOf, callRoute, graceMs, request } from '../remote/requests.ts';
import { type Target, targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, isJson, print, show } from '../terminal/output.ts';
import { linesText } from '../terminal/table.ts';
import { type RowFormat, rowFormats, rowsText } from '../text/rows.ts';
import type { Export } from './sql-export.ts';
import type { Import } from './sql-import.ts';
import { type Statement, writeRows } from './sql-write.ts';

interface SqlFlags {
  readonly format?: RowFormat | 'text';
  readonly partition?: string;
  readonly eachPartition?: boolean;
  readonly write?: boolean;
  readonly confirm?: string;
  readonly import?: string;
  readonly export?: string;
  readonly null?: string;
  readonly table?: string;
  readonly skipExisting?: boolean;
  readonly skipUnknownColumns?: boolean;
  readonly numericDates?: boolean;
  readonly idempotencyKey?: string;
  readonly timeout: string;
}

/** The rows that are parsed and aligned together. */
const blockRows = 10_000;

export function addSqlCommand(program: Command): void {
  addClusterCommand(program, {
    name: 'sql',
    summary: 'read, correct, import or export the tables of a service',
    description:
      'Runs one statement on the tables of a service, as if its partitions were one database. Without a statement, prints the schema.\n\n' +
      'With --write, it shows how many rows an INSERT, UPDATE or DELETE would change, asks, and changes them through the log, one partition after the other.\n\n' +
      'With --import, it checks a file of CSV or JSON lines, and inserts its rows through the log. After an interruption, the same command goes on, and doubles no row.\n\n' +
      'With --export, it writes all tables as an SQLite file, or with --table the rows of one, whatever their size.',
    examples: {
      'Sum over all partitions': 'kommander sql shop "select count(*), sum(seats) from bookings"',
      'Export a table': 'kommander sql shop --export bookings.csv --table bookings',
      'Export all tables': 'kommander sql shop --export shop.sqlite',
      'Import a table': 'kommander sql shop --import bookings.csv --table bookings',
      'Correct rows':
        'kommander sql shop "update shows set free = 0 where id = \'hamlet\'" --write',
    },
  })
    .argument('<SERVICE>', 'its name in the option machines')
    .argument('[STATEMENT]')
    .addOption(
      withChoices(
        new Option(
          '--format <FORMAT>',
          'of the rows (default: table, or that of the file); text is for importing from COPY or MySQL',
        ).conflicts('write'),
        [...rowFormats, 'text'],
      ),
    )
    .option('--partition <ID>', 'only this partition')
    .addOption(
      new Option(
        '--each-partition',
        'answer for each partition, which copies no rows between nodes',
      ).conflicts('write'),
    )
    .option('--write', 'change rows')
    .option('--confirm <ROWS>', 'accept that exactly so many rows are changed, without a question')
    .addOption(
      new Option(
        '--import <FILE>',
        'insert the rows of this file; - is the standard input',
      ).conflicts(['write', 'confirm', 'partition', 'eachPartition']),
    )
    .addOption(
      new Option(
        '--export <FILE>',
        'write all rows to this new file; - is the standard output',
      ).conflicts(['write', 'confirm', 'import', 'eachPartition']),
    )
    .option('--table <NAME>', 'the table to import or export')
    .option('--null <TEXT>', 'what stands for NULL in the file to import')
    .option('--skip-existing', 'import only the rows whose primary key the table lacks')
    .option('--skip-unknown-columns', 'import only the columns that the table has')
    .option('--numeric-dates', 'import numbers below 100,000 into columns of dates')
    .option('--idempotency-key <TEXT>', 'a new key imports a file that was imported before')
    .option('--timeout <SECONDS>', 'stop the statement after this time, at most 600', '30')
    .action(async (service: string, sql: string | undefined, flags: SqlFlags, command: Command) => {
      const importOptions = importIn(service, sql, flags);
      if (importOptions !== undefined)
        return await (await import('./sql-import.ts')).importRows(command, importOptions);
      const partition =
        flags.partition === undefined ? undefined : partitionIn(flags.partition, '--partition');
      const exportOptions = exportIn({ service, sql, partition }, flags);
      if (exportOptions !== undefined)
        return await (await import('./sql-export.ts')).exportRows(command, exportOptions);
      const statement = { service, sql, partition, timeoutMs: timeoutMsIn(flags.timeout) };
      const confirmed =
        flags.confirm === undefined ? undefined : countIn('--confirm', flags.confirm, 0);
      if (confirmed !== undefined && !flags.write)
        throw usageError('--confirm needs --write', { option: 'confirm' });
      if (flags.write) return await writeRows(command, statement, confirmed);
      const target = targetOf(command);
      if (sql === undefined) {
        const json = await callRoute<{ definitions: string[] }>(target, '/v1/sql', {
          body: statement,
        });
        return show(command, json, ({ definitions }) =>
          linesText(definitions.flatMap((each) => `${each};`.split(/\r?\n/))),
        );
      }
      const { format = isJson(command) ? 'jsonl' : 'table', eachPartition } = flags;
      printRows(format as RowFormat, await fetchRows(target, { ...statement, eachPartition }));
    });
}

/** Undefined without `--import`. @throws INVALID_OPTION */
function importIn(service: string, sql: string | undefined, flags: SqlFlags): Import | undefined {
  const { import: path, table, format, skipExisting, idempotencyKey } = flags;
  if (path === undefined) {
    const [flag] =
      Object.entries({
        '--skip-existing': skipExisting,
        '--skip-unknown-columns': flags.skipUnknownColumns,
        '--numeric-dates': flags.numericDates,
        '--idempotency-key': idempotencyKey,
        '--null': flags.null,
        '--format text': format === 'text' ? format : undefined,
      }).find(([, value]) => value !== undefined) ?? [];
    if (flag !== undefined) throw usageError(`${flag} needs --import FILE`, { option: 'import' });
    if (table === undefined || flags.export !== undefined) return undefined;
    throw usageError('with --table, you need --import FILE or --export FILE', { option: 'import' });
  }
  if (sql !== undefined) throw usageError('--import takes no statement', { option: 'import' });
  if (table === undefined) throw usageError('--import needs --table NAME', { option: 'table' });
  if (format === 'table')
    throw usageError('--import reads the formats csv, jsonl and text', { option: 'format' });
  return {
    service,
    table,
    path,
    format: format ?? (/\.(?:jsonl|ndjson)$/i.test(path) ? 'jsonl' : undefined),
    nullText: flags.null,
    idempotencyKey,
    skipsExisting: skipExisting === true,
    skipsUnknownColumns: flags.skipUnknownColumns,
    hasNumericDates: flags.numericDates,
  };
}

/** Undefined without `--export`. @throws INVALID_OPTION */
function exportIn(
  { service, sql, partition }: Omit<Statement, 'timeoutMs'>,
  { export: path, table, format: given }: SqlFlags,
): Export | undefined {
  if (path === undefined) return undefined;
  const refused = (problem: string): Error =>
    usageError(`--export ${problem}`, { option: 'export' });
  if (sql !== undefined) throw refused('takes no statement; give --table NAME for one table');
  if (path === '') throw refused('needs the name of a file');
  const format = given ?? /\.(csv|jsonl)$/i.exec(path)?.[1]?.toLowerCase();
  if (table === undefined) {
    if (format === undefined && path !== '-') return { service, partition, path, table, format };
    throw refused('needs --table NAME, unless it writes an SQLite file');
  }
  if (format !== 'csv' && format !== 'jsonl')
    throw refused('of a table needs --format csv or jsonl, or a file whose name ends so');
  if (path === '-' && process.stdout.isTTY)
    throw refused(
      'writes strings unchanged, which could control a terminal; give a file or a pipe',
    );
  return { service, partition, path, table, format };
}

/** Fetches the whole answer first, so a lost connection leaves no export that looks complete. */
async function fetchRows(
  target: Target,
  statement: Statement & { readonly eachPartition: boolean | undefined },
): Promise<Buffer> {
  const signal = AbortSignal.timeout(statement.timeoutMs + graceMs);
  const init = { method: 'POST', body: JSON.stringify(statement), signal };
  return await bodyOf(target, await request(target, '/v1/sql', init), init);
}

function printRows(format: RowFormat, lines: Buffer): void {
  exitOnClosedPipe();
  let at = 0;
  const next = (): unknown => {
    const start = at;
    const end = lines.indexOf('\n', at);
    at = end + 1;
    return JSON.parse(lines.toString('utf8', start, end));
  };
  const columns = next() as string[];
  for (let isFirst = true; isFirst || at < lines.length; isFirst = false) {
    const rows: SqlCell[][] = [];
    while (at < lines.length && rows.length < blockRows) rows.push(next() as SqlCell[]);
    print(rowsText(format, { columns, rows, isFirst }));
  }
}
