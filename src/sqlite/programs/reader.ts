// The program of a reader: a child process that runs statements which would block the node. It runs
// an administrator's SQL in one step. For a slow query, it opens the database, begins one
// transaction, runs any number of statements, and closes it (see `Session` in
// `queries/session.ts`).

import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite';
import { serialize } from 'node:v8';
import { replaceFunctions } from '../functions.ts';
import { stateSql, thrownOf } from '../processes/protocol.ts';
import { bytesOf, type Select } from '../rows.ts';
import { job, noBytes } from './operator-job.ts';
import { serve } from './serve.ts';

interface Selection extends Select {
  readonly rowCountMax: number;
  readonly pieceBytes: number;
  readonly timeMs: number;
}

/** The statement whose rows are being sent. */
interface Selecting extends Selection {
  /** This reference keeps it from the garbage collector. */
  readonly statement: StatementSync;
  readonly found: Iterator<unknown>;
  rowCount: number;
}

let opened: DatabaseSync | undefined;
let selecting: Selecting | undefined;

const steps = { job, open, begin, select, more, close };

// A request names its `step`. An answer has `elapsedMs`, `cpuMs`, and after a failure `thrown`.
serve((request: { readonly step: keyof typeof steps }) => {
  const [beganSeconds, before] = [process.uptime(), process.cpuUsage()];
  const timed = (outcome: object): object => {
    const { user, system } = process.cpuUsage(before);
    const elapsedMs = 1_000 * (process.uptime() - beganSeconds);
    // The CPU time includes that of other threads, such as the compiler's.
    return { ...outcome, elapsedMs, cpuMs: Math.min(elapsedMs, (user + system) / 1_000) };
  };
  try {
    return timed(steps[request.step](request as never));
  } catch (error) {
    return timed({ thrown: thrownOf(error) });
  }
});

function open(request: { readonly path: string; readonly temporaryDirectory?: string }): object {
  opened = new DatabaseSync(request.path, { readOnly: true });
  opened.exec('PRAGMA busy_timeout = 1000');
  const directory = request.temporaryDirectory?.replaceAll("'", "''");
  try {
    if (directory) opened.exec(`PRAGMA temp_store_directory = '${directory}'`);
  } catch {
    // The directory is not writable, which matters only to a large sort.
  }
  replaceFunctions(opened, () => ({ timeMs: selecting?.timeMs ?? 0 }), { isReader: true });
  return begin();
}

function begin(): object {
  const database = opened as DatabaseSync;
  database.exec(database.isTransaction ? 'COMMIT; BEGIN' : 'BEGIN');
  return { state: database.prepare(stateSql).get()?.json };
}

function select(request: Selection): object {
  const statement = (opened as DatabaseSync).prepare(request.sql);
  statement.setReadBigInts(request.readsBigInts);
  statement.setReturnArrays(true);
  const found = statement.iterate(...request.values.map(bindableValue));
  selecting = { ...request, statement, found, rowCount: 0 };
  return more();
}

/** Returns the next chunk of rows, of about `pieceBytes`. */
function more(): object {
  const current = selecting as Selecting;
  const rows: unknown[][] = [];
  let [byteCount, isLast] = [0, false];
  while (!isLast && byteCount < current.pieceBytes) {
    const next = current.found.next();
    isLast = next.done === true || ++current.rowCount === current.rowCountMax;
    if (next.done === true) break;
    rows.push(next.value as unknown[]);
    byteCount += bytesOf(next.value as unknown[]);
  }
  if (isLast) current.found.return?.();
  return { serialized: serialize(rows), byteCount, isLast };
}

function close(): object {
  opened?.close();
  opened = undefined;
  selecting = undefined;
  return {};
}

/** The copy of an empty array has no memory, for which some versions of Node.js would bind NULL. */
function bindableValue(value: SQLInputValue): SQLInputValue {
  if (typeof value !== 'object' || value === null) return value;
  if (ArrayBuffer.isView(value)) return value.byteLength === 0 ? noBytes : value;
  const fields = Object.entries<SQLInputValue>(value).map(([name, each]) => [
    name,
    bindableValue(each),
  ]);
  return Object.fromEntries(fields) as never;
}
