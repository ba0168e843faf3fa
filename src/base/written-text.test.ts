// Text as editors and shells save it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MalformedBytesError, utf8Bytes } from './bytes.ts';
import { decodePemFile, decodeTextFile } from './written-text.ts';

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
