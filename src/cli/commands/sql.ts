// `kommander sql`: reads the tables of a service. `sql-write.ts` changes their rows, and
// `sql-import.ts` inserts those of a file.

import { type Command, Option } from 'commander';
import { usageError } from '../../base/usage-error.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { countIn, partitionIn, timeoutMsIn } from '../arguments.ts';
import { addClusterCommand, choosing } from '../command.ts';
import { bodyOf, callRoute, graceMs, request } from '../remote/requests.ts';
import { type Target, targetOf } from '../remote/target.ts';
import { endWithReader, isJson, print, show } from '../terminal/output.ts';
import { linesText } from '../terminal/table.ts';
import { type RowFormat, rowFormats, rowsText } from '../text/rows.ts';
import type { Import } from './sql-import.ts';
import { type Statement, writeRows } from './sql-write.ts';

interface SqlFlags {
  readonly format?: RowFormat;
  readonly partition?: string;
  readonly eachPartition?: boolean;
  readonly write?: boolean;
  readonly confirm?: string;
  readonly import?: string;
  readonly table?: string;
  readonly skipExisting?: boolean;
  readonly idempotencyKey?: string;
  readonly timeout: string;
}

/** The rows that are parsed and aligned together. */
const blockRows = 10_000;

export function addSqlCommand(program: Command): void {
  addClusterCommand(program, {
    name: 'sql',
    summary: 'read, correct or fill the tables of a service',
    description:
      'Runs one statement on the tables of a service, as if its partitions were one database. Without a statement, prints the schema.\n\n' +
      'With --write, it shows how many rows an INSERT, UPDATE or DELETE would change, asks, and changes them through the log, one partition after the other.\n\n' +
      'With --import, it checks a file of CSV or JSON lines, and inserts its rows through the log. After an interruption, the same command goes on, and doubles no row.',
    examples: {
      'Sum over all partitions': 'kommander sql shop "select count(*), sum(seats) from bookings"',
      'Export a table': 'kommander sql shop "select * from bookings" --format csv > bookings.csv',
      'Import a table': 'kommander sql shop --import bookings.csv --table bookings',
      'Correct rows':
        'kommander sql shop "update shows set free = 0 where id = \'hamlet\'" --write',
    },
  })
    .argument('<SERVICE>', 'its name in the option machines')
    .argument('[STATEMENT]')
    .addOption(
      choosing(
        new Option(
          '--format <FORMAT>',
          'of the rows (default: table, or what the file to import has)',
        ).conflicts('write'),
        rowFormats,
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
    .option('--table <NAME>', 'the table that --import fills')
    .option('--skip-existing', 'import only the rows whose primary key the table lacks')
    .option('--idempotency-key <TEXT>', 'a new text imports a file that was imported before')
    .option('--timeout <SECONDS>', 'stop the statement after this time, at most 600', '30')
    .action(async (service: string, sql: string | undefined, flags: SqlFlags, command: Command) => {
      const asked = importIn(service, sql, flags);
      if (asked !== undefined)
        return await (await import('./sql-import.ts')).importRows(command, asked);
      const partition =
        flags.partition === undefined ? undefined : partitionIn(flags.partition, '--partition');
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
      printRows(format, await fetchRows(target, { ...statement, eachPartition }));
    });
}

/** Undefined without `--import`. @throws INVALID_OPTION */
function importIn(service: string, sql: string | undefined, flags: SqlFlags): Import | undefined {
  const { import: path, table, format, skipExisting, idempotencyKey } = flags;
  if (path === undefined) {
    if ((table ?? skipExisting ?? idempotencyKey) === undefined) return undefined;
    const message = '--table, --skip-existing and --idempotency-key need --import FILE';
    throw usageError(message, { option: 'import' });
  }
  if (sql !== undefined) throw usageError('--import takes no statement', { option: 'import' });
  if (table === undefined) throw usageError('--import needs --table NAME', { option: 'table' });
  if (format === 'table')
    throw usageError('--import reads the formats csv and jsonl', { option: 'format' });
  return { service, table, path, format, idempotencyKey, skipsExisting: skipExisting === true };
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
  endWithReader();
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
