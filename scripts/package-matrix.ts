// `npm run test:package [-- NODE_VERSION | esbuild | tsx | bun | deno | guides …]`: npm installs
// the package as users do, from a packed file, with its optional packages and without, and from
// Git. There the README's example runs on the oldest version of Node.js that `engines` admits and
// on the newest of each line since, and a larger program with each toolchain. `guides` runs the
// examples that need Fastify, Vitest or Jest.

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';
import { guidePackages, guideProblems } from '../test/support/guide-tools.ts';
import { readmeOutput, readmeProgram } from '../test/support/packed-package.ts';
import { root } from '../test/support/pages.ts';
import { problemsWith, toolchains, toolVersions } from '../test/support/toolchains.ts';
import { installedCommand, quiet } from './installed-command.ts';

/**
 * What an installation from Git may download: packed files, and the registry's lists of versions.
 */
const downloadBytesMax = 100_000_000;

const given = process.argv.slice(2);
const chosen =
  given.length > 0 ? given : ['22.18.0', '22', '24', '26', ...Object.keys(toolVersions), 'guides'];
const nodes = chosen
  .filter((word) => !Object.hasOwn(toolVersions, word) && word !== 'guides')
  .map((version) => installedCommand('node', version));

const scratch = mkdtempSync(path.join(tmpdir(), 'kommander-matrix-'));
try {
  run('npm', ['pack', '--silent', '--pack-destination', scratch], root);
  const [archive = ''] = readdirSync(scratch).filter((file) => file.endsWith('.tgz'));
  const packed = path.join(scratch, archive);
  const project = await tryInstallation('packed', [packed]);
  for (const toolchain of toolchains.filter(({ tool }) => chosen.includes(tool))) {
    const { name, tool } = toolchain;
    const command = installedCommand(tool, toolVersions[tool]);
    report(`${name} (${toolVersions[tool]})`, await problemsWith(toolchain, { command, project }));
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
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

/** @returns the folder of the project */
async function tryInstallation(name: string, flags: readonly string[]): Promise<string> {
  const project = mkdtempSync(path.join(scratch, 'user '));
  writeFileSync(path.join(project, 'package.json'), '{ "private": true, "type": "module" }');
  run('npm', ['install', ...quiet, ...flags], project);
  for (const node of nodes) {
    writeFileSync(path.join(project, 'cluster.js'), readmeProgram());
    const limits = { encoding: 'utf8', timeout: 60_000 } as const;
    const { stdout, stderr } = spawnSync(node, ['cluster.js'], { cwd: project, ...limits });
    const version = run(node, ['--version'], project).trim();
    report(`${version} ${name}`, readmeOutput.test(stdout) ? undefined : stderr);
    rmSync(path.join(project, 'data'), { recursive: true, force: true });
  }
  return project;
}

/** With an empty cache, which then holds all that was downloaded. */
async function tryGit(): Promise<void> {
  const commit = run('git', ['rev-parse', 'HEAD'], root).trim();
  const cache = path.join(scratch, 'cache');
  await tryInstallation('from Git', [
    `git+${pathToFileURL(root).href}#${commit}`,
    '--cache',
    cache,
  ]);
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
