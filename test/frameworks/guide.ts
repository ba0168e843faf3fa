// Runs the files of docs/build/frameworks.md in each framework: its development server through an
// edit, and its production build through a stop. Next.js bundles the package here, unlike in the
// example. `npm run test:frameworks` installs all three, and takes some minutes.

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createServiceClient, type LiveStore } from '../../src/client/with-recipes.ts';
import { fencesOf, filesOf, read } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until, untilPasses } from '../support/until.ts';
import { edit, install, run, type Server, serve, untilReady } from './projects.ts';

interface Framework {
  /** As after `needs=` in the guide. */
  readonly name: string;
  readonly packages: Readonly<Record<string, string>>;
  /** What the framework's own template would bring. */
  readonly files: Readonly<Record<string, string>>;
  /** The folder of `node.ts` and `board.ts`, and the ending with which they are imported. */
  readonly folder: string;
  readonly ending?: string;
  readonly commands: Readonly<Record<'develop' | 'build' | 'start', string>>;
  /** Its page at `/` shows the notes. */
  readonly hasPage?: true;
}

const example = JSON.parse(read('examples/next-app/package.json')) as Record<string, object>;
const nestOptions = { module: 'nodenext', rootDir: 'src', outDir: 'dist', types: ['node'] };

const frameworks: readonly Framework[] = [
  {
    name: 'next',
    packages: { ...example.dependencies, ...example.devDependencies },
    files: {
      'app/layout.tsx': 'export default ({ children }) => <html><body>{children}</body></html>;',
      'next.config.ts': "export default { output: 'standalone' };",
      'tsconfig.json': '{ "compilerOptions": { "strict": true, "noImplicitAny": false } }',
    },
    folder: 'lib',
    commands: {
      develop: 'next dev --hostname 127.0.0.1',
      build: 'next build',
      start: 'node .next/standalone/server.js',
    },
    hasPage: true,
  },
  {
    name: 'sveltekit',
    packages: {
      '@sveltejs/adapter-node': '6.0.7',
      '@sveltejs/kit': '3.7.1',
      '@sveltejs/vite-plugin-svelte': '7.5.0',
      svelte: '5.66.0',
      vite: '8.4.6',
    },
    files: {
      'src/app.html': '<head>%sveltekit.head%</head><body><div>%sveltekit.body%</div></body>',
      'vite.config.ts': `import adapter from '@sveltejs/adapter-node';
        import { sveltekit } from '@sveltejs/kit/vite';
        export default { plugins: [sveltekit({ adapter: adapter() })] };`,
    },
    folder: 'src/lib/server',
    commands: {
      develop: 'vite dev --host 127.0.0.1 --port $PORT',
      build: 'vite build',
      start: 'node build',
    },
  },
  {
    name: 'nest',
    packages: {
      '@nestjs/cli': '12.1.0',
      '@nestjs/common': '12.9.0',
      '@nestjs/core': '12.9.0',
      '@nestjs/platform-express': '12.9.0',
      '@types/node': '26.6.13',
      'reflect-metadata': '0.2.2',
      rxjs: '7.8.2',
      // The command `nest` refuses TypeScript 7, which lacks the compiler API that it calls.
      typescript: '6.0.3',
    },
    files: {
      'tsconfig.json': JSON.stringify({
        compilerOptions: { ...nestOptions, skipLibCheck: true, experimentalDecorators: true },
      }),
    },
    folder: 'src',
    ending: '.js',
    commands: { develop: 'nest start --watch', build: 'nest build', start: 'node dist/main.js' },
  },
];

const TOKEN = 'token-of-the-guide-0123456789abcdef';

for (const framework of frameworks) {
  test(`the lines of the guide run in ${framework.name}`, async (t) => {
    const { commands, folder } = framework;
    const cwd = writeProject(t, framework);
    await install(t, cwd);
    const [port = 0] = await freePorts(1);
    const developing = serve(t, { cwd, port, command: commands.develop }, { TOKEN });
    const { add, shows } = await connect(t, developing);
    await add('first');
    await shows('first');
    edit(path.join(cwd, folder, 'board.ts'), 'text]);', 'text.toUpperCase()]);');
    await untilPasses(async () => assert.ok((await add('later')).includes('LATER')), 200);
    await shows('first,.*LATER');
    if (framework.hasPage)
      assert.match(await (await fetch(developing.url)).text(), /first,.*LATER/);
    await developing.end('SIGINT');

    const DATA = path.join(cwd, 'data');
    rmSync(DATA, { recursive: true });
    await run(cwd, commands.build, { TOKEN });
    assert.equal(existsSync(DATA), false, 'the build has opened no node');
    const built = serve(t, { cwd, port, command: commands.start }, { TOKEN, DATA });
    const again = await connect(t, built);
    await again.add('built');
    await again.shows('^BUILT$');
    if (framework.hasPage) assert.match(await (await fetch(built.url)).text(), /BUILT/);
    assert.match(await (await fetch(`${built.url}/kommander`)).text(), /dashboard\/main\.js/);
    await built.end('SIGTERM');
  });
}

function writeProject(t: TestContext, framework: Framework): string {
  const { name, packages, folder, ending = '' } = framework;
  const cwd = temporaryDirectory(t);
  const { kommander: _, ...dependencies } = { ...packages, zod: '4.7.4' } as Record<string, string>;
  const files = new Map(Object.entries(framework.files));
  files.set('package.json', JSON.stringify({ type: 'module', dependencies }));
  files.set(`${folder}/board.ts`, filesOf('docs/build/web-pages.md').get('board.ts') ?? '');
  for (const { mark, text } of fencesOf(read('docs/build/frameworks.md'))) {
    const [, file = '', needs] = /^file=(\S+) needs=(\w+)$/.exec(mark) ?? [];
    if (needs === name) files.set(file, text);
    if (file === 'lib/node.ts')
      files.set(`${folder}/node.ts`, text.replace('./board', `./board${ending}`));
  }
  for (const [file, text] of files) {
    mkdirSync(path.dirname(path.join(cwd, file)), { recursive: true });
    writeFileSync(path.join(cwd, file), text);
  }
  return cwd;
}

/** The service of docs/build/web-pages.md. */
interface Board {
  add(note: { readonly room: string; readonly text: string }): Promise<void>;
  readonly notes: {
    (room: string): Promise<string[]>;
    follow(room: string): LiveStore<string[]>;
  };
}

/** A client that keeps a live query open until the test ends. */
async function connect(t: TestContext, server: Server) {
  await untilReady(server);
  const client = createServiceClient({ urls: [`${server.url}/kommander`], token: TOKEN });
  t.after(() => client.close());
  const board = client.service('board') as object as Board;
  const store = board.notes.follow('lobby');
  store.subscribe(() => {});
  return {
    add: (text: string) => board.add({ room: 'lobby', text }).then(() => board.notes('lobby')),
    shows: (pattern: string) =>
      until(`it shows ${pattern}`, () => String(store.getSnapshot().answer).match(pattern)),
  };
}
