// Files as `kommander sql`, PostgreSQL and spreadsheets write them become the right rows, and
// whatever could be misread is refused with its line.

import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { isKommanderError } from '../../base/errors.ts';
import type { ColumnShape, TableShape } from '../../http/operators/services/imports.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { rowsText } from '../text/rows.ts';
import { noRemarks, rowMaker } from './cells.ts';
import { type FileOptions, type FileRecord, recordLengthMax } from './fields.ts';
import { recordsIn } from './records.ts';

function column(name: string, kind: ColumnShape['kind'], more: Partial<ColumnShape> = {}) {
  const usual = { isPrimary: false, isGenerated: false, isNullable: true, hasDefault: false };
  return { name, kind, ...usual, defaultSql: 'NULL', isNumeric: false, ...more };
}

const items: TableShape = {
  name: 'items',
  key: null,
  selfReferences: [],
  columns: [
    column('id', 'integer', { isPrimary: true, hasDefault: true }),
    column('name', 'text'),
    column('price', 'real'),
    column('picture', 'blob'),
    column('other', 'any'),
    column('amount', 'real', { isNumeric: true }),
    column('day', 'any', { isNumeric: true }),
    column('half', 'real', { isGenerated: true }),
  ],
};

/** The rows without their NULLs. The file arrives in small pieces, which cut characters in two. */
async function rowsIn(
  file: string | Buffer,
  {
    table = items,
    pieceBytes = 7,
    ...options
  }: FileOptions & { table?: TableShape; pieceBytes?: number } = {},
): Promise<object[]> {
  const bytes = Buffer.from(file);
  const pieces = Array.from({ length: Math.ceil(bytes.length / pieceBytes) }, (_, at) =>
    bytes.subarray(at * pieceBytes, (at + 1) * pieceBytes),
  );
  const records = (await Readable.from(
    recordsIn(Readable.from(pieces), options),
  ).toArray()) as FileRecord[];
  return records
    .map(rowMaker(table, noRemarks()))
    .filter((row) => row !== undefined)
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
  assert.deepEqual(await rowsIn('note,kind,count\n,,3\n', { table }), [{ note: '', count: 3 }]);
  await assert.rejects(
    rowsIn('note,count\na,\n', { table }),
    /line 2: the column count is NOT NULL/,
  );
});

test('a value that is not of the type of its column is refused however the file is written', async () => {
  for (const [name, value] of [
    ['price', '1,234.50'],
    ['id', '2024-03-04 10:00:00'],
    ['id', '1.5'],
    ['price', '1e999'],
    ['amount', '12345678901234567.89'],
    ['amount', '123456789012345678901'],
    ['day', '123456789012345678901'],
    ['day', '007'],
    ['picture', '1234'],
  ] as const) {
    const quoted = ['\n', '\r\n', '\r'].map((end) => `"name","${name}"${end}"a","${value}"${end}`);
    for (const file of [...quoted, `name|${name}\na|${value}`, `\n{"${name}":"${value} "}`])
      await assert.rejects(rowsIn(file), { message: /^line 2: .* does not fit/ }, file);
  }
});

test('a NUMERIC keeps every digit, and an integer may have zeros after its point', async () => {
  assert.deepEqual(
    await rowsIn('id,amount,day\n20.00,12345678901234567.00,1.50\n1e3,0.10,2024-03-04'),
    [
      { id: 20, amount: { integer: '12345678901234567' }, day: { real: '1.50' } },
      { id: 1_000, amount: { real: '0.10' }, day: '2024-03-04' },
    ],
  );
});

test('a NUMERIC refuses a long number that a spreadsheet has cut short, and no other', async () => {
  for (const file of [
    'id,amount\n1,1.23457E+17',
    'id,amount\n1,"-1E+11"',
    'id;amount\n1;1,23457E+25',
    'id,day\n1,1.23457E+17',
  ])
    await assert.rejects(rowsIn(file), /line 2: .*a spreadsheet has rounded it/, file);
  const file = 'amount,price\n1.5E+10,1.23457E+17\n1.23456789010E+11,\n1.5e+21,\n1.5E-12,';
  assert.deepEqual(await rowsIn(file), [
    { amount: 15_000_000_000, price: { real: '1.23457E+17' } },
    { amount: 123_456_789_010 },
    { amount: { real: '1.5e+21' } },
    { amount: { real: '1.5E-12' } },
  ]);
  assert.deepEqual(await rowsIn('{"amount":1.5E+11}'), [{ amount: 150_000_000_000 }]);
});

test('lines that quotes join, and that could be rows, are refused unless the format is given', async () => {
  for (const lines of [
    ['id\tname', '1\t"Big drill', '2\tsaw', '3\tdisk 5"', '4\ty'],
    ['name\tid', '"Big drill\t1', 'saw\t2', 'disk 5"\t3', 'y\t4'],
    ['name', '"Big, drill', 'saw, small', 'disk 5"', 'y'],
  ])
    for (const end of ['\n', '\r\n', '\r']) {
      const file = lines.join(end);
      await assert.rejects(rowsIn(file), /line 2: .*joins 3 lines.*--format csv.*--format text/);
      assert.equal((await rowsIn(file, { format: 'csv' })).length, 2);
      if (end !== '\r') assert.equal((await rowsIn(file, { format: 'text' })).length, 4);
    }
  for (const file of [
    'id\tname\n1\t"a\n\n2\n3\tb"',
    'id\tname\r\n1\t"a\n2\tb"\n',
    'id\tname\n1\t"a\n2\tb"\r\n',
  ])
    await assert.rejects(rowsIn(file), /line 2: .*joins/, file);
});

test('a cell of several lines is imported where its lines cannot be rows', async () => {
  for (const [file, name] of [
    ['id\tname\n1\t"a\nb"\n', 'a\nb'],
    ['id,name\n1,"a\n2,b"\n', 'a\n2,b'],
    ['name\r\n"a\nb"\r\n', 'a\nb'],
    ['id\tname\r\n1\t"a\n2\tb"\r\n', 'a\n2\tb'],
    ['"name"\n"a\nb"\n', 'a\nb'],
  ] as const)
    assert.partialDeepStrictEqual(await rowsIn(file), [{ name }], file);
});

test('every line of a file of one column is a row', async () => {
  for (const file of ['name\na\n\n \n""\n', '\r\n"name"\r\n"a"\r\n\r\n" "\r\n""\r\n'])
    assert.deepEqual(await rowsIn(file), [{ name: 'a' }, {}, { name: ' ' }, { name: '' }]);
});

test('a line of empty fields is a row where the table can hold a row of NULLs', async () => {
  const table = { ...items, columns: items.columns.slice(1) };
  assert.deepEqual(await rowsIn('name,price\n,\n\n', { table }), [{}]);
  assert.deepEqual(await rowsIn('name,price\n,\n\n'), []);
});

test('between tabs, a quote within a field is an ordinary character', async () => {
  const file = 'id\tname\n1\t5" disk\n2\t"Yes" she said\n3\t"""a""\tb"\n4\tC:\\Users\n';
  const names = ['5" disk', '"Yes" she said', '"a"\tb', 'C:\\Users'];
  assert.deepEqual(
    await rowsIn(file),
    names.map((name, at) => ({ id: at + 1, name })),
  );
  assert.deepEqual(await rowsIn('name\nC:\\temp\n', { format: 'csv' }), [{ name: 'C:\\temp' }]);
});

test('the format text has the NULL and the escapes of PostgreSQL and MySQL in every column', async () => {
  const lines = [
    'id\tname\tpicture\tday',
    '\\N\t"a\\nb\\\\N\\\tc\\\nd\\\\\t\\\\x00ff\t\\N',
    '2\t\t\\N\tNULL',
  ];
  for (const end of ['\n', '\r\n'])
    assert.deepEqual(await rowsIn(lines.join(end) + end, { format: 'text' }), [
      { name: '"a\nb\\N\tc\nd\\', picture: { blob: 'AP8=' } },
      { id: 2, name: '', day: 'NULL' },
    ]);
  await assert.rejects(
    rowsIn('name\na\\\nb\nC:\\Users', { format: 'text' }),
    /line 4: .*no escape/,
  );
});

test('--null says what stands for NULL in every column, unless it is in quotes', async () => {
  const file = 'id,name,day\nNULL,NULL,NULL\n1,"NULL",\n';
  assert.deepEqual(await rowsIn(file, { nullText: 'NULL' }), [
    {},
    { id: 1, name: 'NULL', day: '' },
  ]);
  assert.deepEqual(await rowsIn('name,day\nNULL,\n', { nullText: '' }), [{ name: 'NULL' }]);
  await assert.rejects(rowsIn(file, { nullText: '' }), /line 2: "NULL" does not fit the column id/);
  await assert.rejects(rowsIn('{"id":1}', { nullText: '' }), /leave out --null/);
});

test('a file that quotes its numbers keeps its apostrophes', async () => {
  assert.deepEqual(await rowsIn(`"id","name"\r\n"1","'-5"\r\n`), [{ id: 1, name: "'-5" }]);
});

for (const [file, reason] of [
  ['id,day\n\\N,\\N\n', /line 2: .*column day: give --null (['"])\\N\1/],
  ['id,name\nNULL,NULL\n', /line 2: .*give --null NULL if/],
  ['id,name\n"NULL","NULL"\n', /line 2: "NULL" does not fit the column id/],
  ['id\tname\n1\ta\\nb\n', /line 2: .*Give --format text/],
  ['id\tname\n1\t"Hello\n2\t5" disk\n', /line 2: it is not valid CSV; a field/],
  ['id\n1\n\n2\n', /line 3: it is empty, and the column id cannot be NULL/],
  ['{"other":0.12345678901234567891}', /drop some of its digits/],
  ['{"name":"\\ud800"}', /surrogate/],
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
  [Buffer.from('id,name\n1,a\n2,Zoë\n', 'latin1'), /line 3: it is not UTF-8.*"CSV UTF-8"/],
  [gzipSync('id,name\n1,a\n'), /line 1: the file is compressed: pass it through gunzip$/],
] as const) {
  test(`a file is refused with ${reason.source}`, async () => {
    await assert.rejects(rowsIn(file), { code: 'INVALID_LINE', message: reason });
  });
}

test('a line or a quote that does not end is given up at the limit (slow)', async () => {
  const endless = 'x'.repeat(recordLengthMax + 1_048_576);
  await assert.rejects(
    rowsIn(`{"id":1}\n${endless}`, { pieceBytes: 262_144 }),
    /line 2: it is longer than/,
  );
  await assert.rejects(
    rowsIn(`name\n"${endless}"`, { pieceBytes: 262_144 }),
    /CSV_MAX_RECORD_SIZE/,
  );
  await assert.rejects(
    rowsIn(`name\n${endless}`, { pieceBytes: 262_144, format: 'text' }),
    /line 2: it is longer than/,
  );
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
    assert.deepEqual(await rowsIn(file, { pieceBytes: 64 }), [{ name, other, id, price, picture }]);
  };
  await fc.assert(fc.property(fc.constantFrom('csv', 'jsonl'), texts, texts, roundTrip), {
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
  const read = async (head: string, rest: string[], isText: boolean): Promise<void> => {
    await rowsIn(head + rest.join(''), isText ? { format: 'text' } : {}).catch((error: unknown) => {
      assert.ok(
        isKommanderError(error, 'INVALID_LINE') && Number(error.details.line) >= 1,
        String(error),
      );
    });
  };
  await fc.assert(
    fc.property(
      fc.constantFrom('', 'id,name\n', 'id\tname\n', '{"name":'),
      files,
      fc.boolean(),
      read,
    ),
  );
});
