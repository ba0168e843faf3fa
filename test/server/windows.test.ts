// Under the imitation of Windows, where no process can signal another, nodes still shut down.
// Slow: each test starts servers as processes.

import assert from 'node:assert/strict';
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { imitatesWindows, likeWindows } from '../support/like-windows.ts';
import { NodeProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** Built, because the sources take long to load at each restart. */
const entryFile = join(import.meta.dirname, '../../dist/server/main.js');
const library = JSON.stringify(new URL('../../dist/index.js', import.meta.url));

const alone = (listen: string): string[] => ['--node-id', 'a', '--members', `a=${listen}`];

async function serve(t: TestContext, flagsOf: (listen: string) => string[]) {
  const [listen = '', http = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const flags = ['--data', temporaryDirectory(t), '--listen', listen, '--http', http];
  const words = [entryFile, 'serve', ...flagsOf(listen), ...flags, '--log-level', 'info'];
  const node = new NodeProcess(words, { t, command: [process.execPath], env: likeWindows });
  let seenLength = 0;
  async function nextLine(text: string): Promise<void> {
    await node.prints(text, seenLength);
    seenLength = node.output.indexOf(text, seenLength) + text.length;
  }
  async function endGracefully(signal: NodeJS.Signals): Promise<void> {
    node.child.kill(signal);
    await nextLine('"isOrderly":true');
    assert.equal(await node.exited, signal === 'SIGKILL' ? signal : 0);
  }
  await nextLine('kommander ready');
  return { http, nextLine, endGracefully };
}

test('--watch keeps the state through edits, and tells of a crash', imitatesWindows, async (t) => {
  const folder = temporaryDirectory(t);
  function save(name: string, code: string): void {
    writeFileSync(join(folder, 'draft'), code);
    renameSync(join(folder, 'draft'), join(folder, name));
  }
  save('amount.cjs', 'module.exports = 1;');
  save('step.cjs', "module.exports = Number(require('./amount.cjs'));");
  save(
    'shop.mjs',
    `import { command, defineMachine, query } from ${library};
    import step from ${JSON.stringify(join(folder, 'step.cjs'))};
    process.send({ 'watch:require': [null] });
    const add = command({ public: true }, (state) => (state.total += step));
    const queries = { processId: query({ public: true }, () => process.pid) };
    export const shop = defineMachine({ initial: () => ({ total: 0 }), commands: { add }, queries });`,
  );
  const server = await serve(t, () => [join(folder, 'shop.mjs'), '--watch']);
  const url = `http://${server.http}/v1/services/shop`;
  const call = async (name: string) =>
    (await (await fetch(`${url}/${name}`, { method: 'POST' })).json()) as number;
  await call('add');
  save('amount.cjs', 'module.exports = ;');
  await server.nextLine('It starts again after the next edit');
  save('amount.cjs', 'module.exports = 10;');
  await server.nextLine('kommander ready');
  assert.equal(await call('add'), 11);
  process.kill(await call('processId'), 'SIGKILL');
  await server.nextLine('replays its latest commands');
  save('step.cjs', 'module.exports = 10;');
  await server.nextLine('kommander ready');
  assert.equal(await call('add'), 21);
  await server.endGracefully('SIGKILL');
});

test('a node shuts down at Ctrl-Break', imitatesWindows, async (t) => {
  await (await serve(t, alone)).endGracefully('SIGUSR2');
});

test('--nodes shuts down when its console is closed', imitatesWindows, async (t) => {
  const server = await serve(t, (at) => ['--nodes', '1', ...alone(at)]);
  await server.endGracefully('SIGHUP');
});
