// `npm run test:package [-- NODE_VERSION | esbuild | tsx | bun | deno | PART …]`: npm installs
// the package as users do, from a packed file, with its optional packages and without, and from
// Git. There the README's examples run on the oldest Node.js that `engines` admits and on the
// newest, and a larger program with each toolchain. Of the parts,
// `guides` runs the examples that need Fastify, Vitest or Jest, `example` kills the leader of
// examples/replicated-log.ts, and `pnpm` and `start` run the README's commands on a fresh clone.
// `readme` runs its examples from the packed file on this Node.js alone.

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { freshCloneProblems } from '../test/support/fresh-clone.ts';
import { guidePackages, guideProblems } from '../test/support/guide-tools.ts';
import { failoverFlags, failoverProblem } from '../test/support/log-example.ts';
import { readmeCommand, readmeExamples } from '../test/support/packed-package.ts';
import { root } from '../test/support/pages.ts';
import { problemsWith, toolchains, toolVersions } from '../test/support/toolchains.ts';
import { installedCommand, quiet } from './installed-command.ts';

/**
 * What an installation from Git may download: packed files, and the registry's lists of versions.
 */
const downloadBytesMax = 100_000_000;

const nodeVersions = ['26.0.0', '26'];
const pnpmVersion = '12.31.0';
const parts = ['readme', 'guides', 'example', 'pnpm', 'start'];

const given = process.argv.slice(2);
const chosen = given.length > 0 ? given : [...nodeVersions, ...Object.keys(toolVersions), ...parts];
const nodes = chosen
  .filter((word) => !Object.hasOwn(toolVersions, word) && !parts.includes(word))
  .map((version) => installedCommand('node', version));

const scratch = mkdtempSync(path.join(tmpdir(), 'kommander-matrix-'));
try {
  run('npm', ['pack', '--silent', '--pack-destination', scratch], root);
  const [archive = ''] = readdirSync(scratch).filter((file) => file.endsWith('.tgz'));
  const packed = path.join(scratch, archive);
  const project = await tryInstallation('packed', [packed]);
  if (chosen.includes('readme')) await tryReadme('packed', { node: process.execPath, project });
  for (const toolchain of toolchains.filter(({ tool }) => chosen.includes(tool))) {
    const { name, tool } = toolchain;
    const command = installedCommand(tool, toolVersions[tool]);
    report(`${name} (${toolVersions[tool]})`, await problemsWith(toolchain, { command, project }));
  }
  if (chosen.includes('example')) {
    for (const flags of failoverFlags)
      report(
        `the example with ${flags}, through a killed leader`,
        await failoverProblem(project, flags),
      );
  }
  if (chosen.includes('guides')) {
    run('npm', ['install', ...quiet, ...guidePackages], project);
    for (const [name, problem] of guideProblems(project))
      report(`the guides with ${name}`, problem);
  }
  if (nodes.length > 0) {
    await tryInstallation('packed, without optional packages', [packed, '--omit=optional']);
    await tryGit();
  }
  if (chosen.includes('pnpm')) await tryPnpm();
  if (chosen.includes('start')) {
    const programs = {
      supported: installedCommand('node', '26.0.0'),
      old: installedCommand('node', '24'),
    };
    // As Git for Windows does by default.
    const clone = freshClone('--config', 'core.autocrlf=true');
    for (const [what, problem] of freshCloneProblems(clone, programs)) report(what, problem);
  }
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

/** @returns the folder of the project */
async function tryInstallation(name: string, flags: readonly string[]): Promise<string> {
  const project = emptyProject();
  run('npm', ['install', ...quiet, ...flags], project);
  for (const node of nodes) await tryReadme(name, { node, project });
  return project;
}

async function tryReadme(
  name: string,
  { node, project }: { readonly node: string; readonly project: string },
): Promise<void> {
  const version = run(node, ['--version'], project).trim();
  for (const [kind, { program, output }] of Object.entries(await readmeExamples())) {
    writeFileSync(path.join(project, 'cluster.js'), program);
    const limits = { encoding: 'utf8', timeout: 60_000 } as const;
    const { stdout, stderr } = spawnSync(node, ['cluster.js'], { cwd: project, ...limits });
    report(`${version} ${name}: the ${kind}`, output.test(stdout) ? undefined : stdout + stderr);
  }
  for (const folder of ['data', 'logs'])
    rmSync(path.join(project, folder), { recursive: true, force: true });
}

/** pnpm runs only the scripts that it is told to, and hides the dependencies of dependencies. */
async function tryPnpm(): Promise<void> {
  const project = emptyProject();
  const pnpm = installedCommand('pnpm', pnpmVersion);
  const command = readmeCommand('pnpm add', freshClone()).replace('pnpm', '"$0"');
  run('sh', ['-c', command, pnpm], project);
  const name = `by pnpm ${pnpmVersion}`;
  await tryReadme(name, { node: process.execPath, project });
  report(`RocksDB ${name}`, await failoverProblem(project, '--wal rocksdb'));
}

function emptyProject(): string {
  const project = mkdtempSync(path.join(scratch, 'user '));
  writeFileSync(path.join(project, 'package.json'), '{ "private": true, "type": "module" }');
  return project;
}

/** Of the last commit. */
function freshClone(...options: string[]): string {
  const clone = mkdtempSync(path.join(scratch, 'clone-'));
  run('git', ['clone', '--quiet', ...options, root, clone], scratch);
  return clone;
}

/** With an empty cache, which then holds all that was downloaded. */
async function tryGit(): Promise<void> {
  const cache = path.join(scratch, 'cache');
  const packages = readmeCommand('npm install', freshClone()).split(' ').slice(2);
  await tryInstallation('from Git', [...packages, '--cache', cache]);
  const bytes = readdirSync(cache, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .reduce((sum, entry) => sum + statSync(path.join(entry.parentPath, entry.name)).size, 0);
  report(
    `the installation from Git downloads ${Math.round(bytes / 1e6)} MB`,
    bytes <= downloadBytesMax ? undefined : `the limit is ${downloadBytesMax / 1e6} MB`,
  );
}

function report(what: string, problem: string | undefined): void {
  console.log(problem === undefined ? `ok    ${what}` : `FAILS ${what}\n${problem}`);
  if (problem !== undefined) process.exitCode = 1;
}

function run(command: string, parameters: readonly string[], cwd: string): string {
  const { status, stdout, stderr, error } = spawnSync(command, parameters, {
    cwd,
    encoding: 'utf8',
  });
  if (status !== 0) {
    throw new Error(`${command} ${parameters.join(' ')}: ${error?.message ?? stderr}`);
  }
  return stdout;
}
