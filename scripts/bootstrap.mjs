// What every command of package.json needs first: installed packages, a Node that runs TypeScript,
// a build. Plain JavaScript for Node 20, because on a fresh clone there is nothing else. All of its
// talk goes to stderr: stdout belongs to the command.

import { spawn, spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

export const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));

/** Milliseconds between two looks at whether npm is still there. */
const orphanPollMs = 500;

const isWindows = process.platform === 'win32';

/** Installs the locked packages, with those of the workspace `tools`, unless they are all there. */
export function install() {
  if (isInstalled()) return;
  note('installing packages (npm ci)');
  // The tools are development dependencies: they are wanted whatever NODE_ENV says, and by
  // `npm pack --dry-run` too.
  const wanted = ['--workspaces', '--include-workspace-root', '--include=dev', '--no-dry-run'];
  quietly('npm', ['ci', ...wanted, '--no-audit', '--no-fund', '--loglevel=error'], {
    shell: isWindows,
  });
}

/** Whether an installation has run to its end, and has left every package in its locked version. */
function isInstalled() {
  if (!existsSync(path.join(root, 'node_modules/.package-lock.json'))) return false;
  const { packages } =
    /** @type {{ packages: Record<string, { version?: string, optional?: boolean }> }} */ (
      JSON.parse(readFileSync(path.join(root, 'package-lock.json'), 'utf8'))
    );
  return Object.entries(packages).every(([folder, { version, optional }]) => {
    if (!folder.includes('node_modules/') || version === undefined) return true;
    const found = manifestIn(folder);
    return found === undefined ? optional === true : found.version === version;
  });
}

/**
 * Whether the packages that `compile` needs are there: an installation for production leaves them
 * out.
 */
export function hasCompiler() {
  return Object.keys(manifestIn('.')?.devDependencies ?? {}).every(
    (name) => manifestIn(`node_modules/${name}`) !== undefined,
  );
}

/** Installs what is missing and compiles `src/` to `dist/`; quick when nothing has changed. */
export function build() {
  install();
  compile();
}

/** The projects of the compiler that lead to all of the package. */
export const packageProjects = ['src/cli', 'src/dashboard', 'src/sqlite', 'src/testing'];

/** Compiles `src/` to `dist/` with the packages that are there. Any Node can do it. */
export function compile() {
  removeOrphans();
  quietly(process.execPath, [tool('typescript', 'tsc'), '-b', ...packageProjects]);
  const assets = 'dashboard/assets';
  cpSync(path.join(root, 'src', assets), path.join(root, 'dist', assets), { recursive: true });
  includeDevalue();
}

const devalueFolder = path.join('client', 'protocol', 'devalue');

/**
 * Gives the client a copy of devalue. Pages without a bundler name the client's packages in an
 * import map, and would stop loading if it needed one more.
 */
function includeDevalue() {
  const from = path.join(root, 'node_modules/devalue');
  const to = path.join(root, 'dist', devalueFolder);
  mkdirSync(to, { recursive: true });
  const sources = readdirSync(path.join(from, 'src')).filter((name) => /^[\w-]+\.js$/.test(name));
  for (const file of ['LICENSE', ...sources.map((name) => `src/${name}`)])
    writeIfChanged(path.join(to, path.basename(file)), readFileSync(path.join(from, file), 'utf8'));
  const user = path.join(to, '../values.js');
  writeIfChanged(user, readFileSync(user, 'utf8').replace("'devalue'", "'./devalue/index.js'"));
}

/**
 * Another process may be loading the file.
 *
 * @param {string} file
 * @param {string} text
 */
function writeIfChanged(file, text) {
  if (!existsSync(file) || readFileSync(file, 'utf8') !== text) writeFileSync(file, text);
}

/**
 * Removes what no source stands behind any more: the compiler leaves it, and it would be published.
 */
function removeOrphans() {
  const dist = path.join(root, 'dist');
  if (!existsSync(dist)) return;
  for (const file of readdirSync(dist, { recursive: true, encoding: 'utf8' })) {
    const [, name] = /^(.*?)(?:\.d\.ts|\.js)$/.exec(file) ?? [];
    const isOrphan =
      name === undefined
        ? /\.(?:map|html|css|svg)$/.test(file) && !existsSync(path.join(root, 'src', file))
        : !existsSync(path.join(root, 'src', `${name}.ts`));
    if (isOrphan && !file.startsWith(devalueFolder)) rmSync(path.join(dist, file));
  }
}

/** The Node that runs TypeScript files: the one among the packages, or this one if it can. */
export function nodePath() {
  const packaged = path.join(root, 'node_modules/node/bin', isWindows ? 'node.exe' : 'node');
  if (existsSync(packaged)) return packaged;
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);
  if (major > 22 || (major === 22 && minor >= 18)) return process.execPath;
  return fail(
    `Node ${process.versions.node} is too old, and the packaged one lacks its program, which a script of that package installs: run "npm rebuild --ignore-scripts=false"`,
  );
}

/**
 * The file behind a command of an installed package.
 *
 * @param {string} packageName
 * @param {string} command
 * @returns {string}
 */
export function tool(packageName, command) {
  const folder = path.join('node_modules', packageName);
  const bin = manifestIn(folder)?.bin;
  const file = typeof bin === 'string' ? bin : bin?.[command];
  return file === undefined
    ? fail(`package ${packageName} has no command ${command}`)
    : path.join(root, folder, file);
}

/**
 * Runs a program in the project's root, gives it our standard streams and signals, and ends this
 * process as it ended.
 *
 * @param {readonly string[]} args of Node
 * @param {string} [cwd]
 */
export function become(args, cwd = root) {
  const child = spawn(nodePath(), args, { cwd, stdio: 'inherit' });
  for (const signal of /** @type {const} */ (['SIGINT', 'SIGTERM', 'SIGHUP'])) {
    process.on(signal, () => {
      // A terminal sends Ctrl-C to the child as well; a second one could mean "at once" to it.
      const isFromTerminal = signal === 'SIGINT' && (process.stdin.isTTY || process.stdout.isTTY);
      if (!isFromTerminal) child.kill(signal);
    });
  }
  // npm passes a SIGTERM to the shell between us, which dies of it without a word: nobody is left
  // who could stop us.
  const parent = process.ppid;
  const isUnderNpm = process.env.npm_lifecycle_event !== undefined;
  const watch = setInterval(() => {
    if (!isUnderNpm || process.ppid === parent) return;
    clearInterval(watch);
    child.kill('SIGTERM');
  }, orphanPollMs);
  watch.unref();
  child.on('error', (error) => fail(String(error)));
  child.on('exit', (code, signal) => {
    process.exit(signal === null ? (code ?? 1) : 128 + (constants.signals[signal] ?? 0));
  });
}

/**
 * Runs Node in the project's root to its end, with our standard streams.
 *
 * @param {readonly string[]} args
 * @returns {boolean} whether it succeeded
 */
export function succeeds(args) {
  const { error, status } = spawnSync(nodePath(), args, { cwd: root, stdio: 'inherit' });
  if (error !== undefined) throw error;
  return status === 0;
}

/** @param {string} text */
export function note(text) {
  process.stderr.write(`kommander: ${text}\n`);
}

/**
 * @param {string} text
 * @returns {never}
 */
export function fail(text) {
  note(text);
  process.exit(1);
}

/**
 * @param {string} command
 * @param {readonly string[]} args
 * @param {{ shell?: boolean }} [options]
 */
function quietly(command, args, options = {}) {
  const { error, status } = spawnSync(command, args, {
    ...options,
    cwd: root,
    stdio: ['ignore', 2, 2],
  });
  if (error !== undefined) throw error;
  if (status !== 0) process.exit(status ?? 1);
}

/**
 * @param {string} folder from the project's root
 * @returns {{ version?: string, bin?: string | Record<string, string>, devDependencies?:
 *   Record<string, string> } | undefined}
 */
function manifestIn(folder) {
  const file = path.join(root, folder, 'package.json');
  if (!existsSync(file)) return undefined;
  return /** @type {object} */ (JSON.parse(readFileSync(file, 'utf8')));
}
