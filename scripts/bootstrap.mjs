// What every command of package.json needs first: installed packages and a build. It is plain
// JavaScript, so that a Node.js which is too old can say so. All of its talk goes to stderr: stdout
// belongs to the command.

import { spawn, spawnSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

export const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));

/** Milliseconds between two looks at whether npm is still there. */
const orphanPollMs = 500;

const isWindows = process.platform === 'win32';
const nodeName = isWindows ? 'node.exe' : 'node';
const packagedNode = path.join(root, 'node_modules/node/bin', nodeName);

const nodeVersionMin = Number(/\d+/.exec(manifestIn('.')?.engines?.node ?? ''));
if (Number.parseInt(process.versions.node, 10) < nodeVersionMin)
  fail(`this is Node.js ${process.versions.node}: install Node.js ${nodeVersionMin} or newer`);

/** Installs the locked packages, with those of the workspace `tools`, unless they are all there. */
export function install() {
  if (isInstalled(() => true)) return;
  step('installing all packages, with the tools for tests', () => {
    npmCi(['--workspaces', '--include-workspace-root']);
    // Only these have scripts that are needed, to fetch the programs. They fail on a system for
    // which there is none, and `nodePath` then finds another.
    npm(['rebuild', 'node', 'node-oldest', '--workspaces', '--include-workspace-root']);
    // npm runs every script of the project with the `node` that it finds here.
    if (!canRun(packagedNode)) {
      for (const name of ['node', 'node.cmd', 'node.ps1'])
        rmSync(path.join(root, 'node_modules/.bin', name), { force: true });
    }
  });
  step('compiling', compile);
}

/** Like `build`, but installs only the library's own packages and the compiler. */
export function buildWithoutTools() {
  const { dependencies, devDependencies } = manifestIn('.') ?? {};
  const needed = Object.keys({ ...dependencies, ...devDependencies });
  if (!isInstalled((folder) => needed.some((name) => folder === `node_modules/${name}`)))
    step("installing the library's packages and the compiler", () => npmCi([]));
  if (existsSync(path.join(root, 'dist/server/main.js'))) compile();
  else step('compiling', compile);
}

/**
 * Runs no scripts: one that called a packaged Node which cannot run would fail the installation.
 *
 * @param {readonly string[]} args
 */
function npmCi(args) {
  // The development packages are wanted whatever NODE_ENV says.
  if (npm(['ci', ...args, '--include=dev', '--ignore-scripts'])) return;
  // Windows does not let npm remove the program that runs this script.
  const isInUse = isWindows && process.execPath === packagedNode;
  fail(`"npm ci" has failed${isInUse ? ': remove node_modules, and try again' : ''}`);
}

/**
 * Whether an installation has run to its end, has left the needed packages, and every package in
 * its locked version.
 *
 * @param {(folder: string) => boolean} isNeeded
 */
function isInstalled(isNeeded) {
  if (!existsSync(path.join(root, 'node_modules/.package-lock.json'))) return false;
  const { packages } =
    /** @type {{ packages: Record<string, { version?: string, optional?: boolean }> }} */ (
      JSON.parse(readFileSync(path.join(root, 'package-lock.json'), 'utf8'))
    );
  return Object.entries(packages).every(([folder, { version, optional }]) => {
    if (!folder.includes('node_modules/') || version === undefined) return true;
    const found = manifestIn(folder);
    return found === undefined ? optional === true || !isNeeded(folder) : found.version === version;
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
const packageProjects = ['src/cli', 'src/dashboard', 'src/sqlite', 'src/testing'];

/** Compiles `src/` to `dist/` with the packages that are there. */
export function compile() {
  const steps = [
    [tool('typescript', 'tsc'), '-b', ...packageProjects],
    ['scripts/make-package.mjs'],
  ];
  for (const args of steps) if (!quietly(process.execPath, args, { cwd: root })) process.exit(1);
}

/** @type {string | undefined} */
let chosenNode;

/** The Node that runs the project: the one among the tools, else this one. */
export function nodePath() {
  chosenNode ??= canRun(packagedNode) ? packagedNode : process.execPath;
  return chosenNode;
}

/**
 * A packaged Node may be missing, or built for another C library than the system's.
 *
 * @param {string} node
 */
function canRun(node) {
  return (
    node === process.execPath || spawnSync(node, ['-e', '0'], { stdio: 'ignore' }).status === 0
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
  becomeAll([args], cwd);
}

/**
 * As `become`, for several programs. The end of one does not end the others, so that a user can
 * kill a node. This process ends with the last one, and fails if any has failed.
 *
 * @param {readonly (readonly string[])[]} programs
 * @param {string} [cwd]
 */
export function becomeAll(programs, cwd = root) {
  const children = programs.map((args) => {
    const child = spawn(nodePath(), args, { cwd, stdio: 'inherit' });
    const shown = args.join(' ').replace(root + path.sep, '');
    if (programs.length > 1) note(`process ${child.pid} runs ${shown}`);
    return child;
  });
  for (const signal of /** @type {const} */ (['SIGINT', 'SIGTERM', 'SIGHUP'])) {
    process.on(signal, () => {
      // A terminal sends Ctrl-C to the child as well; a second one could mean "at once" to it.
      const isFromTerminal = signal === 'SIGINT' && (process.stdin.isTTY || process.stdout.isTTY);
      // On Windows every signal comes from the console, and `kill` would end the child at once.
      if (!isFromTerminal && !isWindows) for (const child of children) child.kill(signal);
    });
  }
  // npm passes a SIGTERM to the shell between us, which dies of it without a word: nobody is left
  // who could stop us.
  const parent = process.ppid;
  const isUnderNpm = process.env.npm_lifecycle_event !== undefined;
  const watch = setInterval(() => {
    if (!isUnderNpm || process.ppid === parent) return;
    clearInterval(watch);
    for (const child of children) child.kill('SIGTERM');
  }, orphanPollMs);
  watch.unref();
  let [runningCount, exitCode] = [children.length, 0];
  for (const child of children) {
    child.on('error', (error) => fail(String(error)));
    child.on('exit', (code, signal) => {
      exitCode ||= signal === null ? (code ?? 1) : 128 + (constants.signals[signal] ?? 0);
      if (--runningCount === 0) process.exit(exitCode);
    });
  }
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
 * Says what takes long before it begins, and how long it took.
 *
 * @param {string} text
 * @param {() => void} work
 */
export function step(text, work) {
  note(`${text} …`);
  const startMs = performance.now();
  work();
  note(`… ${Math.round((performance.now() - startMs) / 1_000)} s`);
}

/**
 * @param {readonly string[]} args
 * @returns {boolean} whether it succeeded
 */
export function npm(args, cwd = root) {
  // `npm pack --dry-run` passes its option on.
  const always = ['--no-dry-run', '--no-audit', '--no-fund', '--loglevel=error'];
  const words = [...args, ...always];
  // On Windows npm is a script for the shell, and Node.js warns of a shell with a list of words.
  if (isWindows) return quietly(`npm ${words.join(' ')}`, [], { cwd, shell: true });
  return quietly('npm', words, { cwd });
}

/**
 * @param {string} command
 * @param {readonly string[]} args
 * @param {{ cwd: string, shell?: boolean }} options
 * @returns {boolean} whether it succeeded
 */
function quietly(command, args, options) {
  const { error, status } = spawnSync(command, args, { ...options, stdio: ['ignore', 2, 2] });
  if (error !== undefined) throw error;
  return status === 0;
}

/**
 * @param {string} folder from the project's root
 * @returns {{ version?: string, bin?: string | Record<string, string>, dependencies?:
 *   Record<string, string>, devDependencies?: Record<string, string>, engines?: { node: string } }
 *   | undefined}
 */
function manifestIn(folder) {
  const file = path.join(root, folder, 'package.json');
  if (!existsSync(file)) return undefined;
  return /** @type {object} */ (JSON.parse(readFileSync(file, 'utf8')));
}
