// The package as its users get it, on the oldest Node.js that it promises to run on: what is in it,
// that the README's example runs as it stands there, with the optional packages and without, and
// that every kind of program finds the code and its types. `npm run test:package` does the long
// version: npm, Git and newer versions of Node.js.
// Slow: it packs the package, and runs the compiler.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, globSync } from 'node:fs';
import { readFile, symlink, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { build, transform } from 'esbuild';
import { NodeProcess } from '../support/node-process.ts';
import {
  packageJson,
  packedFiles,
  readmeExamples,
  userProject,
} from '../support/packed-package.ts';
import { complaintsOfCompiler, linksOf, read, root, withFreePorts } from '../support/pages.ts';

const execute = promisify(execFile);

const oldestNode = path.join(root, 'node_modules/node-oldest/bin/node');
const onOldestNode = {
  skip: !existsSync(oldestNode) && 'the package node-oldest has no program: npm ran no scripts',
};

const { log, service } = await readmeExamples();
const files = await packedFiles();
/** Without the optional packages. */
const bare = await userProject(files, { withOptional: false });
after(() => bare[Symbol.asyncDispose]());

test('the package has all that its exports and pages lead to, and neither tests nor left-overs', async () => {
  const { exports } = await packageJson();
  const modules = Object.values(exports).map((file) => file.replace(/^\.\//, ''));
  const types = modules.filter((file) => file.endsWith('.js')).map(typesOf);
  const linked = files
    .filter((file) => file.endsWith('.md'))
    .flatMap((page) =>
      linksOf(read(page))
        .map((link) => link.replace(/#.*/, ''))
        .filter((link) => link !== '' && !/^[a-z]+:/.test(link))
        .map((link) => path.posix.join(path.posix.dirname(page), link)),
    );
  assert.ok(linked.length > 50, 'the links are found');
  const isPacked = (wanted: string): boolean =>
    files.some((file) => file === wanted || file.startsWith(wanted.replace(/\/?$/, '/')));
  assert.deepEqual(
    [...modules, ...types, ...linked].filter((file) => !isPacked(file)),
    [],
  );
  assert.deepEqual(
    files.filter((file) => /^src\/.*\.test\./.test(file)),
    [],
  );
  // A joined file stands for its folder.
  const compiled = files
    .filter(
      (file) =>
        file.startsWith('dist/') &&
        !/^dist\/(?:packages\/(?:@connectrpc\/|LICENSE)|base\/exodus-bytes)/.test(file),
    )
    .map((file) => file.replace(/\.map$/, '').replace(/\/joined[-\d]*\.js$/, ''));
  const sourceOf = (file: string): string =>
    file.includes('/protocol/devalue/')
      ? file
          .replace(/^.*\/(?=LICENSE)/, 'node_modules/devalue/')
          .replace(/^dist.*\//, 'node_modules/devalue/src/')
      : file
          .replace(/^.*\/LICENSE-lit-html$/, 'node_modules/lit-html/LICENSE')
          .replace(/^dist/, 'src')
          .replace(/(?:\.d\.ts|\.js)$/, '.ts');
  assert.deepEqual(
    compiled.filter(
      (file) => /\.test\./.test(file) || !existsSync(path.join(root, sourceOf(file))),
    ),
    [],
  );
});

test('no module is in two files, and a function keeps its name in a joined one', () => {
  const texts = files.filter((file) => /^dist\/.*\.js$/.test(file)).map(read);
  const sources = texts.flatMap((text) => text.match(/^\/\/ src\/\S+$/gm) ?? []);
  assert.ok(sources.includes('// src/raft/replication.ts'));
  assert.equal(new Set(sources).size, sources.length);
  for (const text of texts)
    for (const [, renamed, name] of text.matchAll(/^(?:async )?function ((\w+)\$\d+)\(/gm))
      assert.ok(text.includes(`(${renamed}, 'name', { value: '${name}' })`), renamed);
});

test('no file loads @exodus/bytes, whose many modules would slow every start', () => {
  const scripts = files.filter((file) => /^dist\/.*\.js$/.test(file));
  assert.deepEqual(
    scripts.filter((file) => /['"]@exodus\//.test(read(file))),
    [],
  );
  assert.ok(read('dist/base/exodus-bytes.js').length < 4_096);
});

test('the build changes only the comments and the layout of a module', async () => {
  const script = new URL('../../scripts/compact-module.mjs', import.meta.url).href;
  const { compacted } = (await import(script)) as {
    compacted: (text: string, source: string) => { code: string };
  };
  const modules = globSync('dist/.modules/**/*.js', { cwd: root });
  assert.ok(modules.includes('dist/.modules/raft/replication.js'));
  const codeOf = async (text: string): Promise<string> => {
    const { code } = await transform(text, { minifyWhitespace: true, legalComments: 'none' });
    // esbuild keeps the escapes of a regular expression. They matter only in a raw string.
    if (code.includes('String.raw')) return code;
    return code.replaceAll(/\\u[\da-f]{4}/gi, (each) => JSON.parse(`"${each}"`) as string);
  };
  const changed: string[] = [];
  for (const file of modules.filter((each) => !/devalue|generated|\/dashboard\//.test(each)))
    if ((await codeOf(compacted(read(file), file).code)) !== (await codeOf(read(file))))
      changed.push(file);
  assert.deepEqual(changed, []);
});

test('stacks and declarations lead to the packed TypeScript', async () => {
  for (const file of files.filter((each) => each.endsWith('.map')))
    for (const source of (JSON.parse(read(file)) as { sources: string[] }).sources)
      assert.ok(files.includes(path.posix.join(file, '..', source)), `${file}: ${source}`);
  assert.deepEqual(
    files.filter((file) => /^dist.*\.d\.ts$/.test(file) && !files.includes(`${file}.map`)),
    [],
  );
  const program = `import { openNode } from 'kommander';
    const apply = () => console.log(new Error().stack);
    const node = await openNode({ data: 'mapped', stateMachine: () => ({ apply }) });
    await node.replicate(1, 'greeting', 'hello');
    await node.close();`;
  await writeFile(path.join(bare.directory, 'mapped.mjs'), program);
  const { stdout } = await execute(process.execPath, ['--enable-source-maps', 'mapped.mjs'], {
    cwd: bare.directory,
  });
  const calls = Array.from(
    stdout.matchAll(/kommander\/(src\/\S+):(\d+):(\d+)/g),
    ([, file = '', line, column]) =>
      read(file)
        .split('\n')
        [Number(line) - 1]?.slice(Number(column) - 1) ?? '',
  );
  assert.ok(calls.length >= 5 && !stdout.includes('/dist/'), stdout);
  assert.match(calls[0] ?? '', /^apply\(/);
  for (const call of calls) assert.match(call, /^[\w#]+\(/);
});

test('a bundler can take the exports that need no Node.js to a browser or an edge runtime', async () => {
  const forBrowsers = {
    '': `KommanderError, addressOf, formatTimestamp, guardCommands, hashOfKey, isKommanderError,
      limitRepeats, parseTimestamp, systemClock, timestampWallMs, unchecked`,
    '/adapters': 'Lane, payloadOf, portable',
    '/client': 'createClient, createServiceClient, createToken',
    '/discovery/dynamic': 'dynamicDiscovery',
    '/discovery/static': 'staticDiscovery',
    '/frozen': 'bundledVersions',
    '/sqlite': 'drizzleClient',
    '/testing': 'bytesOfSnapshot, snapshotDataOf, virtualClock',
    '/tools': 'replayCrashReport, serviceStepOf',
  };
  const forEdge = {
    '': 'command, query',
    '/sqlite': 'sqlCalls, sqlDriver',
    '/testing': `ViolationError, backupStoreContract, checkLinearizability, clockContract,
      discoveryContract, historyHtml, historyText, keyValueModel`,
    '/tools': 'describeBase, describeEntry, findingsMetric',
  };
  const builtInsOf = async (exports: Record<string, string>): Promise<string[]> => {
    const lines = Object.entries(exports).map(
      ([entry, names]) => `export { ${names} } from 'kommander${entry}';`,
    );
    const { dependencies, optionalDependencies } = await packageJson();
    const { metafile } = await build({
      stdin: { contents: lines.join('\n'), resolveDir: bare.directory },
      external: [
        'node:*',
        '@opentelemetry/*',
        ...Object.keys({ ...dependencies, ...optionalDependencies }),
      ],
      ...{ bundle: true, write: false, logLevel: 'error' },
      format: 'esm',
      metafile: true,
    });
    const imports = Object.values(metafile.outputs).flatMap((output) => output.imports);
    const loaded = imports
      .filter(({ kind }) => kind === 'import-statement')
      .map((each) => each.path);
    return [...new Set(loaded)].filter((name) => name.startsWith('node:')).sort();
  };
  assert.deepEqual(await builtInsOf(forBrowsers), []);
  assert.deepEqual(await builtInsOf(forEdge), ['node:assert/strict', 'node:buffer', 'node:util']);
});

test('a node with a service loads few files, the installed protobuf, and not all of fetch', async () => {
  const program = `import { registerHooks } from 'node:module';
    const urls = [];
    const load = (url, context, next) => (urls.push(url), next(url, context));
    registerHooks({ load });
    const { defineMachine, openNode } = await import('kommander');
    const counter = defineMachine({ initial: () => ({}), commands: { add() {} } });
    const node = await openNode({ data: 'light', machines: { counter } });
    await node.service(counter).add();
    await node.close();
    const files = urls.filter((url) => url.startsWith('file:'));
    const count = files.filter((url) => !url.includes('/node_modules/@bufbuild/protobuf/')).length;
    console.log(count < 200 || count, count < files.length, process.moduleLoadList.some((name) => name.includes('undici')));`;
  await writeFile(path.join(bare.directory, 'light.mjs'), program);
  const { stdout } = await execute(process.execPath, ['light.mjs'], { cwd: bare.directory });
  assert.equal(stdout, 'true true false\n');
});

test('a gRPC call needs no installed Connect, and a failed import fails only its caller', async () => {
  const program = `import { registerHooks } from 'node:module';
    const { openNode } = await import('kommander');
    const logger = ({ name, fields }) => name === 'handler-failed' && console.log(fields.error);
    const node = await openNode({ data: 'probed', logger });
    registerHooks({ resolve(name, context, next) {
      if (name.startsWith(process.argv[2])) throw new Error('cannot load ' + name);
      return next(name, context);
    } });
    const url = 'http://' + (await node.overview()).nodes[0].endpoint + '/grpc.health.v1.Health/Check';
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' };
    console.log(await fetch(url, request).then(({ status }) => status, () => 'no answer'));
    await node.close();`;
  await writeFile(path.join(bare.directory, 'probed.mjs'), program);
  const without = async (name: string): Promise<string> =>
    (await execute(process.execPath, ['probed.mjs', name], { cwd: bare.directory })).stdout;
  assert.equal(await without('@connectrpc/'), '200\n');
  assert.match(await without('@bufbuild/'), /cannot load @bufbuild\/protobuf.*no answer/s);
});

test('the HTTP port parses the input of callers with the installed devalue', async () => {
  const program = `import { registerHooks } from 'node:module';
    const url = 'data:text/javascript,export const parse = () => "overridden"';
    const resolve = (name, context, next) => next(name === 'devalue' ? url : name, context);
    registerHooks({ resolve });
    const { command, defineMachine, openNode } = await import('kommander');
    const { createServiceClient } = await import('kommander/client');
    const input = { '~standard': { version: 1, vendor: 'test', validate: (value) => ({ value }) } };
    const say = command({ input, public: true }, (_, value) => value);
    const echo = defineMachine({ initial: () => ({}), commands: { say } });
    const http = { listen: '127.0.0.1:0' };
    const node = await openNode({ data: 'echo', machines: { echo }, http });
    const client = createServiceClient({ urls: [node.http.url] });
    console.log(await client.service('echo').say(1n));
    await client.close();
    await node.close();`;
  await writeFile(path.join(bare.directory, 'echo.mjs'), program);
  const { stdout } = await execute(process.execPath, ['echo.mjs'], { cwd: bare.directory });
  assert.match(stdout, /overridden/);
});

test(
  'the examples of the README run in one directory, and print what it says',
  onOldestNode,
  async () => {
    await using project = await userProject(files, { withOptional: true });
    assert.match(await run(project.directory, 'log.mjs', log.program), log.output);
    assert.match(await run(project.directory, 'cluster.mjs', service.program), service.output);
    const again = await run(project.directory, 'cluster.mjs', service.program);
    assert.equal(again, "{ refusal: 'TAKEN', details: { by: 'Ada' } }\n");
  },
);

test('the broker of the examples runs from a copy of its folder', async (t) => {
  const cwd = bare.directory;
  for (const file of ['broker.ts', 'main.ts']) {
    const text = await readFile(
      path.join(cwd, 'node_modules/kommander/examples/broker', file),
      'utf8',
    );
    await writeFile(path.join(cwd, file.replace('main', 'broker-main')), await withFreePorts(text));
  }
  const nodes = ['a', 'b', 'c'].map((id) => new NodeProcess(['broker-main.ts', id], { cwd, t }));
  for (const node of nodes) await node.prints('got order');
  for (const node of nodes) assert.equal(await node.end('SIGTERM'), 0);
});

test('it serves the dashboard, and every file that this leads to', onOldestNode, async () => {
  const program = String.raw`
    const { openServerApi } = await import(new URL('server/api.js', import.meta.resolve('kommander')));
    const api = await openServerApi({ listen: '127.0.0.1:0' });
    const paths = new Set(['/']);
    for (const path of paths) {
      const answer = await fetch('http://' + api.endpoint + path);
      console.log(answer.status, path);
      for (const found of (await answer.text()).matchAll(/(?:"dashboard\/|from ["'](?:\.\/)?)([^"']+)/g))
        paths.add('/dashboard/' + found[1]);
    }
    await api.close();`;
  const printed = await run(bare.directory, 'dashboard.mjs', program);
  assert.match(printed, /^(?:200 \S+\n)+$/);
  assert.match(printed, /base\.css.*lit-html\.js.*history\.js/s);
});

test('without its optional packages it runs on segment files', onOldestNode, async () => {
  assert.match(await run(bare.directory, 'cluster.mjs', service.program), service.output);
});

test(
  'CommonJS requires what others import, errors point into readable code, and types fit with every resolution',
  onOldestNode,
  async () => {
    const { directory } = bare;
    const { exports } = await packageJson();
    const names = Object.keys(exports)
      .filter((name) => name !== './package.json')
      .map((name) => path.posix.join('kommander', name));
    const required = names.map((name) => `require('${name}')`).join(', ');
    const printed = await run(
      directory,
      'all.cjs',
      `const all = [${required}];
     console.log(all.filter((each) => Object.keys(each).length > 0).length);
     all[0].openNode({}).catch((error) => console.log(error.stack));`,
    );
    assert.match(printed, new RegExp(`^${names.length}\\n`));
    assert.match(
      printed,
      /at withDefaults \(.*kommander\/dist\/open\/joined(?:-\d)?\.js:\d+:\d+\)/,
    );

    // Nothing but the types of Node.js, which TypeScript programs for Node.js have.
    await symlink(
      path.join(root, 'node_modules/@types'),
      path.join(directory, 'node_modules/@types'),
    );
    const imports = names.map((name, at) => `import * as m${at} from '${name}';\nvoid m${at};\n`);
    await writeFile(path.join(directory, 'all.mts'), imports.join(''));
    const kinds = {
      nodenext: { module: 'nodenext' },
      bundler: { module: 'preserve', moduleResolution: 'bundler' },
    };
    for (const [kind, resolution] of Object.entries(kinds)) {
      const strict = { strict: true, exactOptionalPropertyTypes: true, skipLibCheck: false };
      const compilerOptions = {
        ...strict,
        ...resolution,
        target: 'es2022',
        types: ['node'],
        noEmit: true,
      };
      const config = { compilerOptions, files: ['all.mts'] };
      await writeFile(path.join(directory, `${kind}.json`), JSON.stringify(config));
    }
    const projects = Object.keys(kinds).map((kind) => `${kind}.json`);
    assert.equal(complaintsOfCompiler(directory, ['-b', ...projects]), '');
  },
);

async function run(directory: string, file: string, program: string): Promise<string> {
  await writeFile(path.join(directory, file), program);
  const { stdout } = await execute(oldestNode, [file], { cwd: directory });
  return stdout;
}

function typesOf(module: string): string {
  return module.replace(/\.js$/, '.d.ts');
}
