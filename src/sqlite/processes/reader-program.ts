// The program of a reader process. It runs the job of an operator in one step. For a slow query, it
// opens the database, begins one transaction, runs any number of statements, and closes it.

/** See `Job` in `operators/process.ts`. */
const forOperators = `
  const noBytes = new Uint8Array(new ArrayBuffer(1), 0, 0);
  const bytesOf = (view) => Buffer.from(view.buffer, view.byteOffset, view.byteLength);
  const cellOf = (value) => {
    if (typeof value === 'bigint')
      return Number.isSafeInteger(Number(value)) ? Number(value) : { integer: String(value) };
    if (typeof value === 'number') return value % 1 ? value : { real: String(value) };
    return ArrayBuffer.isView(value) ? { blob: bytesOf(value).toString('base64') } : value;
  };
  const valueOf = (cell) => {
    if (typeof cell !== 'object' || cell === null) return Number.isInteger(cell) ? BigInt(cell) : cell;
    if ('blob' in cell) return cell.blob === '' ? noBytes : Buffer.from(cell.blob, 'base64');
    return 'integer' in cell ? BigInt(cell.integer) : Number(cell.real);
  };
  function linesOf(database, { definitions = [], inserts = [], sql, bytesMax, lastCount, label, isOnlyPrepared }) {
    database.exec('PRAGMA busy_timeout = 1000; PRAGMA temp_store = MEMORY; BEGIN');
    for (const definition of definitions) database.exec(definition);
    for (const insert of inserts) {
      const [statement, lines] = [database.prepare(insert.sql), bytesOf(insert.lines)];
      for (let at = 0, end; (end = lines.indexOf(10, at)) >= 0; at = end + 1)
        statement.run(...JSON.parse(lines.toString('utf8', at, end)).map(valueOf));
    }
    const statement = database.prepare(sql);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    const lines = Buffer.allocUnsafeSlow(bytesMax);
    let end = 0;
    for (const row of isOnlyPrepared ? [] : statement.iterate()) {
      const cells = row.slice(row.length - (lastCount ?? row.length)).map(cellOf);
      const line = JSON.stringify(label === undefined ? cells : [label, ...cells]) + '\\n';
      if (end + Buffer.byteLength(line) > bytesMax) return { isTooLong: true };
      end += lines.write(line, end);
    }
    // This use of the statement keeps it from the garbage collector.
    return { columns: statement.columns().map(({ name }) => name), lines: lines.subarray(0, end) };
  }
  function job(given) {
    const database = new DatabaseSync(given.path ?? ':memory:', { readOnly: given.path !== undefined });
    try {
      return linesOf(database, given);
    } finally {
      database.close();
    }
  }`;

/** The statement whose one value tells the states of a database apart. */
export const stateSql = 'SELECT json FROM _kommander_summary WHERE id = 1';

/** See `Session` in `queries/session.ts`. */
const forQueries = `
  let opened, timeMs, selecting;
  function open({ path, temporaryDirectory }) {
    opened = new DatabaseSync(path, { readOnly: true });
    opened.exec('PRAGMA busy_timeout = 1000');
    try {
      if (temporaryDirectory) opened.exec("PRAGMA temp_store_directory = '" + temporaryDirectory.replaceAll("'", "''") + "'");
    } catch {
      // The directory is not writable, which matters only to a large sort.
    }
    replaceFunctions(opened, () => ({ timeMs }));
    return begin();
  }
  function begin() {
    opened.exec(opened.isTransaction ? 'COMMIT; BEGIN' : 'BEGIN');
    return { state: opened.prepare('${stateSql}').get().json };
  }
  const isEmptyView = (value) => ArrayBuffer.isView(value) && value.byteLength === 0;
  const bound = (value) => {
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value))
      return isEmptyView(value) ? noBytes : value;
    return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, bound(each)]));
  };
  function select(given) {
    timeMs = given.timeMs;
    const statement = opened.prepare(given.sql);
    statement.setReadBigInts(given.readsBigInts);
    statement.setReturnArrays(true);
    // The statement is kept from the garbage collector.
    selecting = { ...given, statement, found: statement.iterate(...given.values.map(bound)), count: 0 };
    return more();
  }
  function more() {
    const { found, pieceBytes, rowCountMax } = selecting;
    const rows = [];
    let [byteCount, isLast] = [0, false];
    while (!isLast && byteCount < pieceBytes) {
      const { done, value } = found.next();
      isLast = done || ++selecting.count === rowCountMax;
      if (done) break;
      rows.push(value);
      byteCount += 64;
      for (const cell of value) byteCount += cell instanceof Uint8Array ? 256 + cell.length : 16 + (cell?.length ?? 0);
    }
    if (isLast) found.return();
    return { serialized: require('node:v8').serialize(rows), byteCount, isLast };
  }
  function close() {
    opened?.close();
    opened = selecting = undefined;
  }`;

/** A request names its `step`. An answer has `elapsedMs`, `cpuMs`, and after a failure `thrown`. */
export const readerProgram: string = `${forOperators}${forQueries}
  const steps = { job, open, begin, select, more, close };
  function answer(request) {
    const [beganSeconds, before] = [process.uptime(), process.cpuUsage()];
    const timed = (outcome) => {
      const { user, system } = process.cpuUsage(before);
      const elapsedMs = 1000 * (process.uptime() - beganSeconds);
      // The CPU time includes that of other threads, such as the compiler's.
      return { ...outcome, elapsedMs, cpuMs: Math.min(elapsedMs, (user + system) / 1000) };
    };
    try {
      return timed(steps[request.step](request));
    } catch (error) {
      return timed({ thrown: thrownOf(error) });
    }
  }`;
