// The commands that `recover` and `restore` print are run as an operator would paste them into a
// shell, for the key-value server and for a cluster of services.
// Slow: the nodes use disks and sockets.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { shellWord } from '../../src/base/shell-word.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const sourceOf = (file: string): string =>
  JSON.stringify(new URL(`../../src/${file}`, import.meta.url).href);

const services = `
  import { command, defineMachine, query } from ${sourceOf('index.ts')};
  import { sqlite } from ${sourceOf('sqlite/index.ts')};
  export { workflowMachine as workflows } from ${sourceOf('workflows/index.ts')};
  export const shop = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE shows (id TEXT)' }),
    commands: { add: command({ public: true }, (db) => void db.run("INSERT INTO shows VALUES ('hamlet')")) },
    queries: { all: query({ public: true }, (db) => db.all('SELECT id FROM shows')) },
  });`;

/** The lines that a tool has printed for this command, without `kommander`. */
function printedIn(output: string, name: string): string[] {
  return [...output.matchAll(/kommander (.*)/g)].flatMap(([, line = '']) =>
    line.startsWith(name) ? line : [],
  );
}

async function succeeded(words: readonly string[], url = ''): Promise<string> {
  const { code, stdout, stderr } = await runCommand(words, url ? { KOMMANDER_URL: url } : {});
  assert.equal(code, 0, `${words.join(' ')}: ${stdout}${stderr}`);
  return stdout;
}

/** Opens the server of a command line in this process, and waits until it is ready. */
async function served(t: TestContext, line: string) {
  const program = buildProgram(entryFile);
  const serve = must(
    program.commands.find((each) => each.name() === 'serve'),
    'there is such a command',
  );
  serve.action(() => {});
  program.parse(shellWords(line), { from: 'user' });
  const given = serve.opts<Record<string, string>>();
  // The default addresses may be in use.
  const listen = given.members === undefined ? `127.0.0.1:${(await freePorts(1))[0]}` : undefined;
  const flags = { ...given, machines: serve.args[0], http: '127.0.0.1:0', listen };
  const server = await openServer(readServeOptions({ flags, environment: {} }), () => {});
  let closing: Promise<unknown> | undefined;
  const stop = (): Promise<unknown> => {
    closing ??= server.close();
    return closing;
  };
  t.after(stop);
  const url = `http://${server.http}`;
  await until(async () => (await fetch(`${url}/readyz`)).ok, 50);
  return { url, stop };
}

/** The words of a line, as a real shell takes them. */
function shellWords(line: string): string[] {
  const printed = execFileSync('sh', ['-c', `printf '%s\\n' ${line}`], { encoding: 'utf8' });
  return printed.trimEnd().split('\n');
}

for (const [kind, { file, write, read }] of Object.entries({
  'the key-value server': { file: '', write: 'put k hamlet', read: 'get k' },
  'a cluster of services': { file: services, write: 'call shop add', read: 'call shop all' },
}))
  test(`what recover and restore print brings ${kind} back`, async (t) => {
    const folder = temporaryDirectory(t);
    const at = (name: string): string => join(folder, `it's ${name}`);
    await writeFile(at('services.mjs'), file);
    const module = file && shellWord(at('services.mjs'));
    const [a, x, y] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const data = shellWord(at('old'));
    const old = await served(t, `serve ${module} --node-id a --members a=${a} --data ${data}`);
    await succeeded(write.split(' '), old.url);
    await succeeded(['backup', '--out', at('backup')], old.url);
    await old.stop();
    const start = async (output: string) => {
      const [line = '', ...others] = printedIn(output, 'serve');
      assert.deepEqual([line.includes('FILE'), others], [file !== '', []], output);
      const node = await served(t, line.replace('FILE', module));
      assert.match(await succeeded(read.split(' '), node.url), /hamlet/);
      return node;
    };

    const planning = ['recover', 'plan', at('old'), '--members', `x=${x}`, '--out', at('plan')];
    const [applying = ''] = printedIn(await succeeded(planning), 'recover apply');
    const { id } = JSON.parse(await readFile(at('plan'), 'utf8')) as { id: string };
    const applied = await succeeded(
      shellWords(`${applying.replace(/DIR$/, shellWord(at('new')))} --confirm ${id}`),
    );
    const recovered = await start(applied);
    const later = printedIn(applied, '').slice(1);
    assert.deepEqual(
      later.map((line) => line.split(' ', 2).join(' ')),
      file === '' ? ['recover verify'] : ['recover verify', 'runs list'],
    );
    for (const line of later)
      await succeeded(shellWords(line.replace(/URLS$/, recovered.url)), recovered.url);
    await recovered.stop();

    const restoring = ['restore', '--from', at('backup'), '--data'];
    const member = ['--node-id', 'y', '--members', `y=${y}`];
    await (await start(await succeeded([...restoring, at('member'), ...member]))).stop();
    if (file !== '') await start(await succeeded([...restoring, at('single')]));
  });
