// The files around the code agree with it: those of CI, and the description of the package.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { globSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';
import { test } from 'node:test';
import { parse } from 'yaml';
import {
  compilerPaths,
  gateParts,
  gatePaths,
  nightlyParts,
  runtimeFiles,
} from '../../scripts/test-parts.ts';
import { hasSlowTests, isSlowFile, testFiles } from '../../scripts/test-processes.mjs';
import { lacks } from '../support/needs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = join(import.meta.dirname, '../..');
const read = (file: string): string => readFileSync(join(root, file), 'utf8');

test('the workflow of GitHub has a job for every part of CI', () => {
  const { jobs } = parse(read('.github/workflows/ci.yml')) as {
    jobs: Record<'gate' | 'nightly' | 'proofs', { strategy: { matrix: { part: string[] } } }>;
  };
  const [gate = [], nightly] = [gateParts, nightlyParts].map((parts) =>
    parts.map(({ name }) => name),
  );
  assert.deepEqual(jobs.gate.strategy.matrix.part, ['test', 'verify', ...gate]);
  assert.deepEqual(jobs.nightly.strategy.matrix.part, nightly);
  assert.deepEqual(jobs.proofs.strategy.matrix.part, ['seeded-bugs', 'models']);
});

test('every test file belongs to a run: the quick one, and one part if it has slow tests', () => {
  const files = globSync('{benchmarks,deploy,scripts,src,test}/**/*.test.*[jt]s', { cwd: root })
    .map((file) => file.replaceAll(sep, '/'))
    .sort();
  assert.deepEqual(testFiles(), files);
  assert.deepEqual(
    [...gateParts, ...nightlyParts].flatMap((part) => part.files ?? []).sort(),
    files.filter((file) => isSlowFile(file) || hasSlowTests(file)),
  );
});

test('no subtest has the mark of slow tests, with which no run would select it', () => {
  assert.deepEqual(
    testFiles().filter((file) => /\bt\.test\(\s*.*\(slow\)/.test(read(file))),
    [],
  );
});

test('every path that assigns tests to a part still selects one', () => {
  const files = testFiles();
  for (const start of [...gatePaths, ...compilerPaths])
    assert.ok(
      files.some((file) => file.startsWith(start)),
      start,
    );
  for (const pattern of runtimeFiles)
    assert.ok(
      files.some((file) => pattern.test(file)),
      pattern.source,
    );
});

test('CI fails if a program that tests need cannot be installed (slow)', {
  skip: lacks('Linux'),
}, (t) => {
  // The path has what the script itself uses, and installers that fail.
  const bin = temporaryDirectory(t);
  for (const name of ['bash', 'mktemp', 'rm', 'seq', 'sort', 'tail', 'timeout', 'xargs', 'echo']) {
    const program = execFileSync('bash', ['-c', `type -P ${name}`], { encoding: 'utf8' }).trim();
    symlinkSync(program, join(bin, name));
  }
  for (const name of ['apt-get', 'micromamba'])
    writeFileSync(join(bin, name), '#!/bin/sh\necho no network\nexit 1\n', { mode: 0o755 });

  const install = (part: string) =>
    spawnSync(join(root, '.ci/install-programs'), [join(bin, 'minio'), part], {
      env: { PATH: bin },
      encoding: 'utf8',
    });
  const { status, stderr } = install('gate');

  assert.doesNotMatch(stderr, /haproxy|traefik/);
  assert.match(install('nightly-files').stderr, / haproxy .* traefik /);
  assert.equal(status, 1);
  assert.match(stderr, /no network\nThe tests need these programs.*: chromium .* minio .* zsh\n/);
});

test('the description of the package is the first sentence of the README', () => {
  const [, paragraph = ''] = read('README.md').split('\n\n');
  const [sentence] = paragraph.replaceAll('\n', ' ').split(/(?<=\.) /);
  const { description } = JSON.parse(read('package.json')) as { description: string };
  assert.equal(description, sentence);
});
