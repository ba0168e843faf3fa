// The half of the SQL driver that runs in the replicas: one command and one query.
//
// A frozen version (the bundled code of a service) imports this file instead of bundling it, and
// logs are replayed with it. So the input of `sqlWrite`, its effects, its results and whether it
// fails must never change. Whatever can be decided by the caller belongs into `driver.ts`.

import { invalidOption, UntypedKommanderError } from '../../base/errors.ts';
import type { Schema } from '../../base/operation-types.ts';
import { aFlag, settingsOf } from '../../base/option-table.ts';
import { ownOptions } from '../../base/own-options.ts';
import { isObject } from '../../base/plain-object.ts';
import { type Command, command, type Query, query } from '../../services/commands/operations.ts';
import { isExhaustion, reasonOf } from '../../services/commands/thrown.ts';
import type { Version } from '../../services/service/versions.ts';
import type { Database, SqlInput, SqlValue } from '../api.ts';
import { parametersMax } from '../numbered-parameters.ts';

/** One statement, with a value for each `?`. */
export interface Step {
  readonly sql: string;
  readonly parameters: readonly SqlInput[];
}

/** A statement without columns has the counts instead of rows. */
export interface StepResult {
  readonly columns: readonly string[];
  readonly rows: SqlValue[][];
  readonly changes?: number;
  readonly lastInsertRowid?: number | bigint;
}

/** Why a statement has failed. These are the details of COMMAND_FAILED or of a refusal. */
export interface SqlFailure {
  readonly reason: string;
  readonly sqliteCode: string;
  readonly errcode?: number | undefined;
}

type Steps = readonly Step[];

interface SqlCalls<IsPublic> {
  readonly commands: {
    readonly sqlWrite: Command<Database, unknown, Steps, Steps, StepResult[], IsPublic>;
  };
  readonly queries: {
    readonly sqlRead: Query<Database, Steps, Steps, StepResult[], StepResult[], IsPublic>;
  };
}

/** All copies of the package share these keys. The HTTP port checks the first. */
const fullAccessKey = Symbol.for('kommander.fullAccess');
const sqlCallKey = Symbol.for('kommander.sqlCall');

/**
 * The command `sqlWrite` and the query `sqlRead`, which `sqlDriver` calls. Add them to a service on
 * SQLite without `keys`. With `public: true`, the HTTP port offers them to tokens with full
 * access.
 *
 * @example
 * const sql = sqlCalls();
 * const logins = defineMachine({
 *   initial: sqlite({ schema: 'CREATE TABLE users (email TEXT PRIMARY KEY)' }),
 *   commands: { ...sql.commands },
 *   queries: { ...sql.queries },
 * });
 * @throws INVALID_OPTION
 */
export function sqlCalls<IsPublic extends boolean = false>(
  options: { readonly public?: IsPublic } = {},
): SqlCalls<IsPublic> {
  const settings = settingsOf<{ public?: boolean }>(
    { public: aFlag },
    { ...ownOptions(options, ['public']) },
    { owner: 'sqlCalls()' },
  );
  const callOptions = {
    ...settings,
    input: stepsSchema,
    [fullAccessKey]: true,
    [sqlCallKey]: true,
  };
  const sqlWrite = command(callOptions as object, (database: Database, steps: Steps) =>
    // Throw instead of refusing: a refusal's details are stored, and error texts may differ between
    // replicas.
    runAll(database, steps, (details) => {
      throw new UntypedKommanderError(details.reason, {
        code: 'COMMAND_FAILED',
        details: { ...details },
      });
    }),
  );
  const sqlRead = query(callOptions as object, (database: Database, steps: Steps, { refuse }) =>
    runAll(database, steps, (details) => refuse(details.sqliteCode, details) as never),
  );
  return { commands: { sqlWrite }, queries: { sqlRead } } as never;
}

/** Refuses a definition in which the driver would do harm. @throws INVALID_OPTION */
export function checkSqlCalls({ commands, definition }: Version): void {
  if (definition.onError !== 'stop') return;
  if (![...commands.values()].some(({ options = {} }) => sqlCallKey in options)) return;
  throw invalidOption(
    'onError',
    "cannot be 'stop' together with sqlCalls(), or a violated constraint would stop every replica; give those tables a service of their own",
  );
}

/** A mistake in the SQL is the caller's, so it must not count as a bug of the service. */
function runAll(database: Database, steps: Steps, fail: (why: SqlFailure) => never): StepResult[] {
  try {
    return steps.map((step) => run(database, step));
  } catch (error) {
    // Rethrow resource exhaustion, which is not the caller's mistake. A failure of the database
    // needs no such check, because its connection throws it again.
    if (isExhaustion(error)) throw error;
    const { code, errcode } = Object(error) as { code?: string; errcode?: number };
    const kind = code?.startsWith('SQLITE_') ? { sqliteCode: code, errcode } : undefined;
    return fail({ reason: reasonOf(error), sqliteCode: 'SQLITE_ERROR', ...kind });
  }
}

function run(database: Database, { sql, parameters }: Step): StepResult {
  const statement = database.prepare<SqlValue[]>(sql);
  statement.setReadBigInts(true);
  statement.setReturnArrays(true);
  const columns = statement.columns().map(({ name }) => name);
  if (columns.length > 0)
    return { columns, rows: statement.all(...parameters).map((row) => row.map(narrowed)) };
  const { changes, lastInsertRowid } = statement.run(...parameters);
  return {
    columns,
    rows: [],
    changes: Number(changes),
    lastInsertRowid: narrowed(lastInsertRowid),
  };
}

function narrowed<Value>(value: Value): Value | number {
  return typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

const stepsSchema: Schema<Steps> = {
  '~standard': {
    version: 1,
    vendor: 'kommander',
    validate(given) {
      const problems = Array.isArray(given) ? Array.from(given, problemOf) : [shapeProblem];
      const message = problems.find((problem) => problem !== undefined);
      if (message !== undefined) return { issues: [{ message }] };
      return { value: (given as Steps).map(({ sql, parameters }) => ({ sql, parameters })) };
    },
  },
};

const shapeProblem = 'give a list of statements, each as { sql, parameters }';

/** What is wrong with a statement, whatever the tables are. */
export function problemOf(step: unknown): string | undefined {
  if (!isObject(step) || typeof step.sql !== 'string' || !Array.isArray(step.parameters))
    return shapeProblem;
  const parameters: readonly unknown[] = step.parameters;
  if (parameters.length > parametersMax)
    return `a statement may have ${parametersMax} parameters; divide it, and use a batch`;
  const at = parameters.findIndex((value) => !isSqlInput(value));
  if (at === -1) return undefined;
  const kind = Object.prototype.toString.call(parameters[at]).slice(8, -1);
  return `SQLite cannot store parameter ${at + 1} (${kind}); give a string, a number, a boolean, bytes or null`;
}

function isSqlInput(value: unknown): boolean {
  const isPrimitive = ['string', 'number', 'bigint', 'boolean'].includes(typeof value);
  return isPrimitive || value === null || value instanceof Uint8Array;
}
