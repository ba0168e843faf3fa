// An installed `kommander` and a project that has a copy of its own: which of them runs a command,
// and what holds if both have to.
// Alone: its servers are processes, and it takes long.

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { releaseVersion } from '../../src/base/release.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { copyToRun, projectCopyOf } from '../../src/server/project-copy.ts';
import { warningsOf } from '../../src/server/serve/services.ts';
import { type NodeProcess, serveProcess } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const installed = join(root, 'dist/server/main.js');

interface Project {
  readonly directory: string;
  readonly module: string;
  /** The folder of its Kommander. */
  readonly copy: string;
  readonly entryFile: string;
}

/** Its copy has only a manifest and a command. */
async function projectWith(t: TestContext, version: string, command = ''): Promise<Project> {
  const directory = realpathSync(temporaryDirectory(t));
  const [module, copy] = [join(directory, 'shop.mjs'), join(directory, 'node_modules/kommander')];
  const entryFile = join(copy, 'dist/server/main.js');
  mkdirSync(join(entryFile, '..'), { recursive: true });
  const manifest = { version, type: 'module', bin: { kommander: './dist/server/main.js' } };
  writeFileSync(join(copy, 'package.json'), JSON.stringify(manifest));
  writeFileSync(entryFile, command);
  writeFileSync(module, '');
  return { directory, module, copy, entryFile };
}

/** With a whole copy, and a module whose command starts a workflow. */
async function shopProject(t: TestContext): Promise<Project> {
  const project = await projectWith(t, releaseVersion);
  for (const part of ['package.json', 'dist'])
    cpSync(join(root, part), join(project.copy, part), { recursive: true });
  symlinkSync(join(root, 'node_modules'), join(project.copy, 'node_modules'));
  writeFileSync(
    project.module,
    `import { command, defineMachine, query } from 'kommander';
    import { defineWorkflow, workflowMachine } from 'kommander/workflows';
    const shop = defineMachine({
      name: 'shop',
      initial: () => ({ shipped: 0 }),
      commands: {
        buy: command({ public: true }, (_state, _input, context) => {
          context.send(workflowMachine.commands.start, checkout.starting('order', 1));
        }),
        ship: command({}, (state) => void (state.shipped += 1)),
      },
      queries: { shipped: query({ public: true }, (state) => state.shipped) },
    });
    export const checkout = defineWorkflow('checkout', (flow) => flow.call('ship', shop.commands.ship, 1));
    export const machines = { shop, workflows: workflowMachine };`,
  );
  return project;
}

async function serve(t: TestContext, project: Project, ...more: string[]): Promise<NodeProcess> {
  const [http, listen] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const cluster = ['--members', `a=${listen}`, '--data', join(project.directory, 'data')];
  const flags = [project.module, ...cluster, '--stop-with-parent', ...more];
  return serveProcess('a', http ?? '', flags, { t, entry: installed });
}

async function assertRunCompletes(node: NodeProcess): Promise<void> {
  await allReady([node]);
  const call = (name: string): Promise<Response> =>
    fetch(`${node.url}/v1/services/shop/${name}`, { method: 'POST' });
  assert.ok((await call('buy')).ok);
  await until(async () => (await (await call('shipped')).json()) === 1, 50);
  assert.equal(await node.end('SIGTERM'), 0);
  await until(() => node.stderr.includes('"isOrderly":true'), 20);
}

test("serve and freeze go to the project's copy, wherever the module is named", async (t) => {
  const { directory, module, entryFile } = await projectWith(t, '0.10.0');
  const [json, yaml] = [join(directory, 'node.json'), join(directory, 'node.yaml')];
  writeFileSync(json, JSON.stringify({ machines: module, optionOfTomorrow: 1 }));
  writeFileSync(yaml, `KOMMANDER_MACHINES: ${module}`);
  for (const [words, environment] of [
    [['serve', module], {}],
    [['--output', 'json', 'serve', '--flag-of-tomorrow', '1', '--data', 'next.js', module], {}],
    [['serve', `--machines=${module}`], { KOMMANDER_MACHINES: 'other.ts' }],
    [['serve', '--check'], { KOMMANDER_MACHINES: `"${module}"` }],
    [['serve', '--config', json], {}],
    [['serve'], { KOMMANDER_CONFIG: yaml }],
    [['freeze', '--migrations', 'drizzle', module], {}],
  ] as const)
    assert.equal(copyToRun(words, environment)?.entryFile, entryFile, words.join(' '));
  for (const [words, environment] of [
    [['serve', '--data', directory], {}],
    [['serve', join(directory, 'missing.ts')], {}],
    [['serve', '--config', join(directory, 'missing.json')], {}],
    [['serve', '--config', json], { KOMMANDER_MACHINES: import.meta.filename }],
    [['status'], { KOMMANDER_MACHINES: module }],
    [['put', 'serve', module], {}],
    [['constructor', module], {}],
  ] as const)
    assert.equal(copyToRun(words, environment), undefined, words.join(' '));
});

test('serve warns of a copy that has no command to hand over to', async (t) => {
  const project = await projectWith(t, '0.12.0');
  rmSync(projectCopyOf(project.module)?.entryFile ?? assert.fail());
  assert.equal(copyToRun(['serve', project.module], {}), undefined);
  const options = readServeOptions({ flags: { machines: project.module }, environment: {} });
  assert.match(warningsOf(options)[0]?.advice ?? '', /imports Kommander 0\.12\.0 from .*npx/);
});

test('another release gets the process with its signals, and the log says so (slow)', async (t) => {
  const command = `process.on('SIGTERM', () => setImmediate(() => process.exit(7)));
    setInterval(() => {}, 1000);
    setImmediate(() => console.log(process.pid));`;
  const node = await serve(t, await projectWith(t, '0.12.0', command), '--flag-of-its-own');
  await until(() => node.stdout !== '' && node.stderr !== '', 20);
  assert.equal(Number(node.stdout), node.child.pid);
  const line = { msg: 'project-release-runs', release: '0.12.0', installed: releaseVersion };
  assert.partialDeepStrictEqual(JSON.parse(node.stderr), line);
  assert.equal(await node.end('SIGTERM'), 7);
});

test("the installed command serves a project's workflow, with a thread too (slow)", async (t) => {
  const node = await serve(t, await shopProject(t), '--worker-thread');
  await assertRunCompletes(node);
  assert.doesNotMatch(node.stderr, /two-copies|project-release-runs/);
});

test('without the command of that copy, the installed one runs the workflow (slow)', async (t) => {
  expectWarnings(t, 'two-copies');
  const project = await shopProject(t);
  rmSync(project.entryFile);
  const node = await serve(t, project);
  await assertRunCompletes(node);
  assert.match(node.stderr, /"level":40.*two-copies/);
});
