// An import reads its file once if its temporary file has room, and gets the same rows if not.
// Alone: it opens a file first, to mock the methods of all file handles.

import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { readdirSync, type Stats, writeFileSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { Readable } from 'node:stream';
import { type TestContext, test } from 'node:test';
import * as fc from 'fast-check';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import type { ColumnShape, TableShape } from '../../http/operators/services/imports.ts';
import { recordsIn } from './records.ts';
import { bytesInBatch, openSource, type RowSource } from './source.ts';
import { spoolLimits } from './spool.ts';

const usual = { isPrimary: false, isGenerated: false, isNullable: true, hasDefault: false };
const columns = (['integer', 'text', 'real'] as const).map(
  (kind): ColumnShape => ({ ...usual, name: kind, kind, defaultSql: 'NULL', isNumeric: false }),
);
const table: TableShape = {
  name: 'items',
  key: 'text',
  selfReferences: [],
  columns: columns.map((column) => ({ ...column, hasDefault: column.kind === 'real' })),
};

/** Several blocks, in which some rows lack a column, and some have an objection. */
const text = Array.from({ length: 2_000 }, (_, at) => {
  const integer = at % 100 === 0 ? 2 ** 60 : at;
  const row = { integer, text: `ë${at}`.padEnd(200, '.'), ...(at % 7 < 3 && { real: at / 8 }) };
  return `${JSON.stringify(row)}\n`;
}).join('');

const probe = await open(import.meta.filename);
const handles = Object.getPrototypeOf(probe) as FileHandle;
await probe.close();

const systemDirectory = tmpdir();

function setTemporaryDirectory(path: string): void {
  Object.assign(process.env, { TMPDIR: path, TEMP: path });
}

/** Opens `text`, with an empty temporary directory. */
async function opened(t: TestContext, { isPipe = false, temporaryName = '' } = {}) {
  setTemporaryDirectory(systemDirectory);
  const [path, directory] = [join(temporaryDirectory(t), 'rows'), temporaryDirectory(t)];
  const temporary = join(directory, temporaryName);
  writeFileSync(path, text);
  setTemporaryDirectory(temporary);
  if (isPipe) t.mock.getter(process, 'stdin', () => Readable.from([Buffer.from(text)]));
  const source = await openSource(isPipe ? '-' : path, { skipsExisting: false });
  t.after(() => source[Symbol.asyncDispose]());
  return { source, directory };
}

/** The rows of one pass, and whether it has parsed the file. */
async function pass(source: RowSource, shape = table) {
  // Parsing begins the remarks anew.
  Object.assign(source.remarks, { emptyCount: -1 });
  const blocks = await Array.fromAsync(source.rows({ table: shape, keyRouting: 'key' }));
  const rows = blocks.flat().map((row) => ({ ...row, isJoined: row.isJoined === true }));
  return { rows, isParsed: source.remarks.emptyCount === 0 };
}

async function checkSecondPass(source: RowSource, isParsed: boolean): Promise<void> {
  const { rows } = await pass(source);
  assert.equal(rows.length, 2_000);
  assert.deepEqual(await pass(source), { rows, isParsed });
}

function limit(t: TestContext, limits: Partial<typeof spoolLimits>): void {
  const before = { ...spoolLimits };
  Object.assign(spoolLimits, limits);
  t.after(() => Object.assign(spoolLimits, before));
}

/** The state of each temporary file after each write. */
function watchWrites(t: TestContext): Stats[] {
  const found: Stats[] = [];
  const appendFile = Reflect.get(handles, 'appendFile');
  t.mock.method(handles, 'appendFile', async function (this: FileHandle, bytes: Uint8Array) {
    await appendFile.call(this, bytes);
    found.push(await this.stat());
  });
  return found;
}

const systemError = (code: string) => () =>
  Promise.reject(Object.assign(new Error(code), { code }));

test('a file is parsed once, unless the table changes or the pass before was not finished', async (t) => {
  const { source } = await opened(t);
  for await (const _ of source.rows({ table, keyRouting: 'key' })) break;
  await checkSecondPass(source, false);
  const { rows, isParsed } = await pass(source, { ...table, key: null });
  assert.deepEqual([isParsed, rows[0]?.key], [true, null]);
});

test('the temporary files have no name, and only their owner may open them', {
  skip: process.platform === 'win32',
}, async (t) => {
  const writes = watchWrites(t);
  const { source, directory } = await opened(t, { isPipe: true });
  await checkSecondPass(source, false);
  assert.deepEqual(readdirSync(directory), []);
  assert.equal(new Set(writes.map(({ ino }) => ino)).size, 2);
  for (const { mode, nlink } of writes) assert.deepEqual([mode & 0o777, nlink], [0o600, 0]);
});

test('a file beyond the bound gets no temporary file, and is read twice', async (t) => {
  const writes = watchWrites(t);
  limit(t, { bytesMax: Buffer.byteLength(text) - 1 });
  await checkSecondPass((await opened(t)).source, true);
  assert.deepEqual(writes, []);
});

test('rows that outgrow the bound are read twice', async (t) => {
  const writes = watchWrites(t);
  limit(t, { bytesMax: Buffer.byteLength(text) });
  await checkSecondPass((await opened(t)).source, true);
  assert.ok(writes.length > 0 && writes.every(({ size }) => size <= spoolLimits.bytesMax));
});

test('the copy of a pipe counts towards the bound', async (t) => {
  limit(t, { bytesMax: 2.5 * Buffer.byteLength(text) });
  await checkSecondPass((await opened(t)).source, false);
  await checkSecondPass((await opened(t, { isPipe: true })).source, true);
});

test('rows that would take too much of the free space are read twice', async (t) => {
  limit(t, { freeShareMax: 1e-15 });
  await checkSecondPass((await opened(t)).source, true);
});

test('a file is read twice if the temporary directory is missing or full', async (t) => {
  const { source } = await opened(t);
  const appending = t.mock.method(handles, 'appendFile');
  appending.mock.mockImplementationOnce(systemError('ENOSPC'), 2);
  await checkSecondPass(source, true);
  await checkSecondPass((await opened(t, { temporaryName: 'missing' })).source, true);
});

test('after a short or failed read of the temporary file, the remaining rows come from the file', async (t) => {
  for (const failure of [() => Promise.resolve({ bytesRead: 1 }), systemError('EIO')]) {
    const { source } = await opened(t);
    const { rows } = await pass(source);
    const reading = t.mock.method(handles, 'read');
    reading.mock.mockImplementationOnce(failure as never, 2);
    assert.deepEqual(await pass(source), { rows, isParsed: true });
    reading.mock.restore();
  }
});

test('a pipe that cannot be copied is refused with a way on', async (t) => {
  const refusal = { code: 'DISK_FULL', message: /give the path of a file, or set TMPDIR/ };
  t.mock.method(handles, 'appendFile', systemError('ENOSPC'));
  await assert.rejects(opened(t, { isPipe: true }), refusal);
  await assert.rejects(opened(t, { isPipe: true, temporaryName: 'missing' }), refusal);
});

test('a row has the digest that stored marks count on, and the size that it takes in a batch', async (t) => {
  const [, row] = (await pass((await opened(t)).source)).rows;
  assert.ok(row !== undefined);
  const { key, values } = row;
  const texts = JSON.stringify(['1', key, '0.125']);
  assert.equal(row.digest, hash('sha256', texts, 'buffer').readUIntBE(0, 6));
  const json = JSON.stringify({ key, at: [], hash: '', values });
  assert.equal(bytesInBatch(row), Buffer.byteLength(json));
});

test('a number of JSON keeps its spelling, wherever it stands in its line', async () => {
  const numbers = fc.stringMatching(/^-?(0|[1-9]\d{0,22})(\.\d{1,20})?([eE][+-]?\d{1,3})?$/);
  const blanks = fc.constantFrom('', ' ', '\t', '\r');
  const check = async (one: string, other: string, blank: string): Promise<void> => {
    const [first, second] = [one, other].map((number) => blank + number + blank);
    const line = `{"a":"x: 1,","b":${first},"c":[true,${second}],"d":[${first}],"e":${second}}`;
    const [record] = await Array.fromAsync(recordsIn(Readable.from([Buffer.from(line)])));
    assert.deepEqual(
      record?.fields.map((field) => field.text),
      ['x: 1,', one, `[true,${other}]`, `[${one}]`, other],
    );
  };
  await fc.assert(fc.asyncProperty(numbers, fc.oneof(numbers, fc.constant('1')), blanks, check), {
    examples: [
      ['-0', '1', ''],
      ['1', '1.0', ' '],
      ['1', '2.5', ''],
    ],
  });
});
