// Who may import whom, as far as the compiler does not check it. Each test lists all offenders with
// file and line.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { importsOfServices } from './imports-of-services.ts';
import {
  code,
  expectNone,
  expectOnly,
  folderOf,
  importsOf,
  manifest,
  resolveImport,
  root,
  type SourceFile,
  sources,
} from './source-files.ts';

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
  'ports/file-system',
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
  cluster: ['base', 'raft/types', 'raft/quorum', 'ports'],
  // Of the recipes, only what `src/recipes/tsconfig.anywhere.json` has compiles in the client.
  client: ['base', 'cluster/hash-ranges', 'recipes'],
  time: ['base', 'ports'],
  wal: ['base', 'raft/types', 'ports'],
  net: ['base', 'ports'],
  supervisor: ['base', 'ports'],
  transport: ['base', 'raft/types', 'ports', 'net/index'],
  discovery: ['base', 'ports'],
  services: ['base', 'raft/types', 'cluster/hash-ranges', 'ports', 'time'],
  sqlite: [
    'base',
    'raft/types',
    'ports',
    'time',
    'services',
    'wal/directory/node-sqlite',
    'wal/directory/private-files',
  ],
  frozen: ['base', 'ports', 'services', 'sqlite/api'],
  backup: ['base', 'raft/types', 'cluster', 'ports', 'time'],
  node: [
    'base',
    'raft',
    'cluster',
    'ports',
    'time',
    'services',
    'wal/directory/private-files',
    'wal/directory/store-lock',
  ],
  'node-services': ['base', 'raft/types', 'cluster', 'ports', 'services', 'node'],
  'node-backup': ['base', 'raft', 'cluster', 'ports', 'time', 'backup', 'node'],
  'whole-node': ['base', 'cluster', 'node', 'node-services', 'node-backup'],
  'worker-thread': [
    'base',
    'services',
    'raft/types',
    'cluster',
    'ports',
    'time',
    'node',
    'node-services',
    'whole-node',
  ],
  http: [
    'base',
    'raft/types',
    'ports',
    'cluster',
    'time',
    'services',
    'net/index',
    'node',
    'node-services',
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
    'node-services/calls/machine-copies',
    'whole-node',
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
  deprecated: ['services'],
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
    'base/own-options',
    'base/parts',
    'base/shown-json',
    'base/sleep',
    'base/sources',
    'base/standard-error',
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
    'base/own-options',
    'base/repeatable-sources',
    'base/sources',
    'base/standard-error',
    'base/wait-unless',
    'base/wording',
    'time/global-sources',
    'time/repeatable-uuids',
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
    'sqlite/schema-compatibility',
    'sqlite/migrations/lost-triggers',
    'wal/directory/node-sqlite',
    'wal/files/free-bytes',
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
    'node-services',
    'whole-node',
    'offline',
    'recipes',
    'index',
  ],
};
/** Folders that run anywhere: they import nothing of Node. */
const pureFolders = ['base', 'raft', 'cluster', 'client'];

test('every folder of src/ is in the table of borders', () => {
  const folders = new Set(code.map(folderOf));
  expectNone([...folders].filter((folder) => borders[folder] === undefined));
  assert.ok(code.length > 30, 'the files are found at all');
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

test('ARCHITECTURE.md puts every folder into the Raft library, on it, or among the tools', () => {
  const listed = ['The Raft library', 'Built on it', 'Tools'].flatMap((heading) =>
    listedAfter(`### ${heading}`),
  );
  const inFolders = code.filter((file) => file.path.split('/').length > 2);
  assert.deepEqual(listed.toSorted(), [...new Set(inFolders.map(folderOf))].sort());
});

test('the Raft library imports no more of services and backups than it did', () => {
  const ofServices =
    /^src\/(?:node-|node\/replica\/(?:state\/)?)?(?:services|service-versions|build-gate|backup)[/.]/;
  const library = listedAfter('### The Raft library');
  const found = code
    .filter((file) => library.includes(folderOf(file)) && !ofServices.test(file.path))
    .flatMap((file) =>
      importsOf(file)
        .map(({ target }) => resolveImport(file, target))
        .filter((imported) => ofServices.test(imported))
        .map((imported) => `${file.path} imports ${imported}`),
    );
  const allowed = Object.entries(importsOfServices).flatMap(([file, imports]) =>
    imports.map((imported) => `src/${file}.ts imports src/${imported}.ts`),
  );
  expectNone(
    found.filter((each) => !allowed.includes(each)),
    'new imports',
  );
  expectNone(
    allowed.filter((each) => !found.includes(each)),
    'imports to take off the list',
  );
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
    'src/ports/file-system.ts',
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
    // The build gives these a copy of their package, so pages without a bundler can load them.
    .filter(({ path }) => !/^src\/(?:client\/protocol\/values|base\/written-text)\.ts$/.test(path))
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
    .filter((file) =>
      ['node', 'node-services', 'node-backup', 'whole-node'].includes(folderOf(file)),
    )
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
  const order = listedAfter('| part | what it does |');
  const parts = code.flatMap((file) => partIn('src/node/replica', file.path) ?? []);
  assert.deepEqual(order.toSorted(), [...new Set(parts)].sort());
  expectNone(upwardImports('src/node/replica', order));
});

test('only the core makes Raft messages', () => {
  const names =
    'appendEntries|requestVote|heartbeat|installSnapshot|timeoutNow|transferLeadership|readIndex';
  const literal = new RegExp(`\\btype: '(?:${names})(?:Response)?'`);
  const offenders = code.flatMap((file) =>
    file.lines.flatMap((line, at) => (literal.test(line) ? `${file.path}:${at + 1}` : [])),
  );
  expectOnly(offenders, {
    'src/raft/': 'the core',
    'src/transport/frames/frame-decoder.ts': 'decodes what the core of a peer has made',
    'src/testing/': 'has samples for transports, and checks what cores send',
  });
});

test('only the core derives one Raft message from another', () => {
  const changedCopy = /\.\.\.(?:\w+\.)?(?:message|held),|\.\.\..*\b(?:prevLog|leaderCommit)/;
  const offenders = code
    .filter((file) => file.path.startsWith('src/node/replica/'))
    .flatMap((file) =>
      file.lines.flatMap((line, at) => (changedCopy.test(line) ? `${file.path}:${at + 1}` : [])),
    );
  expectNone(offenders);
});

test('messages are built on calls, and a service on its instance', () => {
  expectNone(upwardImports('src/node-services', ['events', 'messages', 'calls', 'state.ts']));
  expectNone(upwardImports('src/node/api', ['routing', 'sessions', 'state']));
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

function isIndex(file: string): boolean {
  return file.endsWith('/index.ts') && publicEntries.includes(file.slice(4, -3));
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
  if (!file.startsWith(`${folder}/`)) return undefined;
  return file.slice(folder.length + 1).split('/')[0];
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

/** The names in the first column of the table that begins at or after a line of ARCHITECTURE.md. */
function listedAfter(line: string): string[] {
  const page = readFileSync(path.join(root, 'ARCHITECTURE.md'), 'utf8');
  const [, rows = ''] = /\|---\|\n(.*?)\n\n/s.exec(page.slice(page.indexOf(line))) ?? [];
  return rows.split('\n').flatMap((row) => row.split('|')[1]?.match(/[a-z][\w./-]+/g) ?? []);
}
