// Outside commands and workflows, the clock and the random functions behave as without the package.
// Each case has its own process, because it matters what was there when the package loaded.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';

const source = (path: string): string => new URL(`../../src/${path}`, import.meta.url).href;

/** `load` imports the package, and `inCommand` runs a function in a command, at the time `ms`. */
const prelude = `
  import assert from 'node:assert/strict';
  import crypto from 'node:crypto';
  import { mock } from 'node:test';
  import { inspect, promisify } from 'node:util';
  const ms = Date.UTC(2021, 0, 1);
  let inCommand;
  async function load() {
    const { defineMachine } = await import('${source('services/machine.ts')}');
    const { timestampAt } = await import('${source('time/timestamp.ts')}');
    const { encode } = await import('${source('base/codec.ts')}');
    const { serviceStepCodec, serviceStepType } = await import('${source('ports/service-steps.ts')}');
    inCommand = (run) => {
      const machine = defineMachine({ initial: () => ({}), commands: { run } });
      const step = { kind: 'transact', version: 1, secret: '5'.repeat(64) };
      const position = { partitionId: 1, term: 1, timestamp: timestampAt(ms) };
      return machine().apply([
        { ...position, index: 1, type: serviceStepType, data: encode(serviceStepCodec, step) },
        { ...position, index: 2, ...machine.encode({ name: 'run' }) },
      ])[1];
    };
  }
  const times = () => [Date.now(), new Date().getTime()];
`;

async function passes(program: string, ...flags: string[]): Promise<void> {
  const options = [
    ...flags,
    '--input-type=module',
    '--eval',
    `${prelude}${program}; console.log('done')`,
  ];
  assert.match((await promisify(execFile)(process.execPath, options)).stdout, /^done/);
}

test('Date stays the class that it was, and the wrappers look like the real functions', () =>
  passes(`
    const Earlier = Date;
    class Before extends Date {}
    const format = new Intl.DateTimeFormat();
    const looks = () =>
      [Date, Date.now, Math.random, crypto.randomBytes, crypto.randomUUID, new Before(0)]
        .map((each) => [inspect(each), each.length])
        .concat([Date, Math, crypto, globalThis, globalThis.crypto].map(Object.keys));
    const before = looks();
    await load();
    assert.deepEqual(inCommand(times), [ms, ms]);
    class After extends Date {}
    assert.deepEqual(looks(), before);
    assert.ok(Date === Earlier && new Date().constructor === Date);
    for (const Type of [Date, Before, After]) {
      const date = new Type();
      assert.ok(date instanceof Date && date.constructor === Type && date.getTime() > ms);
    }
    assert.equal(format.format, format.format);
    assert.deepEqual([0].map(format.format), [new Date(0).toLocaleDateString()]);
    assert.equal((await promisify(crypto.randomBytes)(4)).length, 4);
    assert.ok((await promisify(crypto.generateKeyPair)('ed25519')).publicKey);
    assert.throws(() => crypto.randomInt(-1), { code: 'ERR_OUT_OF_RANGE' });
  `));

test('fake timers and stubs from before the package was loaded work, and can be reset', () =>
  passes(`
    const Earlier = Date;
    mock.timers.enable({ apis: ['Date'], now: 7 });
    mock.method(Math, 'random', () => 2);
    await load();
    const drawn = inCommand(() => Math.random());
    assert.deepEqual([inCommand(times), times(), Math.random()], [[ms, ms], [7, 7], 2]);
    mock.reset();
    assert.deepEqual([inCommand(times), inCommand(() => Math.random())], [[ms, ms], drawn]);
    assert.ok(Date === Earlier && new Date().constructor === Date);
    assert.ok(Date.now() > 7 && Math.random() < 1 && drawn < 1);
  `));

test('a second copy of the package wraps nothing again', () =>
  passes(`
    await load();
    const wrappers = () => [Date.now, Math.random, crypto.randomUUID];
    const before = wrappers();
    const copy = await import('${source('base/sources.ts')}?copy');
    (await import('${source('time/global-sources.ts')}?copy')).wrapGlobalSources();
    assert.deepEqual(wrappers(), before);
    assert.ok(inCommand(() => copy.withHostSources(times)).every((timeMs) => timeMs > ms));
  `));

test('a command gets the same with frozen intrinsics', () =>
  passes(
    `
    await load();
    assert.deepEqual(inCommand(times), [ms, ms]);
    assert.equal(inCommand(() => Math.random()), inCommand(() => Math.random()));
    assert.ok(Date.now() > ms && new Date().constructor === Date && Object.isFrozen(Math));
  `,
    '--frozen-intrinsics',
  ));

test('Temporal has the time of the command', () =>
  passes(
    `
    await load();
    const { Now } = Temporal;
    Now.timeZoneId ??= () => 'UTC';
    const read = () => [Now.instant().epochMilliseconds, String(Now.plainDateISO('UTC'))];
    assert.deepEqual(inCommand(read), [ms, '2021-01-01']);
    assert.ok(read()[0] > ms);
  `,
    ...('Temporal' in globalThis ? [] : ['--harmony-temporal']),
  ));
