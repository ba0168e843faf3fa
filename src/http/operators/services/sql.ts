// Runs an administrator's SQL on a service whose state is in SQLite. Each partition of the service
// has a database of its own, with the rows for its range of key hashes. The node that gets the
// request queries the partitions and combines their answers; `TableTools` does the SQL work.
//
// `POST /v1/sql` reads. A change takes two requests: `POST /v1/sql/plan` finds the rows that a
// statement would change and groups them by partition, and `changes.ts` then writes each group.

import * as v from 'valibot';
import { invalidArgument, isKommanderError, KommanderError } from '../../../base/errors.ts';
import { onAbort } from '../../../base/on-abort.ts';
import { listed, sizeText } from '../../../base/wording.ts';
import { type HttpAnswer, jsonAnswer } from '../../../net/index.ts';
import { aborted } from '../../../node/shared/wait.ts';
import { versionAt } from '../../../node-services/calls/encoded-queries.ts';
import type { MachineRange } from '../../../node-services/calls/machine-keys.ts';
import type { ServiceAccess } from '../../../node-services/calls/service-access.ts';
import { storageOf } from '../../../services/service/store.ts';
import {
  type ChangePlan,
  type RowChanges,
  type SqlPage,
  type SqlPartition,
  type SqlReading,
  type SqlRequest,
  sqlCall,
  sqlLimits,
  type TableTools,
} from '../../../services/service/tables.ts';
import { findVersion } from '../../../services/service/versions.ts';
import type { HttpContext, Served } from '../../group.ts';
import { optionsOf, someFlag, someNumber, someText } from '../options.ts';
import { runOperatorQuery, serviceFor } from './lookup.ts';

export type { SqlCell, TableDescription } from '../../../services/service/tables.ts';

/**
 * The most statements that run through one node at a time. Each may take several times
 * `sqlLimits.bytesMax` of memory.
 */
export const statementsMax = 2;
/** How often a read begins again because ranges or versions have changed. */
const attemptsMax = 3;
/**
 * The extra time in which a partition can report its own timeout, whose message is clearer than the
 * caller's.
 */
const graceMs = 2_000;

/**
 * What one partition is to change. The part is valid only in these versions of its range and
 * service.
 */
export interface PlanPart {
  readonly partition: number;
  readonly fromHash: number;
  readonly endHash: number;
  readonly rangeVersion: number;
  readonly version: number;
  readonly changes: RowChanges;
}

export interface PlanJson extends Pick<ChangePlan, 'verb' | 'table' | 'isByRow'> {
  readonly parts: readonly PlanPart[];
}

const { statementLengthMax, timeoutMsMax, changeBytesMax } = sqlLimits;
const fields = {
  service: someText,
  sql: v.exactOptional(
    v.pipe(
      v.string('a string'),
      v.maxLength(statementLengthMax, `at most ${statementLengthMax} characters long`),
    ),
  ),
  partition: someNumber,
  timeoutMs: v.exactOptional(
    v.pipe(
      v.number('a number'),
      v.check((ms) => ms >= 1 && ms <= timeoutMsMax, `from 1 to ${timeoutMsMax}`),
    ),
  ),
};
/** JSON may need six bytes for a character. */
const bodyBytesMax = 8 * statementLengthMax;

/** What a request says of the partitions and the time for its statement. */
export interface StatementScope {
  readonly service?: string;
  readonly partition?: number;
  readonly timeoutMs?: number;
  readonly signal: AbortSignal;
}

/** The partitions of a service, and the tools for their tables. */
export interface Statement extends SqlReading {
  readonly access: ServiceAccess;
  readonly tools: TableTools;
  readonly ranges: readonly MachineRange[];
}

/**
 * Answers `POST /v1/sql`, with a line that has the names of the columns, and then one for each row.
 * A request without `sql` gets the definitions of the tables, or with `describe` their
 * descriptions.
 */
export async function selectRows(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const flags = { eachPartition: someFlag, describe: someFlag };
  const request = await optionsOf(context, { ...fields, ...flags }, bodyBytesMax);
  const { sql, describe, eachPartition = request.partition !== undefined } = request;
  if (describe && sql !== undefined) throw invalidArgument('body', 'give either sql or describe');
  return await withStatement(served, request, async (statement) => {
    const { tools, version } = statement;
    if (describe) return jsonAnswer(200, { tables: tools.describeTables(version) });
    if (sql === undefined) return jsonAnswer(200, { definitions: tools.definitionsOf(version) });
    const { columns, lines } = await (eachPartition ? tools.selectEach : tools.selectWhole)(
      statement,
      sql,
    );
    const body = Buffer.concat([Buffer.from(`${JSON.stringify(columns)}\n`), lines]);
    return { status: 200, headers: { 'content-type': 'application/jsonl' }, body };
  });
}

export async function planRows(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const request = await optionsOf(context, fields, bodyBytesMax);
  return await withStatement(served, request, async (statement) => {
    const { access, tools, ranges, version } = statement;
    const { rows, isByRow, ...kind } = await tools.planChanges(statement, request.sql ?? '');
    // A row that exists is changed where it is, even if its key belongs elsewhere.
    const isInPlace = ranges.length === 1 && kind.verb !== 'insert';
    const byOwner = Map.groupBy(rows, ({ key }) =>
      key === null || isInPlace ? ranges[0]?.partitionId : access.keys.route(key).partitionId,
    );
    const parts = ranges.flatMap(({ partitionId: partition, ...range }) => {
      const changes = { ...kind, rows: byOwner.get(partition) ?? [] };
      byOwner.delete(partition);
      if (Buffer.byteLength(JSON.stringify(changes)) > changeBytesMax)
        throw invalidArgument(
          'sql',
          `the changes of partition ${partition} have more than ${sizeText(changeBytesMax)}; divide the statement with WHERE`,
        );
      const part = { partition, ...range, version: version.number, changes };
      return changes.rows.length > 0 ? [part] : [];
    });
    if (byOwner.size > 0 && request.partition !== undefined)
      throw invalidArgument(
        'sql',
        `a new row has a key that is not in partition ${request.partition}`,
      );
    return jsonAnswer(200, {
      verb: kind.verb,
      table: kind.table,
      isByRow,
      parts,
    } satisfies PlanJson);
  });
}

/**
 * Finds the service's partitions and calls `run` with them, within the limits on time and on
 * concurrent statements. A split or merge in the meantime could make `run` miss rows or see them
 * twice. So it is called again if the ranges in this node's map have changed while it ran.
 */
export async function withStatement(
  served: Served,
  request: StatementScope,
  run: (statement: Statement) => Promise<HttpAnswer>,
): Promise<HttpAnswer> {
  const { clock, closing } = served;
  const access = serviceFor(served, request.service);
  const loadTools = storageOf(access.versions.newest.definition)?.tools;
  if (loadTools === undefined)
    throw invalidArgument(
      'service',
      `"${request.service}" keeps its state in memory, and has no tables; use kommander inspect`,
    );
  const runningCount = served.statementCount ?? 0;
  if (runningCount >= statementsMax)
    throw new KommanderError(
      `${statementsMax} statements run through this node, the maximum; try again when one has ended`,
      { code: 'QUEUE_FULL' },
    );
  served.statementCount = runningCount + 1;
  const ending = new AbortController();
  const releases = [request.signal, closing].map((each) =>
    onAbort(each, () => ending.abort(each.reason)),
  );
  // An export has no signal of its own, and goes on after this function has returned.
  const signal = request.signal === closing ? closing : ending.signal;
  const deadlineMs = clock.monotonicMs() + (request.timeoutMs ?? 30_000);
  const time = {
    restMs: () => deadlineMs - clock.monotonicMs(),
    check() {
      if (signal.aborted) throw aborted(signal, false);
    },
  };
  try {
    await access.keys.whenPartitionsExist({ signal });
    for (let attempt = 1; ; attempt++) {
      const all = access.keys.ranges();
      const ranges = rangesAmong(all, request.partition);
      try {
        const found = await partitionsOf(access, { ranges, signal });
        const answer = await run({ ...found, ...time, access, ranges, tools: await loadTools() });
        if (JSON.stringify(access.keys.ranges()) === JSON.stringify(all)) return answer;
        throw partitionBusyError(ranges[0]?.partitionId ?? 0, 'it is being split or merged');
      } catch (error) {
        if (!isKommanderError(error, 'PARTITION_BUSY') || attempt === attemptsMax) throw error;
      }
    }
  } finally {
    for (const release of releases) release();
    served.statementCount = (served.statementCount ?? 1) - 1;
  }
}

function rangesAmong(
  all: readonly MachineRange[],
  requestedId: number | undefined,
): MachineRange[] {
  const ranges = all.filter(({ partitionId }) => partitionId === (requestedId ?? partitionId));
  if (ranges.length > 0) return ranges.sort((a, b) => a.partitionId - b.partitionId);
  const ids = listed(all.map(({ partitionId }) => partitionId));
  throw invalidArgument('partition', `the service has no partition ${requestedId}, but ${ids}`);
}

/** The version of the service that the partitions are in, and a function to query each of them. */
async function partitionsOf(
  access: ServiceAccess,
  { ranges, signal }: { readonly ranges: readonly MachineRange[]; readonly signal: AbortSignal },
): Promise<Pick<SqlReading, 'version' | 'partitions'>> {
  const { versions } = access;
  const partitions: SqlPartition[] = [];
  let commonVersion = 0;
  for (const { partitionId, fromHash } of ranges) {
    // All partitions must be in one version of the service. Version 0 means that a partition has
    // had no command, and so has no database to query.
    const route = access.keys.routeAt(fromHash);
    const { version } = await versionAt(access, route, { signal });
    commonVersion ||= version;
    const ask = async (input: SqlRequest): Promise<SqlPage> => {
      const limit = 'timeoutMs' in input && { timeoutMs: Math.max(0, input.timeoutMs) + graceMs };
      const page = await runOperatorQuery<SqlPage>(
        access,
        { route, name: sqlCall, input },
        { signal, ...limit },
      );
      if (page.version === commonVersion) return page.value;
      throw partitionBusyError(partitionId, 'it is switching to another version');
    };
    if (version !== 0 && version !== commonVersion)
      throw partitionBusyError(partitionId, 'its partitions are in different versions');
    partitions.push({ partitionId, runSql: version === 0 ? undefined : ask });
  }
  const version = commonVersion === 0 ? versions.newest : findVersion(versions, commonVersion);
  if (version !== undefined) return { version, partitions };
  throw invalidArgument(
    'service',
    `this node lacks version ${commonVersion} of the service; ask another`,
  );
}

function partitionBusyError(partitionId: number, reason: string): KommanderError {
  return new KommanderError(`the service was not read, because ${reason}; try again`, {
    code: 'PARTITION_BUSY',
    details: { partitionId, reason },
  });
}
