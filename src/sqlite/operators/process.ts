// Runs the statements of administrators in the readers: shared child processes that can be killed
// within a statement.

import { isKommanderError } from '../../base/errors.ts';
import type { Selection, SqlRows } from '../../services/service/tables.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Thrown } from '../processes/protocol.ts';
import { readers, withPeriodicCheck } from '../processes/readers.ts';
import { ProcessFailure } from '../processes/sql-process.ts';
import { refusal, statementTimedOut } from './statements.ts';

export interface Job extends Selection {
  /** A database, which is only read. Without it, the job has an empty one in memory. */
  readonly path?: string;
  readonly definitions?: readonly string[];
  /** Each statement is run for each row of its `lines`. */
  readonly inserts?: readonly { readonly sql: string; readonly lines: Uint8Array }[];
  readonly isOnlyPrepared?: boolean;
}

type SelectResponse = SqlRows | { readonly thrown: Thrown } | { readonly isTooLong: true };

/**
 * Administrators take turns with the queries for a reader, under this name. No query's name can
 * begin with `_`.
 */
const partyName = '_operators';

/**
 * @param check is called now and then, and ends the job by throwing
 * @throws REQUEST_REFUSED
 */
export async function runJob(job: Job, check: () => void): Promise<SqlRows> {
  const deadlineMs = systemClock.monotonicMs() + job.timeoutMs;
  const checkedRestMs = (): number => {
    check();
    const restMs = deadlineMs - systemClock.monotonicMs();
    if (restMs <= 0) throw statementTimedOut();
    return restMs;
  };
  const answer = await withPeriodicCheck(checkedRestMs, (signal) =>
    readers.withReader(partyName, signal, (reader) =>
      reader.ask<SelectResponse>({ ...job, step: 'job' }, signal),
    ),
  ).catch((error: unknown) => {
    const isOfReaders = error instanceof ProcessFailure || isKommanderError(error, 'QUEUE_FULL');
    throw isOfReaders ? refusal(`the statement has no answer: ${error.message}`) : error;
  });
  if ('lines' in answer) return { columns: answer.columns, lines: answer.lines };
  throw refusal(
    'thrown' in answer
      ? answer.thrown.message
      : 'the answer, or the rows that it needs from all partitions, have too many bytes. Narrow the statement with WHERE or LIMIT, or ask each partition; --export writes a table of any size',
  );
}
