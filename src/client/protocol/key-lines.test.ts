// The lines of an export, as editors and shells of all systems save them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { KommanderError } from '../../base/errors.ts';
import type { ImportSource } from '../api.ts';
import { importKeys } from './key-import.ts';
import { importBatch, type KeyLine, keyLines } from './key-lines.ts';
import { keyValueLimits } from './limits.ts';
import { lineBytesMax } from './text-lines.ts';

const good = '{"key":"ä🦊","value":" x\\r\\n"}';

async function read(source: ImportSource): Promise<KeyLine[]> {
  const lines: KeyLine[] = [];
  for await (const batch of keyLines(source)) lines.push(...batch);
  return lines;
}

test('a file means the same in every encoding, with any line ends, and in pieces of any length', async () => {
  const lines = [good, '  ', '\uFEFF{"key":"b","value":null,"valueBase64":"AP8=","index":3}\t'];
  const wanted = [
    { line: 1, key: 'ä🦊', value: ' x\r\n' },
    { line: 3, key: 'b', value: Uint8Array.of(0, 255) },
  ];
  for (const end of ['\n', '\r\n', '\r']) {
    const text = lines.join(end);
    const utf16 = (): Buffer => Buffer.from(`\uFEFF${text}${end}`, 'utf16le');
    const marked = Buffer.from(`\uFEFF${text}${end}\u001a`);
    for (const file of [Buffer.from(text), marked, utf16(), utf16().swap16()]) {
      assert.deepEqual(await read(file), wanted);
      assert.deepEqual(await read([...file].map((byte) => Uint8Array.of(byte))), wanted);
    }
  }
  assert.deepEqual(await read(''), []);
});

test('a bad line is named by its number, with what to do (slow)', async () => {
  const { keyBytesMax, valueBytesMax } = keyValueLimits;
  const cases: [string | Uint8Array, RegExp][] = [
    ['{"key":"a","value":"cut', /not a JSON object/],
    [`[${good}]`, /jq -c '\.\[\]'/],
    ['{', /jq -c \./],
    ['{"key":"a","value":"b","ttl":5}', /unknown field "ttl"/],
    ['{"key":"a"}', /either "value" or/],
    ['{"key":"a","value":"","valueBase64":""}', /either "value" or/],
    ['{"key":"a","value":7}', /must be a string/],
    ['{"key":"a","value":"\\ud800"}', /lone surrogates/],
    ['{"key":"a","valueBase64":"a b="}', /base64/],
    ['{"key":"\\ud800","value":""}', /"key"/],
    [`{"key":"${'ä'.repeat(keyBytesMax / 2)}a","value":""}`, /"key"/],
    [`{"key":"a","value":"${'a'.repeat(valueBytesMax + 1)}"}`, /more than 1048576 bytes/],
    ['{"key":"a","value":"","expiresAt":1800000000}', /milliseconds/],
    ['{"key":"a","value":"","leased":"yes"}', /"leased"/],
    [Buffer.from('{"key":"a","value":"ä"}', 'latin1'), /save it as UTF-8/],
    [Buffer.from('{"key":"a","value":"b"}', 'utf16le'), /save it as UTF-8/],
    [gzipSync(good), /gunzip/],
    [new Uint8Array(lineBytesMax + 1).fill(32), /more than 8388608 bytes/],
  ];
  for (const [bad, message] of cases) {
    const wanted = { code: 'INVALID_LINE', details: { line: 3 }, message };
    await assert.rejects(read([`${good}\r\n\r\n`, bad]), wanted);
  }
});

/** What `etcdctl get --prefix config -w json` of etcd 3.4 has printed. */
const ofEtcd =
  '{"header":{"cluster_id":15118495548433857066,"member_id":13668033151171901709,"revision":5,"raft_term":2},"kvs":[{"key":"Y29uZmlnL2J5dGVz","create_revision":4,"mod_revision":4,"version":1,"value":"AP8="},{"key":"Y29uZmlnL2VtcHR5","create_revision":3,"mod_revision":3,"version":1},{"key":"Y29uZmlnL25hbWU=","create_revision":2,"mod_revision":2,"version":1,"value":"Wm/DqyDwn6aK"},{"key":"Y29uZmlnL293bmVy","create_revision":5,"mod_revision":5,"version":1,"value":"YQ==","lease":4111120932872113928}],"count":4}';

/** In several layouts and encodings, whole and byte by byte. */
async function readAlike(json: string): Promise<unknown[]> {
  const keysIn = async (source: ImportSource) =>
    (await read(source)).map(({ key, value, leased }) => [key, leased ?? Buffer.from(value)]);
  const wanted = await keysIn(json);
  const indented = JSON.stringify(JSON.parse(json), null, '\t').replaceAll('\n', '\r\n');
  for (const text of [`\uFEFF\n${json}\n\u001a`, `\uFEFF${indented}`])
    for (const file of [Buffer.from(text), Buffer.from(text, 'utf16le')]) {
      assert.deepEqual(await keysIn(file), wanted);
      assert.deepEqual(await keysIn([...file].map((byte) => Uint8Array.of(byte))), wanted);
    }
  assert.deepEqual(await keysIn(`${indented}\n${indented}`), [...wanted, ...wanted]);
  return wanted;
}

test('a JSON array means the same as its items in lines, whatever their strings hold', async () => {
  const tricky = { key: '"kvs":[{\\', value: '\\"}],' };
  assert.deepEqual(await readAlike(`[${good},${JSON.stringify(tricky)}]`), [
    ['ä🦊', Buffer.from(' x\r\n')],
    [tricky.key, Buffer.from(tricky.value)],
  ]);
  assert.deepEqual(await readAlike('[]'), []);
  assert.equal((await readAlike(good)).length, 1);
});

test('the output of etcdctl gives its keys and values, and marks those of leases', async () => {
  const wanted = [
    ['config/bytes', Buffer.of(0, 255)],
    ['config/empty', Buffer.of()],
    ['config/name', Buffer.from('Zoë 🦊')],
    ['config/owner', true],
  ];
  assert.deepEqual(await readAlike(ofEtcd), wanted);
  assert.deepEqual(
    await readAlike(JSON.stringify((JSON.parse(ofEtcd) as { kvs: unknown }).kvs)),
    wanted,
  );
  assert.deepEqual(await readAlike('{"header":{"revision":5}}'), []);
  assert.deepEqual(await readAlike('{"kvs":[{"key":"YQ==","value":""}]}'), [['a', Buffer.of()]]);
});

test('a document may be larger than a line, but an item may not (slow)', async () => {
  const item = JSON.stringify({ key: 'k', value: 'a'.repeat(1_000_000) });
  assert.equal((await read(`[${Array(9).fill(item)}]`)).length, 9);
  await assert.rejects(read(`[{${' '.repeat(lineBytesMax)}}]`), /more than 8388608 bytes/);
});

test('a bad document is refused with its line and item', async () => {
  const valueless = Array(importBatch.linesMax).fill('{"key":"YQ=="}');
  const cases: [string, RegExp][] = [
    [`[${good},\n{"key":"a"}]`, /^line 2, item 2: it needs either/],
    [`[${good},{"key":"a",}]`, /^line 1, item 2: it is not a JSON object/],
    [`[${good} ${good}]`, /^line 1, item 2: expected "," or "]"/],
    [`[${good},]`, /^line 1, item 2: expected an object/],
    ['[["a","b"]]', /^line 1, item 1: expected an object/],
    [`[${good}]]`, /^line 1: expected an object/],
    [`[\n${good}`, /^line 2: the file ends in the middle/],
    ['[{"key":"a\n}]', /^line 1: a string lacks/],
    [`{\n"keys":[${good}]}`, /^line 2: the keys must be in the outermost array/],
    [ofEtcd.slice(0, -1), /ends in the middle/],
    [ofEtcd.replace('"count"', '"other"'), /unknown field/],
    [ofEtcd.replace('Y29uZmlnL25hbWU=', '/w=='), /item 3: the key "\/w==" is not UTF-8/],
    [ofEtcd.replace('AP8=', 'text!'), /item 1: .* must be base64/],
    [ofEtcd.replaceAll(/,"value":".*?"/g, ''), /item 1: .* without --keys-only/],
    [`{"kvs":[${valueless},{"key":"YQ==","value":"YQ=="}]}`, /without --keys-only/],
  ];
  for (const [bad, message] of cases)
    await assert.rejects(read(bad), { code: 'INVALID_LINE', message });
});

test('an import writes the last line of a key, and an error says which lines are written', async () => {
  const { linesMax } = importBatch;
  const text = Array.from({ length: linesMax + 2 }, (_, at) => `{"key":"k","value":"${at + 1}"}\n`);
  const values: unknown[] = [];
  const importer = {
    nowMs: () => 0,
    put: async ({ value }: KeyLine) => values.push(value),
    delete: () => assert.fail(),
  };
  await assert.rejects(importKeys(importer, keyLines([...text, 'bad'])), {
    message: /^line 1003: .* The lines before it are written/,
  });
  assert.deepEqual(values, ['1000', '1002']);
  const put = async ({ line }: KeyLine): Promise<void> => {
    if (line > linesMax) throw new KommanderError('aborted', { code: 'ABORTED' });
  };
  const wanted = { code: 'ABORTED', details: { line: 1001 }, mayHaveCommitted: true };
  await assert.rejects(importKeys({ ...importer, put }, keyLines(text)), wanted);
});

test('an expired last line ends its key, however far from the earlier line it is', async () => {
  const nowMs = 1_800_000_000_000;
  const line = (key: string, more = {}) => `${JSON.stringify({ key, value: '', ...more })}\n`;
  const over = { expiresAt: nowMs };
  const keys = new Set(['owned']);
  const importer = {
    nowMs: () => nowMs,
    put: async ({ key }: KeyLine) => keys.add(key),
    async delete(key: string) {
      if (!keys.delete(key))
        throw new KommanderError('no such key', {
          code: 'KEY_NOT_FOUND',
          details: { key, partitionId: 1 },
        });
    },
  };
  const lines = [
    ...Array<string>(importBatch.linesMax).fill(line('far')),
    ...[line('far', over), line('near'), line('near', over), line('back', over), line('back')],
    line('owned', { leased: true }),
  ];
  assert.deepEqual(await importKeys(importer, keyLines(lines)), { written: 1_002, skipped: 4 });
  assert.deepEqual([...keys], ['owned', 'back']);
});
