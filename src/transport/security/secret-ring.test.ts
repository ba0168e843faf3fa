// The secrets of a node: which ones are valid, and how changes of their file are handled.

import assert from 'node:assert/strict';
import { chmodSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { inspect } from 'node:util';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { type VirtualClock, virtualClock } from '../../testing/virtual-clock.ts';
import {
  openSecretRing,
  type SecretRing,
  type SecretSource,
  secretFileBytesMax,
} from './secret-ring.ts';

const first = 'first secret, which is long enough';
const second = 'second secret, which is long enough';
const third = 'third secret, which is long enough';

interface FollowedFile {
  readonly directory: string;
  readonly file: string;
  readonly ring: SecretRing;
  readonly clock: VirtualClock;
  readonly events: ObservedEvent[];
  /** Lets the ring look until it has taken what is there. */
  readonly look: () => Promise<void>;
}

function write(file: string, ...lines: readonly string[]): void {
  writeFileSync(file, lines.map((line) => `${line}\n`).join(''), { mode: 0o600 });
}

async function follow(t: TestContext, ...lines: readonly string[]): Promise<FollowedFile> {
  const directory = temporaryDirectory(t);
  const file = join(directory, 'secrets');
  write(file, ...lines);
  return { directory, file, ...(await openFile(t, file)) };
}

async function openFile(
  t: TestContext,
  secretFile: string,
): Promise<Omit<FollowedFile, 'directory' | 'file'>> {
  const clock = virtualClock();
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const ring = await openSecretRing({ secretFile }, { clock, observer });
  t.after(() => ring.close());
  const look = async (): Promise<void> => {
    // Twice: what has changed is taken when the next look finds the same.
    for (let count = 0; count < 2; count++) {
      clock.advance(1_000);
      await lookEnded(clock);
    }
  };
  return { ring, clock, events, look };
}

/** The next look is planned when the last one is over. */
async function lookEnded(clock: VirtualClock): Promise<void> {
  while (clock.timerCount === 0) await nextTurn();
}

function openFixed(source: SecretSource): Promise<SecretRing> {
  const observer = ({ name }: ObservedEvent): never => assert.fail(name);
  return openSecretRing(source, { clock: virtualClock(), observer });
}

/** The texts of the secrets, which only a program can get that asks for them. */
function textsOf(ring: SecretRing): string[] {
  return ring.current().map(({ key }) => key.export().toString());
}

test('a file has one secret per line; empty lines, comments and surrounding spaces are ignored', async (t) => {
  const { ring, events } = await follow(
    t,
    `\uFEFF# ${third}`,
    '',
    `  ${first}\t\r`,
    `# ${third}`,
    '   ',
    second,
    second,
  );
  assert.deepEqual(textsOf(ring), [first, second]);
  assert.deepEqual(events, []);
});

test('secrets may be given as strings', async () => {
  const ring = await openFixed({ secrets: [first, ` ${second} `] });
  assert.deepEqual(textsOf(ring), [first, second]);
  ring.onChange(() => assert.fail('they never change'))();
  ring.close();
});

test('a node does not start without valid secrets, and the error does not show invalid ones', async (t) => {
  const directory = temporaryDirectory(t);
  const file = join(directory, 'secrets');
  const content = (bytes: string | Uint8Array): SecretSource => {
    writeFileSync(file, bytes);
    return { secretFile: file };
  };
  const cases: (readonly [SecretSource, RegExp])[] = [
    [{}, /give it or secrets/],
    [{ secretFile: file, secrets: [first] }, /not both/],
    [{ secrets: [] }, /no secret/],
    [{ secrets: [first, 'hunter2'] }, /secret 2 is shorter than 32 characters/],
    [{ secrets: [1, 2, 3, 4, 5].map((at) => first + at) }, /5 secrets, 4 are allowed/],
    [{ secrets: [`${first}\n${second}`] }, /secret 1 is not one line/],
    [{ secrets: [first, `# ${second}`] }, /secret 2 .* begins with #/],
    [{ secretFile: join(directory, 'none') }, /ENOENT/],
    [{ secretFile: directory }, /it is no file/],
  ];
  for (const [source, message] of cases) await refuses(source, message);
  await refuses(content('hunter2\n'), /shorter than 32/);
  await refuses(content('# nothing\n'), /no secret/);
  await refuses(content(new Uint8Array(40).fill(0xff)), /not UTF-8/);
  await refuses(content(`${first}\n${'#'.repeat(secretFileBytesMax)}`), /more than 16384 bytes/);
});

async function refuses(source: SecretSource, message: RegExp): Promise<void> {
  await assert.rejects(openFixed(source), (error) => {
    assert.ok(isKommanderError(error, 'INVALID_OPTION'), String(error));
    assert.match(error.message, message);
    assert.doesNotMatch(inspect(error), /hunter2|long enough/);
    return true;
  });
}

test('a changed file is used without a restart, and reported with the number of secrets', async (t) => {
  const { ring, file, events, look } = await follow(t, first);
  const [kept] = ring.current();
  let changeCount = 0;
  const stop = ring.onChange(() => {
    changeCount += 1;
  });
  write(file, second, first);
  await look();
  assert.deepEqual(textsOf(ring), [second, first]);
  assert.equal(ring.current()[1], kept, 'a secret that stays is the same one');
  assert.equal(changeCount, 1);
  assert.deepEqual(events, [
    { level: 'info', name: 'secrets-read', fields: { secretFile: file, count: 2 } },
  ]);
  write(file, '# a comment changes nothing', second, first);
  await look();
  assert.equal(changeCount, 1);
  stop();
  write(file, second);
  await look();
  assert.deepEqual(textsOf(ring), [second]);
  assert.equal(changeCount, 1, 'nobody listens any more');
  assert.ok(!ring.current().some(({ id }) => id === kept?.id), 'the removed one can be told');
});

test('a new order is a change, since another secret signs', async (t) => {
  const { ring, file, look } = await follow(t, first, second);
  const before = ring.current();
  write(file, second, first);
  await look();
  assert.deepEqual(ring.current(), [...before].reverse());
});

test('an invalid file leaves the secrets as they are, and is reported once until it is valid again', async (t) => {
  const { ring, file, events, look } = await follow(t, first);
  const contents = ['', 'hunter2', `${first}\n`.repeat(600), Buffer.alloc(40, 0xff)];
  for (const content of contents) {
    writeFileSync(file, content);
    await look();
  }
  rmSync(file);
  await look();
  assert.deepEqual(textsOf(ring), [first]);
  const fields = { secretFile: file, reason: 'it holds no secret', keptCount: 1 };
  assert.deepEqual(events, [{ level: 'warn', name: 'secrets-not-read', fields }]);
  write(file, second);
  await look();
  assert.deepEqual(textsOf(ring), [second]);
  rmSync(file);
  await look();
  assert.deepEqual(
    events.map(({ name, fields: { reason } }) => [name, reason]),
    [
      ['secrets-not-read', 'it holds no secret'],
      ['secrets-read', undefined],
      ['secrets-not-read', 'it cannot be read: ENOENT'],
    ],
  );
});

test('a file that is being written is used once it stops changing', async (t) => {
  const { ring, file, clock, events } = await follow(t, first, second);
  ring.onChange(() => assert.fail('half a file was taken'));
  for (const lines of [[], [first], [first, second]]) {
    write(file, ...lines);
    clock.advance(1_000);
    await lookEnded(clock);
  }
  clock.advance(100);
  await lookEnded(clock);
  assert.deepEqual(textsOf(ring), [first, second]);
  assert.deepEqual(events, []);
});

test('a symbolic link with a new target is a change, as in Kubernetes', {
  skip: lacks('POSIX'),
}, async (t) => {
  const directory = temporaryDirectory(t);
  for (const [version, secret] of [
    ['..1', first],
    ['..2', second],
  ] as const) {
    mkdirSync(join(directory, version));
    write(join(directory, version, 'secrets'), secret);
  }
  symlinkSync('..1', join(directory, '..data'));
  symlinkSync('..data/secrets', join(directory, 'secrets'));
  const { ring, look } = await openFile(t, join(directory, 'secrets'));
  assert.deepEqual(textsOf(ring), [first]);
  symlinkSync('..2', join(directory, '..data_tmp'));
  renameSync(join(directory, '..data_tmp'), join(directory, '..data'));
  rmSync(join(directory, '..1'), { recursive: true });
  await look();
  assert.deepEqual(textsOf(ring), [second]);
});

test('a file that other users can read is reported once', { skip: lacks('POSIX') }, async (t) => {
  const { file, events, look } = await follow(t, first);
  for (const mode of [0o640, 0o600, 0o604]) {
    chmodSync(file, mode);
    await look();
  }
  const fields = { secretFile: file, mode: '640' };
  assert.deepEqual(events, [{ level: 'warn', name: 'secret-file-exposed', fields }]);
  const again = await openFile(t, file);
  assert.equal(again.events[0]?.name, 'secret-file-exposed');
});

test('printing secrets does not show them', async (t) => {
  const { ring, file, events, look } = await follow(t, first);
  write(file, second);
  await look();
  const options = { showHidden: true, depth: 10 };
  for (const value of [ring, ring.current(), events]) {
    const shown = inspect(value, options) + JSON.stringify(value);
    assert.doesNotMatch(shown, /long enough/);
    assert.ok(!shown.includes(Buffer.from(second).toString('hex').slice(0, 16)));
  }
  assert.match(ring.current()[0]?.id ?? '', /^secret-\d+$/);
});

test('a closed ring does not read the file again, also when it is closed during a read or by a listener', async (t) => {
  const closedEarly = await follow(t, first);
  closedEarly.clock.advance(1_000);
  closedEarly.ring.close();
  const { ring, file, clock } = await follow(t, first);
  let changeCount = 0;
  ring.onChange(() => {
    changeCount += 1;
    ring.close();
  });
  write(file, second);
  clock.advance(1_000);
  await lookEnded(clock);
  clock.advance(100);
  while (changeCount === 0) await nextTurn();
  await nextTurn();
  assert.equal(clock.timerCount, 0);
  assert.deepEqual(textsOf(ring), [second], 'what it says stays');
  assert.equal(closedEarly.clock.timerCount, 0);
});
