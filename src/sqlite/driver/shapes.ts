// What the SQL driver remembers of a statement: whether it writes, how many values it needs, and
// its columns. Libraries send the same few texts again and again, so a driver reads each only once.

import { must } from '../../base/assert.ts';
import { invalidArgument } from '../../base/errors.ts';
import { hasSameItems } from '../../base/same-items.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import type { SqlRow } from '../api.ts';
import { parameterNames } from '../numbered-parameters.ts';
import { rowMaker } from '../rows.ts';
import { checkAllowed, shownSql, statementsOf, transactionVerbs, wordOf } from '../sql.ts';
import type { Step, StepResult } from './calls.ts';
import { noTransactions } from './kysely.ts';

export interface Shape {
  readonly isWrite: boolean;
  readonly parameterCount: number;
  /** For the columns of its last result, which a migration may change. */
  rows?: { readonly columns: readonly string[]; readonly rowOf: ReturnType<typeof rowMaker> };
}

/** By text, from the oldest to the newest. Refused texts are not kept. */
export type Shapes = Map<string, Shape>;

/** How many texts a driver keeps, and the characters of the longest. */
export const shapeLimits = { countMax: 512, lengthMax: 16_384 } as const;

/**
 * Also refuses what no replica would run, so that it costs no log entry. @throws INVALID_ARGUMENT
 */
export function shapeFor({ sql, parameters }: Step, shapes: Shapes): Shape {
  const shape = shapes.get(sql) ?? keep(shapes, sql, shapeOf(sql));
  // SQLite would bind NULL to the others.
  if (parameters.length >= shape.parameterCount) return shape;
  throw invalidArgument(
    'sql',
    `give a value for each ?, or null; this statement needs ${shape.parameterCount}, but has ${parameters.length}, and nothing was run: ${shownSql(sql)}`,
  );
}

/** The rows of a statement as objects. */
export function objectsOf({ columns, rows }: StepResult, shape: Shape): SqlRow[] {
  if (rows.length === 0) return [];
  if (!hasSameItems(columns, shape.rows?.columns))
    shape.rows = { columns, rowOf: rowMaker(columns) };
  return rows.map(must(shape.rows, 'it was just made').rowOf) as SqlRow[];
}

function keep(shapes: Shapes, sql: string, shape: Shape): Shape {
  if (sql.length > shapeLimits.lengthMax) return shape;
  if (shapes.size === shapeLimits.countMax) shapes.delete(shapes.keys().next().value as string);
  shapes.set(sql, shape);
  return shape;
}

/** @throws INVALID_ARGUMENT */
function shapeOf(sql: string): Shape {
  try {
    const [first, second] = statementsOf(sql);
    if (first === undefined || second !== undefined)
      throw new TypeError(`give exactly one statement, or use a batch: ${shownSql(sql)}`);
    if (transactionVerbs.includes(wordOf(first.tokens[0]))) throw new TypeError(noTransactions);
    if (first.effect === 'define')
      throw new TypeError(
        `the tables of a service come from its schema and its migrations. Put a statement of your own there. Run no library's migrator: give its folder of SQL files to kommander freeze FILE --migrations FOLDER. Refused: ${shownSql(sql)}`,
      );
    checkAllowed(first, first.effect === 'write' ? 'command' : 'query');
    return { isWrite: first.effect === 'write', parameterCount: parameterNames(sql).length };
  } catch (error) {
    throw invalidArgument('sql', reasonOf(error));
  }
}
