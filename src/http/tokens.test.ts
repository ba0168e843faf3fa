// Bearer tokens of the HTTP API: what is one, which are accepted, and what a change of their file
// does.

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../test/support/temporary-directory.ts';
import type { ObservedEvent } from '../ports/observer.ts';
import { type VirtualClock, virtualClock } from '../testing/virtual-clock.ts';
import { parseTokens, tokensMax } from './token-lines.ts';
import { openTokens, type Tokens } from './tokens.ts';

const first = 'the-first-token-0';
const second = 'another-token-1!';

interface Fixture {
  readonly tokens: Tokens;
  readonly clock: VirtualClock;
  readonly events: ObservedEvent[];
  readonly write: (text: string) => void;
  readonly file: string;
}

function fixture(t: TestContext, text: string): Fixture {
  const directory = temporaryDirectory(t);
  const file = join(directory, 'tokens');
  writeFileSync(file, text);
  const clock = virtualClock();
  const events: ObservedEvent[] = [];
  const tokens = openTokens({ file }, { clock, observer: (event) => void events.push(event) });
  return { tokens, clock, events, write: (changed) => writeFileSync(file, changed), file };
}

test('every token of a file is accepted, and nothing that only resembles one', (t) => {
  const { tokens } = fixture(t, `# made in May\n${first}\n\n  ${second}  \r\n`);
  assert.equal(tokens.grantOf(first)?.access, 'full');
  assert.equal(tokens.grantOf(second)?.access, 'full');
  const others = ['', first.slice(0, -1), `${first}x`, first.toUpperCase(), '# made in May'];
  for (const token of [...others, first + first]) {
    // The token that was accepted last is compared in another way.
    assert.equal(tokens.grantOf(first)?.access, 'full');
    assert.equal(tokens.grantOf(token)?.access, undefined, token);
  }
});

test('a token is read-only if any of its lines says so, and a misspelt word gives no access', (t) => {
  const { tokens } = fixture(t, `${first} \t read-only\r\n${first}\n${second}read-only`);
  assert.equal(tokens.grantOf(first)?.access, 'read-only');
  assert.equal(tokens.grantOf(second)?.access, undefined);
  assert.throws(() => fixture(t, `${first} red-only`), /line 1 .* "read-only" or nothing/);
});

test('a comment may follow a token, and a # inside a token is a part of it', (t) => {
  const { tokens, events } = fixture(t, `${first} # of Ann\r${second}#1\tReadOnly\t# read-write`);
  assert.equal(tokens.grantOf(first)?.access, 'full');
  assert.equal(tokens.grantOf(`${second}#1`)?.access, 'read-only');
  assert.equal(tokens.grantOf(second)?.access, undefined);
  assert.deepEqual(events, []);
});

test('a token in quotes or after a name is accepted with and without them, with a warning', (t) => {
  const lines = [`"${first}"`, `'${first}',`, `TOKEN=${first}`, `KOMMANDER_HTTP_TOKEN="${first}"`];
  for (const line of lines) {
    const { tokens, events } = fixture(t, `${second}\n${line} read-only`);
    assert.deepEqual(
      [tokens.grantOf(line)?.access, tokens.grantOf(first)?.access],
      ['read-only', 'read-only'],
    );
    assert.deepEqual(
      events.map(({ level, name }) => [level, name]),
      [['warn', 'http-token-doubtful']],
    );
    assert.match(String(events[0]?.fields.advice), /tokens, line 2: .* write the token alone$/);
    assert.doesNotMatch(JSON.stringify(events), /first/);
  }
});

test('a doubtful line neither changes the access of another, nor makes a short or partial token valid', (t) => {
  const text = `${first}\n"${first}" read-only\nTOKEN=only-12-long\nuser=${second}\nabcdefgh12token==`;
  const { tokens } = fixture(t, text);
  assert.equal(tokens.grantOf(first)?.access, 'full');
  for (const part of ['only-12-long', second, '='])
    assert.equal(tokens.grantOf(part)?.access, undefined);
});

test('",read-only" stays a part of its token, with a warning: the rest would be a key to full access', (t) => {
  const { tokens, events } = fixture(t, `${first},read-only`);
  assert.equal(tokens.grantOf(`${first},read-only`)?.access, 'full');
  assert.equal(tokens.grantOf(first)?.access, undefined);
  assert.match(String(events[0]?.fields.advice), /line 1: .* does not limit it: put a space/);
});

test('a changed file is read again after a second: new tokens are accepted, removed ones are not', (t) => {
  const { tokens, clock, events, write } = fixture(t, first);
  write(`${second}\n`);
  clock.advance(999);
  assert.equal(tokens.grantOf(first)?.access, 'full');
  clock.advance(1);
  assert.equal(tokens.grantOf(first)?.access, undefined);
  assert.equal(tokens.grantOf(second)?.access, 'full');
  assert.deepEqual(
    events.map(({ name }) => name),
    ['http-tokens-changed'],
  );
});

test('a file that cannot be used any more changes nothing, and is reported once without its text', (t) => {
  const { tokens, clock, events, write, file } = fixture(t, first);
  for (const bad of ['', 'short', `${second}\nwith spaces in the token`]) {
    write(bad);
    clock.advance(1_000);
    assert.equal(tokens.grantOf(first)?.access, 'full', bad);
    assert.equal(tokens.grantOf(second)?.access, undefined, bad);
  }
  rmSync(file);
  clock.advance(1_000);
  assert.equal(tokens.grantOf(first)?.access, 'full');
  assert.deepEqual(
    events.map(({ level, name }) => [level, name]),
    [['error', 'http-tokens-not-read']],
  );
  assert.doesNotMatch(String(events[0]?.fields.error), /short/);
  write(second);
  clock.advance(1_000);
  assert.equal(tokens.grantOf(second)?.access, 'full');
});

test('an invalid token is refused with the number of its line and without its text', () => {
  const cases: [string, RegExp][] = [
    ['', /it has no token/],
    ['# nothing\n', /it has no token/],
    [`${first}\nfifteen-letters`, /line 2 is not a token: expected 16 to 1024 printable/],
    ['x'.repeat(1_025), /line 1/],
    ['a token with spaces', /line 1/],
    ['ein-längerer-schlüssel', /line 1/],
    [`${first}\n`.repeat(tokensMax + 1), /more than 100 tokens/],
  ];
  for (const [text, message] of cases) {
    assert.throws(
      () => parseTokens(text, 'tokens.txt'),
      (error: Error) => {
        assert.match(error.message, /^tokens of the HTTP API, tokens\.txt: /);
        assert.match(error.message, message);
        assert.doesNotMatch(error.message, /fifteen|spaces in|längerer|first/);
        return true;
      },
    );
  }
  assert.equal(parseTokens(`${first}\n`.repeat(tokensMax), 'x').grants.length, tokensMax);
});

test('a file that is missing or is none is refused at the start', () => {
  const context = { clock: virtualClock(), observer: () => {} };
  for (const file of ['/none/tokens', tmpdir()]) {
    assert.throws(() => openTokens({ file }, context), {
      code: 'INVALID_OPTION',
      message: /cannot be read/,
    });
  }
});
