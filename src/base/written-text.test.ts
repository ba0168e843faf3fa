// Text as editors and shells save it.

import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { MalformedBytesError, utf8Bytes } from './bytes.ts';
import { decodePemFile, decodeTextFile, decodeTextStream } from './written-text.ts';

const marked = '\uFEFF{"näme": "🦊"}\r\n';

test('a string is the same in UTF-8 with and without a byte order mark, and in UTF-16 with one', () => {
  const text = marked.slice(1);
  const encoded = [
    utf8Bytes(text),
    utf8Bytes(marked),
    Buffer.from(marked, 'utf16le'),
    Buffer.from(marked, 'utf16le').swap16(),
  ];
  for (const bytes of encoded) assert.equal(decodeTextFile(bytes), text);
  assert.equal(decodeTextFile(new Uint8Array(0)), '');
});

test('a string in another encoding is refused with what to do, and none of it is shown', () => {
  const latin1 = Buffer.from('größe', 'latin1');
  const halved = Buffer.from(marked, 'utf16le').subarray(0, -1);
  for (const bytes of [latin1, halved]) {
    const message = 'it is not UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8';
    assert.throws(() => decodeTextFile(bytes), new MalformedBytesError(message));
  }
});

test('a PEM file is read however its lines end and are indented, and whatever its comments are written in', () => {
  const lines = ['-----BEGIN X-----', 'QUJD', '-----END X-----'];
  const pem = `${lines.join('\n')}\n`;
  const forms = [
    utf8Bytes(lines.join('\n')),
    utf8Bytes(`\uFEFF${lines.join('\r\n')}\r\n`),
    Buffer.from(`\uFEFF  ${lines.join(' \r\n\r\n  ')}\n\n`, 'utf16le'),
  ];
  for (const bytes of forms) assert.equal(decodePemFile(bytes), pem);
  assert.equal(decodePemFile(Buffer.from(`Zürich\n${pem}`, 'latin1')), `Z\uFFFDrich\n${pem}`);
});

/** The pieces of text, and then the error if there is one. */
async function streamed(bytes: Uint8Array, pieceBytes: number): Promise<[string[], unknown]> {
  const pieces = Array.from({ length: Math.ceil(bytes.length / pieceBytes) }, (_, at) =>
    bytes.subarray(at * pieceBytes, (at + 1) * pieceBytes),
  );
  const texts: string[] = [];
  try {
    for await (const text of decodeTextStream(Readable.from(pieces))) texts.push(text);
  } catch (error) {
    return [texts, error];
  }
  return [texts, undefined];
}

test('a stream gives exactly the text before an invalid byte, wherever its pieces end', async () => {
  // A replacement character in the file is text like any other.
  const valid = `${marked}\uFFFD\n`;
  const utf16 = (): Buffer => Buffer.from(`${valid}\uDC00 and more`, 'utf16le');
  const files = [
    Buffer.concat([Buffer.from(valid), Buffer.from('ë and more', 'latin1')]),
    Buffer.from(`${valid}🦊`).subarray(0, -1),
    utf16(),
    utf16().swap16(),
  ];
  for (const file of files)
    for (let pieceBytes = 1; pieceBytes <= file.length; pieceBytes++) {
      const [texts, error] = await streamed(file, pieceBytes);
      assert.equal(texts.join(''), valid.slice(1));
      assert.ok(error instanceof MalformedBytesError);
    }
});

test('a stream gives the text of at most 64 KiB at once, and that of a single byte', async () => {
  const [texts] = await streamed(Buffer.alloc(65_537, 'a'), 65_537);
  assert.deepEqual(
    texts.map(({ length }) => length),
    [65_536, 1],
  );
  assert.deepEqual(await streamed(Buffer.from('a'), 1), [['a'], undefined]);
});
