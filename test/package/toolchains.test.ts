// What loaders and bundlers do to the package, done here by hooks: a second copy of it, and one
// without `import.meta`. `npm run test:package` tries the real tools.
// Slow: it packs the package.

import assert from 'node:assert/strict';
import { globSync, readdirSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { totalmem } from 'node:os';
import process from 'node:process';
import { test } from 'node:test';
import { staticDiscovery } from '../../src/discovery/static.ts';
import * as own from '../../src/index.ts';
import { blueprintOf } from '../../src/ports/portable.ts';
import { threadProgram } from '../../src/ports/thread-program.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { sqliteCodeOf } from '../../src/wal/directory/node-sqlite.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { inDirectory, read, root } from '../support/pages.ts';

const onBun = '#bun';
const mark = '#bundled';
registerHooks({
  resolve(specifier, context, next) {
    const found = next(specifier, context);
    const isInside = context.parentURL?.endsWith(mark) && specifier.startsWith('.');
    return isInside ? { ...found, url: found.url + mark } : found;
  },
  load(url, context, next) {
    const loaded = next(url, context);
    if (!url.endsWith(mark)) return loaded;
    const source = Buffer.from(loaded.source as Uint8Array).toString();
    return { ...loaded, source: source.replaceAll('import.meta', '({})') };
  },
});

const bundled = (await import(`../../src/index.ts${mark}`)) as typeof own;
const { durableWal, durableEngines } = (await import(
  `../../src/wal/durable.ts${mark}`
)) as typeof import('../../src/wal/durable.ts');

function alone(): own.NodeOptions {
  const transport = memoryNetwork().transport();
  const discovery = staticDiscovery({ a: 'a:1' });
  return { nodeId: 'a', listen: 'a:1', wal: memoryWal(), transport, discovery };
}

test('copies of the package recognise the errors of each other, and subclasses only their own', () => {
  class ShardError extends own.KommanderError {}
  const error = new bundled.KommanderError('closed', { code: 'NODE_CLOSED' });
  assert.notEqual(bundled.KommanderError, own.KommanderError);
  assert.ok(own.isKommanderError(error, 'NODE_CLOSED'));
  assert.ok(new ShardError('closed', { code: 'NODE_CLOSED' }) instanceof bundled.KommanderError);
  const lookAlike = Object.assign(new Error('closed'), { name: error.name, code: error.code });
  assert.deepEqual(
    [error instanceof ShardError, lookAlike instanceof own.KommanderError],
    [false, false],
  );
});

test('a node runs the machine and the log store of another copy, and a refusal stays a refusal', () =>
  inDirectory(async (path) => {
    const counter = bundled.defineMachine({
      initial: () => ({ total: 0 }),
      apply(state, amount: number) {
        if (amount < 0) throw new own.KommanderError('negative', { code: 'INVALID_ARGUMENT' });
        state.total += amount;
        return state.total;
      },
    });
    const wal = durableWal({ path });
    assert.equal(blueprintOf(wal)?.factory, 'durableWal');
    await using node = await own.openNode({ ...alone(), wal, stateMachine: counter });
    const totals = node.partition(1, counter);
    assert.equal(await totals.replicate(14, { retry: true }), 14);
    await assert.rejects(totals.replicate(-1, { retry: true }), { code: 'INVALID_ARGUMENT' });
  }));

test("a guard of one copy holds for the commands of another's node", async () => {
  const counter = own.defineMachine({ initial: () => ({}), commands: { touch() {} } });
  await using node = await own.openNode({ ...alone(), machines: { counter } });
  const remove = bundled.guardCommands((command) => assert.fail(`${command} is guarded`));
  try {
    await assert.rejects(node.service(counter).touch(), /touch is guarded/);
  } finally {
    remove();
  }
});

test('in a bundle, what needs a thread is refused with advice before anything is written', () =>
  inDirectory(async (path) => {
    const refusal = { code: 'MISSING_DEPENDENCY', message: /keep kommander out of the bundle/ };
    await assert.rejects(durableEngines.sqlite.wal(path).open(), refusal);
    const wal = durableWal({ path });
    await assert.rejects(bundled.openNode({ ...alone(), wal, worker: true }), refusal);
    await assert.rejects(own.openNode({ ...alone(), wal, worker: true }), {
      code: 'INVALID_OPTION',
      message: /without the URL of its module/,
    });
    assert.deepEqual(readdirSync(path), []);
  }));

test('the program of a thread is looked for only from the own file of its caller', () => {
  const wanted = {
    caller: 'wal/sqlite',
    program: 'wal/sqlite/worker',
    feature: 'it',
    alternative: 'not',
  };
  const dist = new URL('../../dist', import.meta.url).href;
  const found = threadProgram({ ...wanted, callerUrl: `${dist}/wal/sqlite.js?tsx=1` });
  assert.equal(found.href, `${dist}/wal/sqlite/worker.js`);
  // The second is a path of the host on which webpack has made a bundle.
  for (const callerUrl of [`${dist}/wal/bundle.js`, `${dist}/gone/wal/sqlite.js`])
    assert.throws(() => threadProgram({ ...wanted, callerUrl }), { code: 'MISSING_DEPENDENCY' });
});

test('an error of SQLite that has only its text, as in Deno, has its code', () => {
  const texts = ['database is locked', 'database or disk is full', 'something else'];
  assert.deepEqual(
    texts.map((text) => sqliteCodeOf(new Error(text))),
    [5, 13, undefined],
  );
});

test('no source imports a name from node:process, of which Deno exports only some', () => {
  const sources = globSync('src/**/*.ts', { cwd: root }).filter((file) => !/\.test\./.test(file));
  assert.deepEqual(
    sources.filter((file) => /\} from 'node:process'/.test(read(file))),
    [],
  );
});

test('on Bun, whose heap has no limit, only the memory of the machine bounds it', async (t) => {
  Object.assign(process.versions, { bun: '1.5.0' });
  t.after(() => Reflect.deleteProperty(process.versions, 'bun'));
  const { ownHeapLimit } = (await import(
    `../../src/ports/process-limits.ts${onBun}`
  )) as typeof import('../../src/ports/process-limits.ts');
  assert.equal(ownHeapLimit(), Math.min(process.constrainedMemory() || Infinity, totalmem()));
});
