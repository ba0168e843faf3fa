// `POST /v1/sql/export` streams the rows of one table of a service, or of all, as JSON lines. Each
// partition is read from one consistent snapshot. The last line says that the export is complete,
// or why it is not.

import { KommanderError } from '../../../base/errors.ts';
import { clientError, errorBody } from '../../../base/http-errors.ts';
import type { HttpAnswer } from '../../../net/index.ts';
import type { SqlCell, TableShape } from '../../../services/service/tables.ts';
import type { HttpContext, Served } from '../../group.ts';
import { optionsOf, someNumber, someText } from '../options.ts';
import { type Statement, withStatement } from './sql.ts';

/** `text` has, in base64, the bytes of a string that is not UTF-8. */
export type ExportCell = SqlCell | { readonly text: string };

/** The first line. */
export interface ExportHead {
  readonly definitions: readonly string[];
  readonly partitions: readonly number[];
  /** Null in an export of all tables. */
  readonly shape: TableShape | null;
}

/** Precedes the rows that one partition has in a table. */
export interface ExportSection {
  readonly table: string;
  readonly columns: readonly string[];
  /** Whether SQLite itself maintains the table, for a virtual table or for sequences. */
  readonly isInternal: boolean;
}

/** @throws REQUEST_REFUSED there is no such table; and as a read */
export async function exportRows(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const fields = { service: someText, table: someText, partition: someNumber };
  const request = await optionsOf(context, fields);
  // Not the request's signal: after the caller disconnects, the stream must still be able to close
  // its database cursor.
  const scopeUntilClose = { ...request, signal: served.closing };
  return await withStatement(served, scopeUntilClose, async (statement) => {
    const { tools, version, partitions } = statement;
    const shape = request.table === undefined ? null : tools.shapeOf(version, request.table);
    const head: ExportHead = {
      definitions: tools.definitionsOf(version),
      partitions: partitions.map(({ partitionId }) => partitionId),
      shape,
    };
    const headers = { 'content-type': 'application/jsonl' };
    return { status: 200, headers, stream: linesOf(statement, head) };
  });
}

async function* linesOf(statement: Statement, head: ExportHead): AsyncGenerator<Uint8Array> {
  const { tools, version, partitions } = statement;
  // The rowids of different partitions would collide.
  const scope = {
    table: head.shape?.name,
    hasRowids: head.shape === null && partitions.length === 1,
  };
  yield Buffer.from(`${JSON.stringify(head)}\n`);
  try {
    for (const [at, partition] of partitions.entries()) {
      let count = 0;
      for await (const piece of tools.exportPartition(version, partition, scope)) {
        // Check for a split or merge once, at the second chunk. The first chunk has pinned the
        // state that is exported, and reading the second has made this node's map at least as new
        // as that state.
        if (++count === 2) checkRange(statement, at);
        if (piece.byteLength > 0) yield piece;
      }
    }
    yield Buffer.from('{"isComplete":true}\n');
  } catch (error) {
    // The last page may have ended within a line. A NUL occurs in no line, so it marks where the
    // error begins.
    yield Buffer.from(`\0${errorBody(clientError(error))}`);
  }
}

/** After a split or a merge, rows might be missing or be there twice. */
function checkRange({ access, ranges }: Statement, at: number): void {
  const exportedRange = JSON.stringify(ranges[at]);
  if (access.keys.ranges().some((range) => JSON.stringify(range) === exportedRange)) return;
  const [partitionId, reason] = [ranges[at]?.partitionId ?? 0, 'it was split or merged meanwhile'];
  throw new KommanderError(`partition ${partitionId} was not exported, because ${reason}`, {
    code: 'PARTITION_BUSY',
    details: { partitionId, reason },
  });
}
