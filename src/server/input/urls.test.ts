// URLs of nodes as operators write them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeUrl } from './urls.ts';

test('the address of a node is taken with and without scheme, in capitals, with blanks and slashes around it', () => {
  for (const [text, url] of [
    ['127.0.0.1:7101', 'http://127.0.0.1:7101'],
    [' http://[::1]:7101/\r', 'http://[::1]:7101'],
    ['HTTPS://Node-A.Example:7101//', 'https://node-a.example:7101'],
    ['http://proxy/kommander/', 'http://proxy/kommander'],
  ] as const) {
    assert.equal(nodeUrl(text, '--http'), url);
  }
});

test('what is more than an address is refused with what to leave out', () => {
  for (const [text, message] of [
    ['http://h:7101/?forward=false#x', /^--http: .*: leave out \?forward=false#x$/],
    ['ftp://h', /is not a URL such as http:/],
    ['http://a:b@h', /^--http: the URL of a node has no name or password/],
  ] as const) {
    assert.throws(() => nodeUrl(text, '--http'), { code: 'INVALID_OPTION', message });
  }
});
