// What an installation asks of its user: the version of Node.js, and the packages that npm fetches
// to compile it from Git.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { nodeVersionMin } from '../../src/base/release.ts';
import { readmeCommand, readmeExamples } from '../support/packed-package.ts';
import { filesLike, read } from '../support/pages.ts';

interface LockedPackage {
  readonly dev?: boolean;
  readonly engines?: { readonly node?: string };
}

const semver = createRequire(import.meta.url)('semver') as {
  subset(range: string, wider: string): boolean;
  minVersion(range: string): { readonly major: number };
};

const { engines, devDependencies } = JSON.parse(read('package.json')) as {
  readonly engines: { readonly node: string };
  readonly devDependencies: object;
};

test('every dependency admits the versions of Node.js that the package admits', () => {
  const { packages } = JSON.parse(read('package-lock.json')) as {
    readonly packages: Readonly<Record<string, LockedPackage>>;
  };
  const narrower = Object.entries(packages)
    .filter(([, each]) => !each.dev && !semver.subset(engines.node, each.engines?.node ?? '*'))
    .map(([name, each]) => `${name}: ${each.engines?.node}`);
  assert.deepEqual(narrower, []);
});

test('pages and messages name the versions of Node.js that the package admits', () => {
  const { major } = semver.minVersion(engines.node);
  const wanted = `Node.js ${major} or newer`;
  const named = filesLike(['README.md', 'docs/**/*.md', 'CONTRIBUTING.md', 'examples/README.md'])
    .map((file) => ({ file, text: read(file).replaceAll('\n', ' ') }))
    .flatMap(({ file, text }) =>
      [...text.matchAll(/Node\.js [\d.]+ or newer/g)].map(([said]) => ({
        file,
        said,
      })),
    );
  assert.ok(named.length >= 4, 'the sentences are found');
  assert.deepEqual(
    named.filter(({ said }) => said !== wanted),
    [],
  );
  assert.equal(engines.node, `>=${nodeVersionMin}.0.0`);
});

test('an installation from Git fetches no development package that the build does not need', () => {
  assert.deepEqual(Object.keys(devDependencies), [
    '@opentelemetry/api',
    '@types/node',
    '@types/ws',
    'rollup',
    'typescript',
  ]);
  assert.match(read('.npmrc'), /^workspaces=false$/m);
});

test('the commands of the README install every package that its examples import', async () => {
  const imported = Object.values(await readmeExamples())
    .flatMap(({ program }) => [...program.matchAll(/ from '([^/']+)/g)])
    .map(([, name = '']) => name);
  assert.ok(imported.includes('kommander'), 'the imports are found');
  for (const start of ['npm install', 'pnpm add']) {
    const words = ['kommander', ...readmeCommand(start, '').split(' ')];
    assert.deepEqual(
      imported.filter((name) => !words.includes(name)),
      [],
    );
  }
});
