// The dialect for Kysely. The application passes its own Kysely in, so the package needs none, and
// the types here describe only what is used of it.

import { invalidArgument } from '../../base/errors.ts';
import type { SqlInput } from '../api.ts';
import { libraryPrefix } from '../sql.ts';

interface Introspector {
  getTables(options?: never): Promise<{ readonly name: string }[]>;
}

export interface KyselyModule {
  readonly SqliteAdapter: new () => object;
  readonly SqliteQueryCompiler: new () => object;
  readonly SqliteIntrospector: new (database: never) => Introspector;
}

export interface KyselyDialect<Module extends KyselyModule> {
  createAdapter(): InstanceType<Module['SqliteAdapter']>;
  createQueryCompiler(): InstanceType<Module['SqliteQueryCompiler']>;
  createIntrospector(database: unknown): InstanceType<Module['SqliteIntrospector']>;
  /** Only Kysely calls it. The type fits every version of its `Driver`. */
  createDriver(): never;
}

type Execute = (
  sql: string,
  parameters: readonly SqlInput[],
  options?: { readonly signal: AbortSignal },
) => Promise<{ rows: unknown[]; changes: number; lastInsertRowid?: number | bigint }>;

export const noTransactions: string =
  'an interactive transaction would hold up every other write, and is not supported; run the statements as one batch, or write a command; in a library such as Better Auth, turn its option for transactions off';

/** @throws INVALID_ARGUMENT */
export function kyselyDialect<Module extends KyselyModule>(
  kysely: Module,
  execute: Execute,
): KyselyDialect<Module> {
  if (typeof kysely?.SqliteAdapter !== 'function')
    throw invalidArgument('kysely', "pass the whole module: import * as kysely from 'kysely'");
  const { SqliteAdapter, SqliteQueryCompiler, SqliteIntrospector } = kysely;
  const dialect = {
    // Otherwise Kysely would send one statement at a time.
    createAdapter: () =>
      Object.defineProperty(new SqliteAdapter(), 'supportsMultipleConnections', { value: true }),
    createQueryCompiler: () => new SqliteQueryCompiler(),
    createIntrospector(database: never) {
      const introspector = new SqliteIntrospector(database);
      const allTables = introspector.getTables.bind(introspector);
      introspector.getTables = async (options) =>
        (await allTables(options)).filter(({ name }) => !name.startsWith(libraryPrefix));
      return introspector;
    },
    createDriver: () => driverOf(execute),
  };
  return dialect as never;
}

function driverOf(execute: Execute): object {
  const nothing = (): Promise<void> => Promise.resolve();
  const refuse = (): Promise<never> => Promise.reject(invalidArgument('sql', noTransactions));
  const connection = {
    async executeQuery(
      { sql, parameters }: { readonly sql: string; readonly parameters: readonly SqlInput[] },
      { signal }: { readonly signal?: AbortSignal } = {},
    ): Promise<object> {
      const { rows, changes, lastInsertRowid } = await execute(
        sql,
        parameters,
        signal && { signal },
      );
      const insertId = lastInsertRowid ? BigInt(lastInsertRowid) : undefined;
      return { rows, numAffectedRows: BigInt(changes), insertId };
    },
    streamQuery(): never {
      throw invalidArgument('sql', 'rows cannot be streamed; read them in pages with LIMIT');
    },
  };
  return {
    init: nothing,
    destroy: nothing,
    // Kysely keeps a connection's state by its identity.
    acquireConnection: () => Promise.resolve({ ...connection }),
    releaseConnection: nothing,
    beginTransaction: refuse,
    commitTransaction: refuse,
    rollbackTransaction: refuse,
  };
}
