// Files as `kommander sql`, PostgreSQL and spreadsheets write them become the right rows, and
// whatever could be misread is refused with its line.

import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import fc from 'fast-check';
import { isKommanderError } from '../../base/errors.ts';
import type { ColumnShape, TableShape } from '../../http/operators/services/imports.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { rowsText } from '../text/rows.ts';
import { rowMaker } from './cells.ts';
import { type FileRecord, recordLengthMax, recordsIn } from './records.ts';

function column(name: string, kind: ColumnShape['kind'], more: Partial<ColumnShape> = {}) {
  const usual = { isPrimary: false, isGenerated: false, isNullable: true, hasDefault: false };
  return { name, kind, ...usual, ...more };
}

const items: TableShape = {
  name: 'items',
  key: null,
  columns: [
    column('id', 'integer', { isPrimary: true, hasDefault: true }),
    column('name', 'text'),
    column('price', 'real'),
    column('picture', 'blob'),
    column('other', 'any'),
    column('half', 'real', { isGenerated: true }),
  ],
};

/** The rows without their NULLs. The file arrives in small pieces, which cut characters in two. */
async function rowsIn(file: string | Buffer, table = items, pieceBytes = 7): Promise<object[]> {
  const bytes = Buffer.from(file);
  const pieces = Array.from({ length: Math.ceil(bytes.length / pieceBytes) }, (_, at) =>
    bytes.subarray(at * pieceBytes, (at + 1) * pieceBytes),
  );
  const records = (await Readable.from(recordsIn(Readable.from(pieces))).toArray()) as FileRecord[];
  return records
    .map(rowMaker(table))
    .map(({ columns, values }) =>
      Object.fromEntries(
        columns.flatMap((name, at) => (values[at] === null ? [] : [[name, values[at]]])),
      ),
    );
}

const zoe = { id: 1, name: 'Zoë; "Z",\n007', price: { real: '1.5' } };
const quotedName = '"Zoë; ""Z"",\n007"';

for (const [what, file] of Object.entries<string | Buffer>({
  PostgreSQL: `id,name,price\n1,${quotedName},1.5\n`,
  'a German Excel': `\ufeffID;Name;Price;\r\n1;${quotedName};1,5;\r\n;;;\r\n`,
  'a first line that names the delimiter': `sep=|\r\nid|name|price\r\n1|${quotedName}|1.5`,
  'UTF-16 with tabs': Buffer.from(`\ufeffid\tname\tprice\r\n1\t${quotedName}\t1.5\r\n`, 'utf16le'),
  'a file that was typed with spaces': `id, name, price\n1, ${quotedName}, 1.5\n`,
  'an old Mac': `id,name,price\r\r1,${quotedName},1.5\r`,
  'quotes around all fields': `"id","name","price"\r\n"1",${quotedName},"1.5"\r\n`,
  'JSON lines': `\n${JSON.stringify({ price: 1.5, id: 1, name: zoe.name, half: 0.75 })}\r\n\r\n`,
})) {
  test(`a row is read as it was meant from ${what}`, async () => {
    assert.deepEqual(await rowsIn(file), [zoe]);
  });
}

test('the truths, bytes, empty texts, large integers and JSON of PostgreSQL keep their values', async () => {
  const large = { integer: '9007199254740993' };
  assert.deepEqual(
    await rowsIn('id,name,picture,other\nt,"",\\x00ff,007\n9007199254740993,,,12\n'),
    [
      { id: 1, name: '', picture: { blob: 'AP8=' }, other: '007' },
      { id: large, other: 12 },
    ],
  );
  const json =
    '{"id":9007199254740993,"name":{"n":[9007199254740993]},"picture":"\\\\x00ff","other":false}';
  assert.deepEqual(await rowsIn(json), [
    { id: large, name: '{"n":[9007199254740993]}', picture: { blob: 'AP8=' }, other: 0 },
  ]);
});

test('an empty field of a NOT NULL column is its default, or else an empty text', async () => {
  const required = { isNullable: false };
  const columns = [
    column('note', 'text', required),
    column('kind', 'text', { ...required, hasDefault: true }),
    column('count', 'integer', required),
  ];
  const table = { ...items, columns };
  assert.deepEqual(await rowsIn('note,kind,count\n,,3\n', table), [{ note: '', count: 3 }]);
  await assert.rejects(rowsIn('note,count\na,\n', table), /line 2: the column count is NOT NULL/);
});

for (const [file, reason] of [
  ['id,title\n1,a\n', /line 1: the table items has no column "title".*id, name/],
  ['id,ID\n1,1\n', /named twice/],
  ['id,name\n1,a\n2,b,c\n', /line 3: it has 3 fields, and the first line 2/],
  ['sep=;\r\nid;name\r\n1;"a\r\nb"\r\n\r\nx;"c\r\nd"\r\n', /line 6: "x" does not fit/],
  ['id,name\n1,a\n2,"b\n3,c\n', /line 3: it is not valid CSV/],
  ['id,\n1,a\n', /"a" is in a column without a name/],
  ['id,name\n1,5" disk\n', /line 2: it is not valid CSV/],
  ['id\n2026-01-04 12:00:00+00\n', /does not fit the column id: it must be a plain number/],
  ['id\n1.23457E+17\n', /a spreadsheet has rounded it/],
  ['id\n9223372036854775808\n', /at most 64 bits/],
  ['id;price\n1;1.234\n', /decimal one, or separate thousands/],
  ['id,price\n1,"1,5"\n', /it must be a plain number/],
  ['picture\ncat.png\n', /bytes are written as/],
  ['{"name":"a\\u0000"}', /NUL/],
  ['{"id":1}\n{"id":\n', /line 2: it is not JSON/],
  ['{"id":1}\n7\n', /line 2: it must be an object/],
  ['[\n  {"id":1}\n]', /one JSON array/],
  [Buffer.from('id,name\n1,a\n2,Zoë\n', 'latin1'), /line 3: the file is not in UTF-8/],
] as const) {
  test(`a file is refused with ${reason.source}`, async () => {
    await assert.rejects(rowsIn(file), { code: 'INVALID_LINE', message: reason });
  });
}

test('a line or a quote that does not end is given up at the limit (slow)', async () => {
  const endless = 'x'.repeat(recordLengthMax + 1_048_576);
  await assert.rejects(rowsIn(`{"id":1}\n${endless}`, items, 262_144), /line 2: it is longer than/);
  await assert.rejects(rowsIn(`name\n"${endless}"`, items, 262_144), /CSV_MAX_RECORD_SIZE/);
});

const pieces = [
  "'",
  '=',
  '-',
  ' ',
  '\r',
  '\n',
  '\t',
  '\u001b',
  '\\',
  'u001b',
  'u005c',
  'u0041',
  '"',
  ',',
  'é',
];
const texts = fc.array(fc.constantFrom(...pieces), { maxLength: 5 }).map((all) => all.join(''));

test('every text and value of an export is imported as it was', async () => {
  const others: SqlCell[] = [
    { integer: '-9223372036854775808' },
    { real: '0.1' },
    { blob: 'AP8=' },
  ];
  const columns = ['name', 'other', 'id', 'price', 'picture'];
  const roundTrip = async (format: 'csv' | 'jsonl', name: string, other: string) => {
    const file = rowsText(format, { columns, rows: [[name, other, ...others]], isFirst: true });
    const [id, price, picture] = others;
    assert.deepEqual(await rowsIn(file, items, 64), [{ name, other, id, price, picture }]);
  };
  await fc.assert(fc.asyncProperty(fc.constantFrom('csv', 'jsonl'), texts, texts, roundTrip), {
    examples: [
      ['csv', "'=1", '\\u001b'],
      ['csv', '\\\u001b', '\r'],
    ],
  });
});

test('any bytes give rows, or an error that names a line', async () => {
  const files = fc.array(
    fc.constantFrom(...pieces, 'id', 'name', '{', '}', ':', '1', ';', '\ufeff'),
  );
  const read = async (head: string, rest: string[]): Promise<void> => {
    await rowsIn(head + rest.join('')).catch((error: unknown) => {
      assert.ok(
        isKommanderError(error, 'INVALID_LINE') && Number(error.details.line) >= 1,
        String(error),
      );
    });
  };
  await fc.assert(fc.asyncProperty(fc.constantFrom('', 'id,name\n', '{"name":'), files, read));
});
