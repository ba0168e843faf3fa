// `kommander sql --write`: asks a node for a plan, which lists for each partition the rows that the
// statement would change. It has the plan confirmed, and then writes one partition after the other.

import type { Command } from 'commander';
import { isKommanderError, type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import type { PlanJson, PlanPart } from '../../http/operators/services/sql.ts';
import { postOnce } from '../remote/once.ts';
import { callRoute, graceMs, requestMsMax } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import type { Wire } from '../remote/wire.ts';
import { answerTo, canAsk } from '../terminal/confirmation.ts';
import { ErrorOfLines } from '../terminal/failure.ts';
import { note, show } from '../terminal/output.ts';
import { linesText, oneLine } from '../terminal/table.ts';

export interface Statement {
  readonly service: string;
  readonly sql: string | undefined;
  readonly partition: number | undefined;
  readonly timeoutMs: number;
}

/** How often a statement is planned if its rows or ranges change before they are written. */
const plansMax = 5;

/** @param confirmed the number of rows that the operator expects */
export async function writeRows(
  command: Command,
  statement: Statement,
  confirmed: number | undefined,
): Promise<void> {
  const target = targetOf(command);
  const plan = (): Promise<Wire<PlanJson>> =>
    callRoute<PlanJson>(target, '/v1/sql/plan', {
      body: statement,
      signal: AbortSignal.timeout(statement.timeoutMs + graceMs),
    });
  const expected = confirmed ?? (await confirmedCount(command, await plan()));
  // The operator may have taken minutes to confirm, so the rows are read again.
  const { verb, table, isByRow, parts } = await plan();
  if (rowCountOf(parts) !== expected)
    throw notConfirmed(`the statement would now ${verb} ${rowsIn(parts)}, not ${expected}`);
  const changed: Wire<PlanPart>[] = [];
  let remainingParts = parts;
  for (let planCount = 1; remainingParts.length > 0;) {
    const [part, ...later] = remainingParts as [Wire<PlanPart>, ...Wire<PlanPart>[]];
    try {
      const body = { service: statement.service, ...part };
      await postOnce(target, '/v1/sql/apply', { body, timeoutMs: requestMsMax });
      changed.push(part);
      remainingParts = later;
      // Somebody who interrupts the command must know how far it has come.
      if (parts.length > 1) note(command, `so far ${rowsIn(changed)}`);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      // The rows or the partition's range have changed since the plan. Plan again, and continue if
      // the partitions that are not written yet still have the same number of rows to change.
      const isOutdated = error.code === 'COMMAND_REFUSED' || error.code === 'PARTITION_MOVED';
      const mayPlan = isOutdated && (isByRow || changed.length === 0) && planCount++ < plansMax;
      const next = mayPlan ? await plan().catch(() => undefined) : undefined;
      const replannedParts = next?.parts.filter(
        (each) => !changed.some((done) => overlap(each, done)),
      );
      if (replannedParts === undefined || rowCountOf(replannedParts) !== rowCountOf(remainingParts))
        throw partialWriteError(error, changed, remainingParts);
      remainingParts = replannedParts;
    }
  }
  const json = { verb, table, rows: expected, partitions: changed.map((it) => it.partition) };
  show(command, json, () => linesText([`Changed ${rowsIn(changed)}.`]));
}

function overlap(one: Wire<PlanPart>, other: Wire<PlanPart>): boolean {
  return one.fromHash < other.endHash && other.fromHash < one.endHash;
}

async function confirmedCount(
  command: Command,
  { verb, table, parts }: Wire<PlanJson>,
): Promise<number> {
  const count = rowCountOf(parts);
  if (count === 0) return 0;
  const effect = `would ${verb} ${rowsIn(parts)} of the table ${table}; its triggers and foreign keys may change more`;
  if (!canAsk(command))
    throw notConfirmed(`the statement ${effect}. To do that, add --confirm ${count}`);
  const answer = await answerTo(
    `${linesText([`This ${effect}.`])}Type the number of rows to go on: `,
  );
  if (answer === String(count)) return count;
  throw notConfirmed(`${JSON.stringify(answer)} is not the number of rows`);
}

/** @param remainingParts begins with the part that has failed */
function partialWriteError(
  error: KommanderError,
  changed: readonly Wire<PlanPart>[],
  remainingParts: readonly Wire<PlanPart>[],
): KommanderError {
  const { code, details, mayHaveCommitted } = error;
  const perhapsChanged = mayHaveCommitted ? remainingParts.slice(0, 1) : [];
  const unchanged = remainingParts.slice(perhapsChanged.length);
  const cause = `partition ${remainingParts[0]?.partition}: ${error.message}`;
  if (changed.length + perhapsChanged.length === 0)
    return new UntypedKommanderError(`nothing was changed; ${cause}`, {
      code,
      details,
      mayHaveCommitted,
    });
  const lines = [
    `the statement has not finished; ${cause}`,
    ...Object.entries({ changed, 'perhaps changed': perhapsChanged, 'not changed': unchanged })
      .filter(([, titledParts]) => titledParts.length > 0)
      .map(([title, titledParts]) => `  ${title}: ${rowsIn(titledParts)}`),
    'A retry may change rows twice. Look at them, and use --partition for the rest',
  ];
  const options = { code, details, mayHaveCommitted: true } as ConstructorParameters<
    typeof ErrorOfLines
  >[1];
  return new ErrorOfLines(lines.map(oneLine).join('\n'), options);
}

function notConfirmed(problem: string): KommanderError {
  return usageError(`${oneLine(problem)}. Nothing was changed`, { option: 'confirm' });
}

function rowCountOf(parts: readonly Wire<PlanPart>[]): number {
  return parts.reduce((sum, { changes }) => sum + changes.rows.length, 0);
}

function rowsIn(parts: readonly Wire<PlanPart>[]): string {
  const count = rowCountOf(parts);
  const ids = parts.map(({ partition }) => partition).join(', ');
  const where =
    parts.length === 0 ? '' : ` in ${parts.length === 1 ? 'partition' : 'partitions'} ${ids}`;
  return `${count} ${count === 1 ? 'row' : 'rows'}${where}`;
}
