// The bundlers, loaders and runtimes that users run the package with, and what each does with
// `test/fixtures/package-user.ts`. `npm run test:package` downloads and tries them.

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { closeSync, cpSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { packageJson } from './packed-package.ts';
import { endOf, root } from './pages.ts';
import { freePorts } from './ports.ts';

export interface Toolchain {
  readonly name: string;
  /** Its package in the npm registry, which has a command of the same name. */
  readonly tool: keyof typeof toolVersions;
  /** The `type` of the user's project. */
  readonly type: 'commonjs' | 'module';
  /** Before the file of a program; a bundler has none. */
  readonly flags?: readonly string[];
  /** The trials that end with an error, and its code. */
  readonly refused?: Readonly<Record<string, string>>;
}

export const toolVersions = {
  esbuild: '0.28.2',
  tsx: '4.23.18',
  bun: '1.5.0',
  deno: '2.9.10',
} as const;

const withoutThreads = { sqlite: 'MISSING_DEPENDENCY', worker: 'MISSING_DEPENDENCY' } as const;

export const toolchains: readonly Toolchain[] = [
  { name: 'esbuild, CommonJS', tool: 'esbuild', type: 'commonjs', refused: withoutThreads },
  { name: 'esbuild, ESM', tool: 'esbuild', type: 'module', refused: withoutThreads },
  { name: 'tsx, CommonJS', tool: 'tsx', type: 'commonjs', flags: [] },
  { name: 'tsx, ESM', tool: 'tsx', type: 'module', flags: [] },
  { name: 'Bun', tool: 'bun', type: 'module', flags: ['--no-install'] },
  { name: 'Deno', tool: 'deno', type: 'module', flags: ['run', '--allow-all'] },
];

const main = 'node_modules/kommander/dist/server/main.js';
const trialCount = 11;
const runMsMax = 600_000;
const env = { ...process.env, DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };

/**
 * Runs the user's program, and for its client `kommander serve`, with a toolchain.
 *
 * @param places the toolchain's command, and a project in which the package is installed
 * @returns what went wrong; undefined if nothing did
 */
export async function problemsWith(
  toolchain: Toolchain,
  places: { readonly command: string; readonly project: string },
): Promise<string | undefined> {
  const { type, flags, refused = {} } = toolchain;
  const cwd = path.join(places.project, toolchain.name);
  await writeProgram(cwd, type);
  const cli = path.join(places.project, main);
  for (const out of ['certs', 'other-certs'])
    execFileSync(process.execPath, [cli, 'certs', 'dev', '--nodes', 'a,b,c', '--out', out], {
      cwd,
    });
  if (flags === undefined) {
    const format = `--format=${type === 'module' ? 'esm' : 'cjs'}`;
    const bundling = ['app.ts', '--bundle', '--platform=node', format, '--outfile=bundle.js'];
    execFileSync(places.command, [...bundling, '--minify', '--log-level=error'], { cwd });
  }
  const command = flags === undefined ? process.execPath : places.command;
  const [http, own, ...ports] = (await freePorts(5)).map(String);
  const serving = `serve --node-id s --data served --http 127.0.0.1:${http} --members s=127.0.0.1:${own}`;
  const log = path.join(cwd, 'server.log');
  const logFile = openSync(log, 'w');
  const server = spawn(command, [...(flags ?? []), cli, ...serving.split(' ')], {
    cwd,
    env,
    stdio: ['ignore', logFile, logFile],
  });
  closeSync(logFile);
  const serverEnd = endOf(server);
  const program = flags === undefined ? ['bundle.js'] : [...flags, 'app.ts'];
  const { status, stdout, stderr } = spawnSync(
    command,
    [...program, `http://127.0.0.1:${http}`, ...ports],
    { cwd, env, encoding: 'utf8', timeout: runMsMax },
  );
  server.kill('SIGTERM');
  const serverStatus = await serverEnd;
  const expected = stdout
    .trimEnd()
    .split('\n')
    .map((line) => line.split(' '))
    .filter(([trial = '', outcome]) => outcome === (refused[trial] ?? 'ok'));
  if (expected.length === trialCount && status === 0 && serverStatus === 0) return undefined;
  const ends = `the program ended with ${status}, the server with ${serverStatus}`;
  return [ends, stdout, stderr, readFileSync(log, 'utf8')].join('\n');
}

/** The program also loads every entry point whole, so that a bundler leaves nothing out. */
async function writeProgram(directory: string, type: Toolchain['type']): Promise<void> {
  const entries = Object.keys((await packageJson()).exports)
    .filter((name) => name !== './package.json')
    .map((name, at) => `export * as entry${at} from '${path.posix.join('kommander', name)}';\n`);
  mkdirSync(directory);
  writeFileSync(path.join(directory, 'package.json'), JSON.stringify({ private: true, type }));
  cpSync(path.join(root, 'test/fixtures/package-user.ts'), path.join(directory, 'app.ts'));
  writeFileSync(path.join(directory, 'app.ts'), entries.join(''), { flag: 'a' });
}
