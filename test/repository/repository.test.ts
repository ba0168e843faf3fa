// The files around the code agree with it: those of CI, and the description of the package.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parse } from 'yaml';
import { lacks } from '../support/needs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = join(import.meta.dirname, '../..');
const read = (file: string): string => readFileSync(join(root, file), 'utf8');

test('the workflow of GitHub has a job for every part of CI', () => {
  const { stderr } = spawnSync(process.execPath, ['scripts/test-all.ts', 'unknown'], {
    cwd: root,
    encoding: 'utf8',
  });
  const slowParts = /choose (.+)/.exec(stderr)?.[1]?.split(', ') ?? [];
  const { jobs } = parse(read('.github/workflows/ci.yml')) as {
    jobs: { part: { strategy: { matrix: { part: string[] } } } };
  };
  assert.deepEqual(
    jobs.part.strategy.matrix.part.toSorted(),
    ['verify', 'test', ...slowParts].toSorted(),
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

  const { status, stderr } = spawnSync(join(root, '.ci/install-programs'), [join(bin, 'minio')], {
    env: { PATH: bin },
    encoding: 'utf8',
  });

  assert.equal(status, 1);
  assert.match(stderr, /no network\nThe tests need these programs.*: chromium .* minio .* zsh\n/);
});

test('the description of the package is the first sentence of the README', () => {
  const [, paragraph = ''] = read('README.md').split('\n\n');
  const [sentence] = paragraph.replaceAll('\n', ' ').split(/(?<=\.) /);
  const { description } = JSON.parse(read('package.json')) as { description: string };
  assert.equal(description, sentence);
});
