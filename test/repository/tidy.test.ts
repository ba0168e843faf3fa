// Keeps the house: the rules of style and of who may import whom that no compiler or linter here
// checks. Each test lists all offenders with file and line. An exception is written down below with
// its reason, and must still be needed.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { errorCatalogue } from '../../src/base/errors.ts';
import { isInstalledOrBuilt } from '../support/pages.ts';
import { messageTextExceptions, weakTableExceptions } from '../support/tidy-exceptions.ts';

const root = path.join(import.meta.dirname, '../..');

/**
 * Files and folders that may read the time, set timers or draw randomness outside of `src/time`,
 * and why.
 */
const timeExceptions: Readonly<Record<string, string>> = {
  'src/client/core/runtime.ts': 'is to the web platform what src/time is to Node.js',
  'src/dashboard/polling.ts': 'is the one clock of a page in a browser',
  'src/cli/remote/once.ts': 'draws the idempotency key of a command',
  'src/cli/demo/': 'drives real processes from outside, and measures them',
  'src/http/api.ts': 'bounds how long real sockets may take to drain',
  'src/server/keys/routes/leases.ts': 'draws the id of a lease, which is its secret',
  'src/server/serve/serve.ts': 'bounds the end of a real process',
  'src/transport/security/challenge.ts': 'draws what makes a proof valid for one handshake only',
  'src/transport/shared/transport-options.ts':
    'draws the seed of the reconnect jitter when none is given',
  'src/workflows/open.ts': 'draws the id of a run that was given none',
  'src/wal/files/disk-pace.ts': 'times the calls that block the thread, and gives way between them',
  'src/wal/directory/node-files.ts': 'draws the first batch number of a new store',
  'src/wal/rocksdb/library.ts': 'lets sockets write before a call that blocks the thread',
  'src/wal/directory/store-lock.ts': 'stamps and renews the lock of a real directory',
  'src/wal/engine/store-shell.ts': 'checks the lock of a real directory while its store is idle',
};

const linesMax = 600;

interface Manifest {
  readonly exports: Readonly<Record<string, string>>;
  readonly bin: Readonly<Record<string, string>>;
  readonly dependencies: Readonly<Record<string, string>>;
  readonly devDependencies: Readonly<Record<string, string>>;
  readonly optionalDependencies: Readonly<Record<string, string>>;
}
const manifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as Manifest;
/** The modules that users can import, as `index` or `wal/memory`. */
const publicEntries = Object.values(manifest.exports).flatMap(
  (target) => /^\.\/dist\/(.*)\.js$/.exec(target)?.[1] ?? [],
);

/**
 * The library only as users import it, and stores only through one file. The rest knows nothing of
 * Raft: utilities, the clock, child processes, the port, and the format that it shares with
 * clients.
 */
const forPrograms = [
  ...publicEntries,
  'offline/index',
  'base',
  'time/system-clock',
  'net/index',
  'supervisor/index',
  'client/protocol/',
  'http',
  'resizing',
  'recipes',
  'recipe-routes',
];

/**
 * Whom the code of each folder of `src/` may import. `raft/types` is that one file,
 * `client/protocol/` that folder.
 */
const borders: Readonly<Record<string, readonly string[]>> = {
  base: [],
  raft: ['base'],
  ports: ['base', 'raft/types'],
  cluster: ['base', 'raft/types', 'ports'],
  // Of the recipes, only what `src/recipes/tsconfig.anywhere.json` has compiles in the client.
  client: ['base', 'cluster/hash-ranges', 'recipes'],
  time: ['base', 'ports'],
  wal: ['base', 'raft/types', 'ports'],
  net: ['base', 'ports'],
  supervisor: ['base', 'ports'],
  transport: ['base', 'raft/types', 'ports', 'net/index'],
  discovery: ['base', 'ports'],
  services: ['base', 'raft/types', 'ports', 'time'],
  sqlite: ['base', 'raft/types', 'ports', 'time', 'services', 'wal/directory/node-sqlite'],
  frozen: ['base', 'ports', 'services', 'sqlite/api'],
  backup: ['base', 'raft/types', 'cluster', 'ports', 'time'],
  node: ['base', 'raft', 'cluster', 'ports', 'time', 'services', 'backup'],
  'worker-thread': ['base', 'services', 'raft/types', 'cluster', 'ports', 'time', 'node'],
  http: [
    'base',
    'raft/types',
    'ports',
    'cluster',
    'time',
    'services',
    'net/index',
    'node',
    'transport/network-transport',
    'client/protocol/',
    'backup/loaded',
  ],
  resizing: ['base', 'ports', 'node'],
  open: [
    'base',
    'ports',
    'time',
    'wal',
    'transport',
    'discovery',
    'node',
    'worker-thread',
    'http/option',
    'resizing',
    'services/service/store',
    'supervisor/index',
  ],
  offline: [
    'backup',
    'frozen/builds/format',
    'base',
    'services',
    'raft',
    'cluster',
    'ports',
    'time',
    'wal',
    'transport',
    'node',
  ],
  index: [
    'base',
    'services',
    'node',
    'offline',
    'ports',
    'raft/types',
    'time',
    'open',
    'deprecated',
  ],
  deprecated: ['adapters', 'tools', 'services', 'node', 'offline', 'ports', 'raft/types'],
  adapters: ['ports', 'raft/types'],
  tools: ['node', 'offline', 'ports'],
  recipes: [
    'index',
    'base/backoff',
    'base/errors',
    'base/error-text',
    'ports/call-options',
    'ports/clock',
    'time/timestamp',
    'base/json-flaws',
    'base/on-abort',
    'base/parts',
    'base/shown-json',
    'base/wait-unless',
    'base/wording',
    'recipe-routes/group',
  ],
  // As a user's code, with utilities that know nothing of a node.
  workflows: [
    'index',
    'client/with-recipes',
    'base/assert',
    'base/backoff',
    'base/durations',
    'base/lazy-collections',
    'base/wait-unless',
    'base/wording',
  ],
  'recipe-routes': ['index', 'base', 'net/index', 'http', 'client/protocol/', 'recipes'],
  // Of `base`, only what `src/http/operators/dashboard.ts` serves to the browser.
  dashboard: [
    'index',
    'base/shell-word',
    'http',
    'recipes',
    'workflows/index',
    'workflows/service/timeline',
  ],
  // As the server, whose options it reads.
  cli: [
    ...forPrograms,
    'server',
    'frozen/freeze/',
    'sqlite/migration-counters',
    'sqlite/migrations/losses',
    'sqlite/migrations/lost-triggers',
    'wal/directory/node-sqlite',
  ],
  // `main.ts` stays where releases have had it.
  server: [...forPrograms, 'cli/command-line'],
  testing: [
    'base',
    'services',
    'raft',
    'ports',
    'cluster',
    'time',
    'wal',
    'transport',
    'discovery',
    'node',
    'offline',
    'recipes',
    'index',
  ],
};
/** Folders that run anywhere: they import nothing of Node. */
const pureFolders = ['base', 'raft', 'cluster', 'client'];

interface SourceFile {
  /** From the project's root, with `/`. */
  readonly path: string;
  readonly lines: readonly string[];
}

const files = ['src', 'test', 'scripts', 'benchmarks', 'examples']
  .flatMap(sourceFiles)
  .filter((file) => !/^src\/(?:sqlite|transport)\/generated\/|\.versions\//.test(file.path));
const sources = files.filter((file) => file.path.startsWith('src/'));
const code = sources.filter((file) => !isTest(file));

test('every folder of src/ is in the table of borders', () => {
  const folders = new Set(code.map(folderOf));
  expectNone([...folders].filter((folder) => borders[folder] === undefined));
  assert.ok(code.length > 30, 'the files are found at all');
});

test('only src/time reads the time, sets timers or draws randomness', () => {
  const calls =
    'Date\\.now|performance\\.now|Math\\.random|setTimeout|setInterval|setImmediate|getRandomValues';
  const imports = String.raw`random\w+\b.* from 'node:crypto'`;
  const forbidden = new RegExp(`(?<![.\\w])(?:${calls})\\(|\\bnew Date\\(\\)|${imports}`);
  const offenders = code
    .filter((file) => folderOf(file) !== 'time')
    .flatMap((file) => matches(file, forbidden));
  expectOnly(offenders, timeExceptions);
});

test('an import crosses only the borders of the design', () => {
  const offenders = code.flatMap((file) =>
    importsOf(file)
      .filter(({ target }) => target.startsWith('.'))
      .filter(({ target }) => !mayImport(file, resolveImport(file, target)))
      .map(({ at, target }) => `${at} imports ${target}`),
  );
  expectNone(offenders);
});

test('the server uses the library through its public entries and src/offline alone', () => {
  const server = { path: 'src/server/main.ts', lines: [] };
  const reachable = code
    .map((file) => file.path)
    .filter(
      (target) =>
        !/^src\/(?:server|cli|http|resizing|base|recipes|recipe-routes|client\/protocol)\//.test(
          target,
        ),
    )
    .filter((target) => mayImport(server, target) && !publicEntries.includes(target.slice(4, -3)));
  assert.deepEqual(reachable, [
    'src/net/index.ts',
    'src/offline/index.ts',
    'src/supervisor/index.ts',
    'src/time/system-clock.ts',
  ]);
});

test('the recipes, the client, the port and the routes of recipes stand on each other', () => {
  const upward = upwardImports('src', ['recipe-routes', 'http', 'client', 'recipes']);
  expectOnly(upward, { 'src/recipes/index.ts': 'is the entry, and loads the routes on demand' });
});

test('pure folders import nothing of Node and no package', () => {
  const offenders = code
    .filter((file) => pureFolders.includes(folderOf(file)))
    // Only `kommander/client` loads it, and not the entry for pages without a bundler.
    .filter((file) => file.path !== 'src/client/protocol/values.ts')
    .flatMap((file) => importsOf(file).filter(({ target }) => !target.startsWith('.')))
    .map(({ at, target }) => `${at} imports ${target}`);
  expectNone(offenders);
});

test('code never imports a test', () => {
  const offenders = code.flatMap((file) =>
    importsOf(file)
      .filter(({ target }) => target.endsWith('.test.ts'))
      .map(({ at, target }) => `${at} imports ${target}`),
  );
  expectNone(offenders);
});

test('only the server, its dashboard, the recipes and the workflows import index.ts from inside src/', () => {
  const offenders = sources
    .filter(
      (file) =>
        !['server', 'cli', 'dashboard', 'recipes', 'recipe-routes', 'workflows'].includes(
          folderOf(file),
        ),
    )
    .flatMap((file) => importsOf(file).map((each) => ({ ...each, file })))
    .filter(({ file, target }) => target.startsWith('.') && isIndex(resolveImport(file, target)))
    .map(({ at, target }) => `${at} imports ${target}`);
  expectNone(offenders);
});

test('within a node, a layer is imported only through its index.ts', () => {
  const layerOf = (file: string): string | undefined => /^src\/node\/\w+\//.exec(file)?.[0];
  const offenders = code
    .filter((file) => folderOf(file) === 'node')
    .flatMap((file) =>
      importsOf(file).filter(({ target }) => {
        const imported = resolveImport(file, target);
        const layer = target.startsWith('.') ? layerOf(imported) : undefined;
        if (layer === undefined) return false;
        return (layer === layerOf(file.path)) === (imported === `${layer}index.ts`);
      }),
    );
  expectNone(offenders.map(({ at, target }) => `${at} imports ${target}`));
});

test('the parts of a replica import only those that ARCHITECTURE.md lists below them', () => {
  const page = readFileSync(path.join(root, 'ARCHITECTURE.md'), 'utf8');
  const [, table = ''] = /^\| part \| what it does \|\n(.*?)\n\n/ms.exec(page) ?? [];
  const order = table.split('\n').flatMap((row) => row.split('|')[1]?.match(/[a-z][\w.-]+/g) ?? []);
  const parts = code.flatMap((file) => partIn('src/node/replica', file.path) ?? []);
  assert.deepEqual(order.toSorted(), [...new Set(parts)].sort());
  expectNone(upwardImports('src/node/replica', order));
});

test('messages are built on routing, and a service on its instance', () => {
  expectNone(upwardImports('src/node/api', ['events', 'messages', 'routing', 'sessions', 'state']));
  expectNone(upwardImports('src/services', ['validation.ts', 'service', 'instance.ts', 'call.ts']));
  const order = ['apply-entry.ts', 'messages', 'context.ts', 'consumers.ts', 'header.ts'];
  expectNone(upwardImports('src/services/service', order));
});

test('version 1 of the workflows imports nothing that may change', () => {
  const folder = 'src/workflows/service/v1/';
  const stable = ['src/index.ts', 'src/base/assert.ts'];
  const offenders = code
    .filter((file) => file.path.startsWith(folder))
    .flatMap((file) =>
      importsOf(file).filter(({ target }) => {
        const imported = resolveImport(file, target);
        return target.startsWith('../') && !stable.includes(imported);
      }),
    );
  expectNone(offenders.map(({ at, target }) => `${at}: ${target}`));
});

test('the migrations of SQLite are built on the open database, and that on the schema', () => {
  const order = ['store.ts', 'migrations', 'database-file.ts', 'open-database.ts', 'schema.ts'];
  expectNone(upwardImports('src/sqlite', order));
});

test('state is a field of its owner, and not hidden in a weak table of a module', () => {
  const declared = /^(?:export )?(?:const|let) \w+(?:: Weak(?:Map|Set)\b| = new Weak(?:Map|Set)\b)/;
  const offenders = code.flatMap((file) => matches(file, declared));
  expectOnly(offenders, weakTableExceptions);
});

test('nothing decides by the text of a message of ours', () => {
  const text = String.raw`(?:\b(?:message|nextStep|summary|failure|problem)\b|\b(?:messageOf|reasonOf|failureOf\?\.)\(.*\)|\bString\(error\))`;
  const searched = String.raw`${text}\??\.(?:includes|startsWith|endsWith|match|search|replace)\(`;
  const matched = String.raw`\.(?:test|exec)\((?:\w+\.)?${text}\)`;
  const compared = String.raw`\.(?:message|nextStep|summary) [!=]== (?:'(?!string')|\x60|\w+Message\b)`;
  const pattern = new RegExp([searched, matched, compared].join('|'));
  const offenders = code.flatMap((file) => matches(file, pattern));
  expectOnly(offenders, messageTextExceptions);
});

test('comments are as wide as the code', () => {
  // Indented lines are diagrams or commands, and one word, such as a link, cannot be broken.
  const isWide = (line: string): boolean =>
    line.length > 100 && /^\s*(?:\/\/|\/\*\*|\*) \S+ /.test(line.replace(/`.*?`/g, 'code'));
  expectNone(
    files.flatMap(({ path: file, lines }) =>
      lines.flatMap((line, at) => (isWide(line) ? `${file}:${at + 1}` : [])),
    ),
  );
});

test('a relative import names a file that exists, with its ending', () => {
  const offenders = files.flatMap((file) =>
    importsOf(file)
      .filter(({ target }) => target.startsWith('.'))
      // The scripts of examples/next-app write this folder.
      .filter(({ target }) => target !== './lists.versions/index.js')
      .filter(({ target }) => {
        // `kommander freeze` writes such a folder, and this repository commits none.
        if (target.endsWith('.versions/index.js')) return false;
        const isComplete = /\.(?:ts|mjs|json)$/.test(target);
        return !isComplete || !existsSync(path.join(root, resolveImport(file, target)));
      })
      .map(({ at, target }) => `${at} imports ${target}`),
  );
  expectNone(offenders);
});

test('nothing is exported by default', () => {
  // Next.js takes its settings only as a default export, and so does Node.js a reporter.
  const own = files.filter((file) => !/\/(?:next\.config\.ts|test-reporter\.mjs)$/.test(file.path));
  expectNone(own.flatMap((file) => matches(file, /^export default\b|\bas default\b/)));
});

test('every file begins with a comment that says what is decided there', () => {
  const offenders = files.filter(
    ({ lines: [first = '', second = ''] }) =>
      !(first.startsWith('#!') ? second : first).startsWith('// '),
  );
  expectNone(offenders.map((file) => file.path));
});

test('no file is longer than it can be read', () => {
  const offenders = files
    .filter((file) => file.lines.length > linesMax)
    .map((file) => `${file.path}: ${file.lines.length} lines`);
  expectNone(offenders);
});

test('nothing is left to be done in a comment', () => {
  // Put together so that this line does not find itself.
  const marks = new RegExp(['TO' + 'DO', 'FIX' + 'ME', 'X' + 'XX', 'HA' + 'CK'].join('|'));
  expectNone(files.flatMap((file) => matchesRaw(file, marks)));
});

test('names say what a thing is: no Manager, Helper, Util, Common, Impl', () => {
  const declared =
    /\b(?:class|interface|type|function|const|let)\s+\w*(?:Manager|Helper|Util|Common|Impl)s?(?![a-z])/;
  const misnamed = files
    .filter((file) => /(?:^|[-/])(?:manager|helper|util|common|impl)s?(?=[-./])/.test(file.path))
    .map((file) => file.path);
  const declaring = files.filter((file) => !isTest(file));
  expectNone([...declaring.flatMap((file) => matches(file, declared)), ...misnamed]);
});

test('every error code is provoked by a test', () => {
  const proofs = files
    .filter((file) => isTest(file) && file.path !== 'test/repository/tidy.test.ts')
    .flatMap((file) => file.lines);
  const missing = Object.keys(errorCatalogue).filter(
    (errorCode) => !proofs.some((line) => new RegExp(`['"]${errorCode}['"]`).test(line)),
  );
  expectNone(missing, 'codes without a test');
});

test('everything that the package exports has a source', () => {
  const targets = [...Object.values(manifest.exports), ...Object.values(manifest.bin)];
  expectNone(
    targets.filter((target) => {
      const source = target.replace(/^\.\/dist\//, 'src/').replace(/\.js$/, '.ts');
      return !existsSync(path.join(root, source));
    }),
  );
});

test('versions of packages are exact', () => {
  const { dependencies, devDependencies, optionalDependencies } = manifest;
  const tools = JSON.parse(readFileSync(path.join(root, 'tools/package.json'), 'utf8')) as Manifest;
  const versions = {
    ...dependencies,
    ...devDependencies,
    ...optionalDependencies,
    ...tools.devDependencies,
  };
  expectNone(
    Object.entries(versions)
      .filter(([, version]) => !/^(?:npm:[\w@/.-]+@)?\d+\.\d+\.\d+(?:-[\w.]+)?$/.test(version))
      .map(([name, version]) => `${name}@${version}`),
  );
});

test('the lock file names no download host', () => {
  const lock = readFileSync(path.join(root, 'package-lock.json'), 'utf8');
  expectNone(lock.match(/"resolved": (?!"tools",).*/g) ?? []);
});

function sourceFiles(folder: string): SourceFile[] {
  if (!existsSync(path.join(root, folder))) return [];
  return readdirSync(path.join(root, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && /\.(?:ts|mjs)$/.test(entry.name))
    .map((entry) => path.join(entry.parentPath, entry.name))
    .filter((file) => !isInstalledOrBuilt(path.relative(root, file)))
    .map((file) => ({
      path: path.relative(root, file).replaceAll(path.sep, '/'),
      lines: readFileSync(file, 'utf8').trimEnd().split('\n'),
    }))
    .sort((a, b) => (a.path < b.path ? -1 : 1));
}

/** Test files, everything in `test/`, and the contract suites. */
function isTest(file: SourceFile): boolean {
  return /\.test\.ts$|-contract\.ts$/.test(file.path) || file.path.startsWith('test/');
}

function isIndex(file: string): boolean {
  return file.endsWith('/index.ts') && publicEntries.includes(file.slice(4, -3));
}

/** The folder of `src/` that a file belongs to; a file of `src/` itself is its own. */
function folderOf(file: SourceFile): string {
  const [, folder = '', rest] = file.path.split('/');
  return rest === undefined ? folder.replace(/\.ts$/, '') : folder;
}

function mayImport(file: SourceFile, target: string): boolean {
  const from = folderOf(file);
  const to = folderOf({ path: target, lines: [] });
  const allowed = borders[from] ?? [];
  const names = [to, target.slice(4, -3), `${path.posix.dirname(target).slice(4)}/`];
  return from === to || names.some((name) => allowed.includes(name));
}

/** The file or folder directly in `folder` that a path belongs to. */
function partIn(folder: string, file: string): string | undefined {
  return file.startsWith(`${folder}/`) ? file.slice(folder.length + 1).split('/')[0] : undefined;
}

/** The imports by which a part of `folder` reaches one that stands before it in `order`. */
function upwardImports(folder: string, order: readonly string[]): string[] {
  const placeOf = (file: string): number => order.indexOf(partIn(folder, file) ?? '');
  return code.flatMap((file) =>
    importsOf(file).flatMap(({ at, target }) => {
      const place = placeOf(resolveImport(file, target));
      return place >= 0 && place < placeOf(file.path) ? `${at} imports ${target}` : [];
    }),
  );
}

function resolveImport(file: SourceFile, target: string): string {
  return path.posix.join(path.posix.dirname(file.path), target);
}

/** What a file imports or re-exports, statically or not. */
function importsOf(file: SourceFile): { at: string; target: string }[] {
  return file.lines.flatMap((line, position) => {
    if (isComment(line)) return [];
    const found = line.matchAll(/\b(?:from|import)[ (]+'([^']+)'/g);
    return [...found].map(([, target = '']) => ({ at: `${file.path}:${position + 1}`, target }));
  });
}

/** Places in code, not in comments. */
function matches(file: SourceFile, pattern: RegExp): string[] {
  return matchesRaw(
    { ...file, lines: file.lines.map((line) => (isComment(line) ? '' : line)) },
    pattern,
  );
}

function matchesRaw(file: SourceFile, pattern: RegExp): string[] {
  return file.lines.flatMap((line, position) =>
    pattern.test(line) ? [`${file.path}:${position + 1}: ${line.trim()}`] : [],
  );
}

function isComment(line: string): boolean {
  return /^\s*(?:\/\/|\*|\/\*)/.test(line);
}

function expectNone(offenders: readonly string[], what = 'offenders'): void {
  assert.ok(offenders.length === 0, `${offenders.length} ${what}:\n  ${offenders.join('\n  ')}`);
}

/**
 * Fails with the offenders that no exception covers, and with the exceptions that nothing needs any
 * more.
 */
function expectOnly(
  offenders: readonly string[],
  exceptions: Readonly<Record<string, string>>,
): void {
  const covers = (exception: string, offender: string): boolean =>
    offender.startsWith(exception.endsWith('/') ? exception : `${exception}:`);
  const excepted = Object.keys(exceptions);
  expectNone(offenders.filter((offender) => !excepted.some((each) => covers(each, offender))));
  expectNone(
    excepted.filter((each) => !offenders.some((offender) => covers(each, offender))),
    'exceptions that are not needed any more',
  );
}
