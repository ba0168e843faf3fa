// `POST /v1/sql/imports` tells `kommander sql --import` all that it needs before it writes: the
// columns of a table, the ranges of its service, and the marks (progress watermarks) that say how
// far earlier imports have come in each range. The batches are written by `changes.ts`.

import { KommanderError } from '../../../base/errors.ts';
import type { KeyRouting } from '../../../cluster/hash-ranges.ts';
import { type HttpAnswer, jsonAnswer } from '../../../net/index.ts';
import { type ImportMark, importCall } from '../../../services/service/imports.ts';
import type { TableShape } from '../../../services/service/tables.ts';
import type { HttpContext, Served } from '../../group.ts';
import { optionsOf, someText } from '../options.ts';
import { runOperatorQuery } from './lookup.ts';
import { type PlanPart, withStatement } from './sql.ts';

export type { ImportMark } from '../../../services/service/imports.ts';
export type { ColumnShape, TableShape } from '../../../services/service/tables.ts';
export { sqlLimits } from '../../../services/service/tables.ts';

/** A range of the service, in the form in which a batch names it. */
export interface ImportRange extends Omit<PlanPart, 'changes'> {
  readonly marks: readonly ImportMark[];
}

/** The answer of the route. */
export interface ImportsJson {
  readonly table: TableShape;
  readonly keyRouting: KeyRouting;
  readonly ranges: readonly ImportRange[];
}

/** @throws REQUEST_REFUSED there is no such table; and as a read */
export async function describeImports(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const asked = await optionsOf(context, { service: someText, table: someText });
  const { signal } = asked;
  return await withStatement(served, asked, async ({ access, tools, version, ...statement }) => {
    const table = tools.shapeOf(version, asked.table ?? '');
    if (table.key === null && statement.ranges.length > 1)
      throw new KommanderError('the service has several partitions, and its rows have no keys', {
        code: 'REQUEST_REFUSED',
        details: { reason: 'its rows have no keys' },
      });
    const ranges: ImportRange[] = [];
    for (const { partitionId: partition, ...range } of statement.ranges) {
      const query = { route: access.keys.routeAt(range.fromHash), name: importCall, input: null };
      const { value: marks } = await runOperatorQuery<ImportMark[]>(access, query, { signal });
      ranges.push({ partition, ...range, version: version.number, marks });
    }
    const { keyRouting } = served.node.partitionMap();
    return jsonAnswer(200, { table, keyRouting, ranges } satisfies ImportsJson);
  });
}
