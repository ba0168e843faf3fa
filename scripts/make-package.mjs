// The second half of a build: makes the files in `dist` from the compiler's in `dist/.modules`,
// which are not published.

import { createHash } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { root } from './bootstrap.mjs';

const dist = path.join(root, 'dist');
const modules = path.join(dist, '.modules');
const devalueFolder = 'client/protocol/devalue';

/** Beside the entries of `package.json`, these files are loaded by their paths. */
const otherEntries = [
  'client/index.js',
  'server/main.js',
  // Bundlers exchange these two.
  'client/core/undici.js',
  'client/core/without-undici.js',
  // Threads and processes.
  'cli/running/supervisor.js',
  'open/node-main.js',
  'wal/sqlite/worker.js',
  'worker-thread/thread/main.js',
  // For a test of the installed package, and a benchmark that compares releases.
  'server/api.js',
  'transport/rest/frame-json.js',
];

removeOrphans();
await includeDashboard();
includeDevalue();
await writePackage();

/**
 * Removes what no source stands behind any more: the compiler leaves it, and it would be published.
 */
function removeOrphans() {
  for (const file of filesIn(modules)) {
    const [, name] = /^(.*?)(?:\.d\.ts|\.js)(?:\.map)?$/.exec(file) ?? [];
    if (name === undefined || name.startsWith(devalueFolder)) continue;
    if (!existsSync(path.join(root, 'src', `${name}.ts`))) rmSync(path.join(modules, file));
  }
}

/** Puts the texts of the dashboard's files into a module, which any bundler takes along. */
async function includeDashboard() {
  const assets = 'dashboard/assets';
  rmSync(path.join(modules, assets), { recursive: true, force: true });
  cpSync(path.join(root, 'src', assets), path.join(modules, assets), { recursive: true });
  const folder = path.join(modules, 'http/operators');
  const { dashboardSources } =
    /** @type {{ dashboardSources: () => Promise<Map<string, string>> }} */ (
      await import(pathToFileURL(path.join(folder, 'dashboard-sources.js')).href)
    );
  // The port serves no source maps.
  const sources = Array.from(await dashboardSources(), ([name, source]) => [
    name,
    source.replace(/\/\/# sourceMappingURL=\S+\s*$/, ''),
  ]);
  const list = JSON.stringify(sources, null, 1);
  const text = `export const dashboardFiles = async () => new Map(${list});\n`;
  writeIfChanged(path.join(folder, 'dashboard-files.js'), text);
  const licence = readFileSync(path.join(root, 'node_modules/lit-html/LICENSE'), 'utf8');
  writeIfChanged(path.join(dist, 'http/operators/LICENSE-lit-html'), licence);
  rmSync(path.join(folder, 'dashboard-files.js.map'), { force: true });
}

/**
 * Gives the client a copy of devalue. Pages without a bundler name the client's packages in an
 * import map, and would stop loading if it needed one more.
 */
function includeDevalue() {
  const textOf = (/** @type {string} */ file) =>
    readFileSync(path.join(root, 'node_modules/devalue', file), 'utf8');
  writeIfChanged(path.join(dist, devalueFolder, 'LICENSE'), textOf('LICENSE'));
  for (const name of readdirSync(path.join(root, 'node_modules/devalue/src')))
    if (/^[\w-]+\.js$/.test(name))
      writeIfChanged(path.join(modules, devalueFolder, name), textOf(`src/${name}`));
  const user = path.join(modules, devalueFolder, '../values.js');
  writeIfChanged(user, readFileSync(user, 'utf8').replace("'devalue'", "'./devalue/index.js'"));
}

/** That takes seconds, so it is left out if neither its input nor its output has changed. */
async function writePackage() {
  const stamp = path.join(modules, 'stamp');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === fingerprint()) return;
  const { exports } = /** @type {{ exports: Record<string, string> }} */ (
    JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'))
  );
  const entries = Object.values(exports).flatMap((file) => /^\.\/dist\/(.*)/.exec(file)?.[1] ?? []);
  const { joinedModules } = await import('./join-modules.mjs');
  const files = await joinedModules(modules, [...entries, ...otherEntries]);
  for (const file of declarationsOf([...entries, ...otherEntries])) {
    files.set(file, readFileSync(path.join(modules, file), 'utf8'));
    // The map moves one folder up.
    const map = readFileSync(path.join(modules, `${file}.map`), 'utf8');
    files.set(`${file}.map`, map.replace('"sources":["../', '"sources":["'));
  }
  for (const [file, text] of files) writeIfChanged(path.join(dist, file), text);
  for (const file of filesIn(dist))
    if (/^[^.].*\.(?:[jt]s|map|html|css|svg)$/.test(file) && !files.has(file))
      rmSync(path.join(dist, file));
  writeFileSync(stamp, fingerprint());
}

/**
 * The declarations to which these modules lead. No program can import the others.
 *
 * @param {readonly string[]} entries
 */
function declarationsOf(entries) {
  const reached = new Set(entries.map((file) => file.replace(/\.js$/, '.d.ts')));
  for (const file of reached) {
    const text = readFileSync(path.join(modules, file), 'utf8');
    for (const [, name] of text.matchAll(/["'](\.\.?\/[^"']+)\.[jt]s["']/g)) {
      const imported = path.posix.join(file, '..', `${name}.d.ts`);
      // An example in a comment may name a file of the application.
      if (existsSync(path.join(modules, imported))) reached.add(imported);
    }
  }
  return reached;
}

function fingerprint() {
  const hash = createHash('sha256');
  const compiled = filesIn(dist).flatMap((file) =>
    /\.(?:[jt]s|map)$/.test(file) ? `dist/${file}` : [],
  );
  const recipe = [
    'package.json',
    'package-lock.json',
    'scripts/make-package.mjs',
    'scripts/join-modules.mjs',
    'scripts/compact-module.mjs',
  ];
  for (const file of [...recipe, ...compiled.sort()])
    hash.update(file).update(readFileSync(path.join(root, file)));
  return hash.digest('hex');
}

/** @param {string} folder */
function filesIn(folder) {
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' });
  return names.map((name) => name.replaceAll(path.sep, '/'));
}

/**
 * Another process may be loading the file.
 *
 * @param {string} file
 * @param {string} text
 */
function writeIfChanged(file, text) {
  if (existsSync(file) && readFileSync(file, 'utf8') === text) return;
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}
