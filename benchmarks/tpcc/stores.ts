// The three stores that run the transactions: plain `node:sqlite`, a service, and PostgreSQL.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import * as v from 'valibot';
import type * as Kommander from '../../src/index.ts';
import type * as Sqlite from '../../src/sqlite/index.ts';
import { importFrom, type NodeSettings } from '../support/side-process.ts';
import type { Request } from './inputs.ts';
import { noItemCode, procedures } from './procedures.ts';
import { schemaFor } from './tables.ts';
import {
  type Database,
  lockMarker,
  readOnlyNames,
  runOn,
  stepsOf,
  transactionNames,
} from './transactions.ts';

export interface Store {
  readonly node?: Kommander.KommanderNode;
  fill(statements: Iterable<string>): Promise<void>;
  /** The column `count` of a statement's first row. */
  readonly countOf: (sql: string) => Promise<number>;
  /** Resolves with undefined if the transaction was rolled back. */
  readonly run: (request: Request, terminal: number) => Promise<unknown>;
  /** The same with one call of a stored procedure. */
  readonly call?: (request: Request) => Promise<unknown>;
}

/** What is used of `pg`, which is installed only for a run. */
interface PgConnection {
  query(query: object | string): Promise<{ rows: Record<string, unknown>[] }>;
}
interface Pg {
  Pool: new (
    options: object,
  ) => PgConnection & { connect(): Promise<PgConnection & { release(): void }> };
}

const patient = { timeoutMs: 300_000 };

/** One copy without a sync at a commit, and with one commit for a transaction of every terminal. */
export function plainStore(path: string): Store {
  const raw = new DatabaseSync(path);
  raw.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -65536;
    PRAGMA temp_store = MEMORY; PRAGMA wal_autocheckpoint = 8000; ${schemaFor('sqlite')}`);
  const prepared = cached((sql): StatementSync => raw.prepare(sql));
  const database: Database = {
    run: (sql, ...values) => prepared(sql).run(...values),
    get: (sql, ...values) => prepared(sql).get(...values),
    all: (sql, ...values) => prepared(sql).all(...values),
  };
  return {
    async fill(statements) {
      for (const sql of statements) raw.exec(sql);
      raw.exec('BEGIN');
    },
    countOf: async (sql) => Number(raw.prepare(sql).get()?.count),
    async run([name, input], terminal) {
      database.run('SAVEPOINT part');
      const result = runOn(database, stepsOf(name, input, Date.now()));
      if (result === undefined) database.run('ROLLBACK TO part');
      database.run('RELEASE part');
      if (terminal === 0) for (const sql of ['COMMIT', 'BEGIN']) database.run(sql);
      return result;
    },
  };
}

/** A node with the default options. @param library may be that of another release */
export async function serviceStore(library: string, settings: NodeSettings): Promise<Store> {
  const { command, defineMachine, openNode, query } = await importFrom<typeof Kommander>(
    library,
    'index.js',
  );
  const { sqlite } = await importFrom<typeof Sqlite>(library, 'sqlite/index.js');
  const [ofSql, ofRequest] = [{ input: v.string() }, { input: v.custom<Request>(isRequest) }];
  const tpcc = defineMachine({
    initial: sqlite({ schema: schemaFor('sqlite') }),
    commands: {
      fill: command(ofSql, (db, sql) => void db.run(sql)),
      write: command(
        ofRequest,
        (db, [name, input], context) =>
          runOn(db, stepsOf(name, input, context.timeMs)) ?? context.refuse('NO_ITEM'),
      ),
    },
    queries: {
      count: query(ofSql, (db, sql) => Number(db.get(sql)?.count)),
      read: query(ofRequest, (db, [name, input]) => runOn(db, stepsOf(name, input, 0))),
    },
  });
  const node = await openNode({ ...settings, machines: { tpcc }, logger() {} });
  const service = node.service(tpcc);
  const unlessRefused = (error: Kommander.KommanderError): undefined => {
    if (Reflect.get(Object(error.details), 'refusal') !== 'NO_ITEM') throw error;
  };
  return {
    node,
    async fill(statements) {
      for (const sql of statements) await service.fill(sql, patient);
    },
    countOf: (sql) => service.count(sql, patient),
    run: (request) =>
      readOnlyNames.includes(request[0])
        ? service.read(request)
        : service.write(request).catch(unlessRefused),
  };
}

/** @param library the directory in which `pg` is installed */
export function postgresStore(library: string, url: string | undefined): Store {
  const { Pool } = createRequire(join(library, 'package.json'))('pg') as Pg;
  const pool = new Pool({ connectionString: url, max: 64, idleTimeoutMillis: 0 });
  let statementCount = 0;
  const prepared = cached((sql) => {
    let count = 0;
    const text = sql.replaceAll('?', () => `$${++count}`).replace(lockMarker, 'FOR UPDATE');
    return { name: `s${++statementCount}`, text };
  });
  return {
    async fill(statements) {
      for (const sql of [schemaFor('postgres'), procedures, ...statements]) await pool.query(sql);
      await pool.query('VACUUM ANALYZE');
      await pool.query('CHECKPOINT');
    },
    countOf: async (sql) => Number((await pool.query(sql)).rows[0]?.count),
    async run([name, input]) {
      const connection = await pool.connect();
      const level = readOnlyNames.includes(name) ? 'REPEATABLE READ' : 'READ COMMITTED';
      await connection.query(`BEGIN ISOLATION LEVEL ${level}`);
      const steps = stepsOf(name, input, Date.now());
      let step = steps.next();
      while (step.done !== true) {
        const { method, sql, values } = step.value;
        const { rows } = await connection.query({ ...prepared(sql), values });
        step = steps.next(method === 'get' ? rows[0] : rows);
      }
      await connection.query(step.value === undefined ? 'ROLLBACK' : 'COMMIT');
      connection.release();
      return step.value;
    },
    async call([name, input]) {
      const values = Object.values(input);
      // The pool's own `query` would close the connection after an error.
      const connection = await pool.connect();
      try {
        const sql = `SELECT ${name}(${values.map(() => '?')})`;
        return (await connection.query({ ...prepared(sql), values })).rows[0];
      } catch (error) {
        if (Reflect.get(Object(error), 'code') !== noItemCode) throw error;
        return undefined;
      } finally {
        connection.release();
      }
    },
  };
}

function isRequest(given: unknown): boolean {
  return Array.isArray(given) && transactionNames.some((name) => name === given[0]);
}

function cached<Prepared>(prepare: (sql: string) => Prepared): (sql: string) => Prepared {
  const known = new Map<string, Prepared>();
  return (sql) => known.get(sql) ?? (known.set(sql, prepare(sql)).get(sql) as Prepared);
}
