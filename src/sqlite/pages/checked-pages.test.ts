// The check of pages against SQLite itself: it takes every sound file and changes no row of it, and
// takes no file in which SQLite finds damage.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import { onlyInSoak, sized, testSeed } from '../../../test/support/test-size.ts';
import { MalformedBytesError } from '../../base/bytes.ts';
import { seededRandom } from '../../base/random.ts';
import { loadSqlite } from '../../wal/directory/node-sqlite.ts';
import { autoVacuumPragma, checkPages } from '../copies.ts';
import { inlineDisk } from '../disk.ts';
import { columnsMax, pageBytes } from './b-tree-page.ts';
import { checkedPages, pageLimits } from './checked-pages.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'kommander-pages-'));
after(() => fs.rmSync(root, { recursive: true }));
const path = join(root, 'database');
// Many chains then end in another chunk than that of their cell.
pageLimits.chunkPages = 4;

const schema = `
  CREATE TABLE plain (text, number);
  CREATE INDEX by_text ON Plain (text);
  CREATE INDEX by_number ON plain (number) WHERE number > 0;
  CREATE TABLE keyed (text PRIMARY KEY, number UNIQUE) WITHOUT ROWID;
  CREATE TABLE tiny (number PRIMARY KEY) WITHOUT ROWID;
  INSERT INTO tiny VALUES (0), (1), (2);
  CREATE VIEW texts AS SELECT text FROM plain`;

/** The bytes of a file after `sql`. */
function fileOf(sql: string, settings = autoVacuumPragma): Buffer {
  fs.rmSync(path, { force: true });
  const database = new (loadSqlite().DatabaseSync)(path);
  database.exec(`PRAGMA synchronous = OFF; ${settings}; PRAGMA journal_mode = WAL`);
  database.exec(`BEGIN; ${sql}; COMMIT`);
  database.close();
  return fs.readFileSync(path);
}

/** Rows of all sizes and rowids. Those that were deleted have the word "gone". */
function usedFile(seed: number, rowCount: number): Buffer {
  const random = seededRandom(seed);
  const statements = [schema];
  for (let at = 0; at < rowCount; at++) {
    const word = random.below(6) === 0 ? 'gone' : 'kept';
    const length = random.below([10, 60, 300, 2_500][random.below(4)] as number);
    const text = `'${random.below(1_000)} ${at} ${word.repeat(1 + length)}'`;
    const rowid = BigInt(random.below(2_000) - 1_000) << BigInt(random.below(54));
    statements.push(
      `INSERT OR IGNORE INTO plain (rowid, text, number) VALUES (${rowid}, ${text}, ${rowid})`,
      `INSERT INTO keyed VALUES (${text}, ${at}.5)`,
    );
    if (at % 20 === 19 || at === rowCount - 1)
      for (const table of ['plain', 'keyed'])
        statements.push(`DELETE FROM ${table} WHERE text LIKE '%gone%'`);
  }
  return fileOf(statements.join(';'));
}

/** @returns no bytes if the file does not suit */
async function passed(bytes: Buffer, endsAt = bytes.byteLength): Promise<Buffer> {
  fs.writeFileSync(path, bytes);
  const chunks: Buffer[] = [];
  for await (const chunk of checkedPages({
    uri: `${pathToFileURL(path).href}?immutable=1`,
    descriptor: 0,
    byteCount: bytes.byteLength,
    read: async (_, buffer, position) => bytes.copy(buffer, 0, position, endsAt),
  }))
    chunks.push(Buffer.from(chunk));
  return Buffer.concat(chunks);
}

function rowsOf(bytes: Buffer, verdictQuery = 'SELECT 1'): unknown[] {
  fs.writeFileSync(path, bytes);
  const database = new (loadSqlite().DatabaseSync)(`${pathToFileURL(path).href}?immutable=1`);
  const queries = ['quote(rowid), * FROM plain', '* FROM keyed', '* FROM tiny'];
  try {
    return [verdictQuery, ...queries.map((query) => `SELECT ${query}`)].map((sql) => {
      const statement = database.prepare(sql);
      statement.setReadBigInts(true);
      return statement.all();
    });
  } finally {
    database.close();
  }
}

test('a sound file keeps its rows, and loses the remains of deleted ones', async () => {
  for (let seed = testSeed; seed < testSeed + sized(3, 300); seed++) {
    const before = usedFile(seed, 200);
    const after = await passed(before);
    assert.equal(after.byteLength, before.byteLength, `seed ${seed}`);
    assert.deepEqual([before.includes('gone'), after.includes('gone')], [true, false]);
    const verdict = 'PRAGMA integrity_check';
    assert.deepEqual(rowsOf(after, verdict), rowsOf(before, verdict), `seed ${seed}`);
  }
});

test('the remains in a fragment, and after the end of a chain, are erased too', async () => {
  const before = fileOf(`CREATE TABLE t (a);
    INSERT INTO t VALUES ('keptOLD'), ('other'), (zeroblob(4300));
    UPDATE t SET a = 'kept' WHERE rowid = 1`);
  before.write('gone', before.byteLength - 4);
  const after = await passed(before);
  const remainsIn = (bytes: Buffer): boolean[] => [bytes.includes('OLD'), bytes.includes('gone')];
  assert.deepEqual([...remainsIn(before), ...remainsIn(after)], [true, true, false, false]);
});

test('a payload of any size near the limits of a cell is understood', async () => {
  const sizes = [489, 1_002, 4_061, 4_092 + 489, 4_092 + 1_002, 4_092 + 4_061, 2 * 4_092 + 489];
  const rows = sizes.flatMap((size) =>
    Array.from({ length: 12 }, (_, less) => `(printf('%.*c', ${size + 2 - less}, 'x'), NULL)`),
  );
  const before = fileOf(`${schema}; INSERT INTO plain VALUES ${rows.join()}`);
  assert.deepEqual(rowsOf(await passed(before)), rowsOf(before));
});

test('a file with several pointer maps, lists of free pages and a full-text index passes (slow)', async () => {
  const before = fileOf(`${schema}; CREATE VIRTUAL TABLE words USING fts5(text);
    INSERT INTO words VALUES ('some words');
    INSERT INTO plain VALUES (1, zeroblob(4.4e6)), (2, zeroblob(14e6));
    DELETE FROM plain WHERE text = 1`);
  assert.ok(before.readUInt32BE(36) > pageBytes / 4, 'one page cannot list the free ones');
  assert.equal((await passed(before)).byteLength, before.byteLength);
});

test('a file passes that reaches beyond the page with the locks (slow)', onlyInSoak, async () => {
  const before = fileOf(
    'CREATE TABLE t (a); INSERT INTO t VALUES (zeroblob(6e8)), (zeroblob(5e8))',
  );
  assert.ok((await passed(before)).equals(before));
});

test('other formats, wide tables, and files that are mostly free or too large are left to SQLite', async (t) => {
  const wide = (count: number): string =>
    `CREATE TABLE wide (${Array.from({ length: count }, (_, at) => `c${at}`).join()})`;
  for (const bytes of [
    fileOf(schema, 'PRAGMA auto_vacuum = NONE'),
    fileOf(schema, `PRAGMA page_size = 8192; ${autoVacuumPragma}`),
    fileOf(wide(columnsMax + 1)),
    fileOf(`${schema}; INSERT INTO plain VALUES (zeroblob(1e5), 0); DELETE FROM plain`),
    Buffer.concat([fileOf(schema), Buffer.alloc(pageBytes)]),
  ])
    assert.equal((await passed(bytes)).byteLength, 0);
  const bytes = fileOf(wide(columnsMax));
  assert.equal((await passed(bytes)).byteLength, bytes.byteLength);
  lowerLimits(t, pageLimits, { pagesMax: bytes.byteLength / pageBytes - 1 });
  assert.equal((await passed(bytes)).byteLength, 0);
});

test('each rule of the format refuses a file that breaks it', async () => {
  const sound = fileOf(`
    CREATE TABLE rows (a); CREATE TABLE long (a); CREATE TABLE few (a); CREATE INDEX by_a ON few (a);
    WITH RECURSIVE n (i) AS (VALUES (1) UNION SELECT i + 1 FROM n WHERE i < 30)
      INSERT INTO rows SELECT zeroblob(300) FROM n;
    INSERT INTO few VALUES (10), (20);
    INSERT INTO long VALUES (zeroblob(13000)), (zeroblob(9000));
    DELETE FROM long WHERE rowid = 2;
    DELETE FROM rows WHERE rowid IN (3, 6)`);
  const pageAt = (number: number): number => (number - 1) * pageBytes;
  const mapEntry = (number: number): number => pageBytes + 5 * (number - 3);
  const [interior, index, leaf] = [pageAt(3), pageAt(6), pageAt(7)];
  const [lastLeaf, firstOverflow] = [pageAt(9), 10];
  const cellOf = (page: number, at = 0): number =>
    page + sound.readUInt16BE(page + (page === interior ? 12 : 8) + 2 * at);
  const freeBlock = leaf + sound.readUInt16BE(leaf + 1);
  const trunk = pageAt(sound.readUInt32BE(32));
  const freeLeaf = sound.readUInt32BE(trunk + 8);
  const short = (value: number): number[] => [value >> 8, value & 0xff];
  const withoutFreeLeaf = { 39: [1], [trunk + 7]: [0] };
  /** The bytes to write, by their position. */
  const breaches: [rule: string, Record<number, number[]>][] = [
    ['the type of its tree', { [leaf]: [10] }],
    ['the cells follow their pointers', { [leaf + 5]: short(10) }],
    ['a cell begins within', { [leaf + 8]: short(4_094) }],
    ['a cell ends within', { [cellOf(leaf)]: [0x90] }],
    ['rowids ascend', { [cellOf(leaf, 1) + 2]: [1] }],
    ['rowids ascend', { [cellOf(lastLeaf) + 2]: [1] }],
    ['rowids ascend', { [cellOf(interior) + 4]: [12] }],
    ['a size is below', { [cellOf(leaf)]: [0xff, 0xff, 0xff, 0xff, 0x7f] }],
    ['the header of a record', { [cellOf(leaf) + 3]: [0x90] }],
    ['a record fills', { [cellOf(leaf) + 5]: [0] }],
    ['a free block begins', { [lastLeaf + 1]: [...short(4_094), 0, 0, ...short(4_094)] }],
    ['a free block ends within', { [freeBlock + 2]: short(4_000) }],
    ['free blocks ascend', { [freeBlock]: short(100) }],
    ['no byte of a page has two uses', { [leaf + 1]: short(100) }],
    ['counts its fragments', { [leaf + 7]: [1] }],
    ['only a root is empty', { [lastLeaf + 3]: [0, 0, ...short(pageBytes)] }],
    ['one depth', { [lastLeaf]: [5, 0, 0, 0, 0, ...short(pageBytes)] }],
    ['the last root', { 55: [7] }],
    ['counts the free pages', { 39: [1] }],
    ['a list of free pages ends', { [trunk + 6]: [9] }],
    ['agrees with the pointer map', { [mapEntry(7) + 4]: [4] }],
    ['no page has two uses', { [interior + 11]: [7] }],
    ['every page has a use', withoutFreeLeaf],
    ['every page has a use', { ...withoutFreeLeaf, [mapEntry(freeLeaf)]: [5, 0, 0, 0, 3] }],
    ['the length of its record', { [pageAt(firstOverflow + 1)]: [0, 0, 0, 0] }],
    ...[7, freeLeaf].map((parent): (typeof breaches)[number] => [
      'a chain has a beginning',
      {
        ...withoutFreeLeaf,
        [mapEntry(freeLeaf)]: [4, 0, 0, 0, parent],
        [pageAt(freeLeaf)]: [0, 0, 0, 0],
      },
    ]),
    [
      'belongs to a cell',
      {
        ...withoutFreeLeaf,
        [mapEntry(freeLeaf)]: [4, 0, 0, 0, freeLeaf],
        [pageAt(freeLeaf)]: [0, 0, 0, freeLeaf],
      },
    ],
    [
      'a cell is in a tree',
      {
        ...withoutFreeLeaf,
        [mapEntry(freeLeaf)]: [3, 0, 0, 0, firstOverflow],
        [pageAt(freeLeaf)]: [0, 0, 0, 0],
      },
    ],
    ['an entry for each row', { [index + 3]: [0, 1, ...short(cellOf(index) - index)] }],
  ];
  assert.equal((await passed(sound)).byteLength, sound.byteLength);
  await assert.rejects(passed(sound, sound.byteLength - 1), { message: /all of its pages/ });
  for (const [rule, changes] of breaches) {
    const bytes = Buffer.from(sound);
    for (const [position, values] of Object.entries(changes)) bytes.set(values, Number(position));
    await assert.rejects(passed(bytes), { message: new RegExp(rule) }, rule);
  }
});

test('no file passes in which SQLite finds damage, and one that passes keeps its rows (slow)', async () => {
  const random = seededRandom(testSeed);
  const sound = usedFile(testSeed, 60);
  const pageAt = (): number => pageBytes * random.below(sound.byteLength / pageBytes);
  const cellAt = (page: number): number =>
    page + (sound.readUInt16BE(page + 12 + 2 * random.below(2)) % pageBytes);
  const change = (bytes: Buffer, at: number): void => {
    const changed = [(bytes[at] ?? 0) ^ (1 << random.below(8)), random.below(256), 0];
    bytes[at] = changed[random.below(changed.length)] as number;
  };
  const damages: ((bytes: Buffer) => unknown)[] = [
    (bytes) => change(bytes, random.below(120)),
    (bytes) => change(bytes, pageBytes + random.below((5 * bytes.byteLength) / pageBytes)),
    (bytes) => change(bytes, pageAt() + random.below(20)),
    (bytes) => change(bytes, cellAt(pageAt()) + random.below(16)),
    (bytes) => change(bytes, random.below(bytes.byteLength)),
    (bytes) => Buffer.alloc(512).copy(bytes, pageAt() + 512 * random.below(8)),
    (bytes) => sound.subarray(pageAt()).copy(bytes, pageAt(), 0, pageBytes),
  ];
  const counts = { passed: 0, refused: 0 };
  for (let round = 0; round < sized(700, 100_000); round++) {
    const bytes = Buffer.from(sound);
    damages[round % damages.length]?.(bytes);
    const after = await passed(bytes).catch((error: unknown) => {
      if (!(error instanceof MalformedBytesError)) throw error;
    });
    counts[after?.byteLength ? 'passed' : 'refused'] += 1;
    if (!after?.byteLength) continue;
    const where = `seed ${testSeed}, round ${round}`;
    await assert.doesNotReject(checkPages(inlineDisk.scan, path), where);
    // A changed name in the schema is no damage to SQLite either.
    const rowsOrError = (file: Buffer): unknown => {
      try {
        return rowsOf(file);
      } catch (error) {
        assert.match(String(error), /no such/, where);
      }
    };
    assert.deepEqual(rowsOrError(after), rowsOrError(bytes), where);
  }
  assert.ok(counts.passed > 0 && counts.refused > 0);
});
