// The rules of style that no compiler or linter here checks. Each test lists all offenders with
// file and line. An exception is written down with its reason, and must still be needed.

import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { errorCatalogue } from '../../src/base/errors.ts';
import { messageTextExceptions, weakTableExceptions } from '../support/tidy-exceptions.ts';
import {
  code,
  expectNone,
  expectOnly,
  files,
  folderOf,
  importsOf,
  isComment,
  isTest,
  type Manifest,
  manifest,
  resolveImport,
  root,
  type SourceFile,
} from './source-files.ts';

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
  'src/ports/file-system.ts': 'waits for another program to close a real file',
  'src/server/keys/routes/leases.ts': 'draws the id of a lease, which is its secret',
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

test('tests wait for a condition in real time only through `until`', () => {
  const sleepsReally = /setTimeout\b.*'node:timers\/promises'|setTimeout\(resolve/;
  const polls =
    /\bwhile \(.*\)(?: \{)?\s+await (?:sleep|pause|setTimeout|new Promise.*setTimeout)\(|function (?:eventually|soon|until|waitUntil)\b/;
  const offenders = files.filter(isTest).flatMap((file) => {
    const text = file.lines.join('\n');
    const found = sleepsReally.test(text) && polls.exec(text);
    return found ? `${file.path}: ${found[0]}` : [];
  });
  expectOnly(offenders, { 'test/support/until.ts': 'is that function' });
});

test('only one module renames and removes files, because it knows what Windows refuses', () => {
  const calls =
    /(?:await |=> |^\s+|fs\.|promises\.)(?:rm|rmdir)\(|(?:await |=> |fs\.|promises\.)(?:rename|unlink)\(|\b(?:rename|rm|rmdir|unlink)Sync\b/;
  const offenders = code.flatMap((file) => matches(file, calls));
  expectOnly(offenders, {
    'src/ports/file-system.ts': 'is that module',
  });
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

test('every error code is named in a test', () => {
  const proofs = files
    .filter((file) => isTest(file) && file.path !== 'test/repository/tidy.test.ts')
    .flatMap((file) => file.lines);
  const named = new Set(proofs.flatMap((line) => line.match(/(?<=['"])[A-Z\d_]+(?=['"])/g) ?? []));
  const missing = Object.keys(errorCatalogue).filter((errorCode) => !named.has(errorCode));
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

/** The dependencies that users cannot update, and why. */
const pinned: Readonly<Record<string, string>> = {
  '@connectrpc/connect': 'copied',
  '@connectrpc/connect-node': 'copied',
  '@exodus/bytes': 'copied',
  devalue: 'copied',
  'lit-html': 'copied',
  '@nxtedition/rocksdb': 'native',
  '@prometheus-io/client': 'used through private files',
  croner: 'decides replicated results',
  valibot: 'decides replicated results',
};

test('dependencies have caret ranges unless they must be pinned, and tools exact versions', () => {
  const { dependencies, devDependencies, optionalDependencies } = manifest;
  const tools = JSON.parse(readFileSync(path.join(root, 'tools/package.json'), 'utf8')) as Manifest;
  const installed = { ...dependencies, ...optionalDependencies };
  const patternOf = (name: string): RegExp =>
    name in installed && !(name in pinned)
      ? /^\^\d+\.\d+\.\d+$/
      : /^(?:npm:[\w@/.-]+@)?\d+\.\d+\.\d+(?:-[\w.]+)?$/;
  expectNone(
    Object.entries({ ...installed, ...devDependencies, ...tools.devDependencies })
      .filter(([name, version]) => !patternOf(name).test(version))
      .map(([name, version]) => `${name}@${version}`),
  );
});

test('the notice lists every copied package', () => {
  const notice = readFileSync(path.join(root, 'NOTICE.md'), 'utf8');
  const copied = Object.keys(pinned).filter((name) => pinned[name] === 'copied');
  expectNone(copied.filter((name) => !notice.includes(`\`${name}\``)));
});

test('the lock file names no download host', () => {
  const lock = readFileSync(path.join(root, 'package-lock.json'), 'utf8');
  expectNone(lock.match(/"resolved": (?!"tools",).*/g) ?? []);
});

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
