// `npm start` and `npm test` in a fresh clone, in both orders, with a Node.js that is too old for
// the library, with a packaged one that cannot run, and without RocksDB. It needs the registry.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { messageOf } from '../../src/base/thrown.ts';

/**
 * Each step goes on from the one before.
 *
 * @param nodes the programs of the oldest Node.js that the library supports, and of an older one
 * @returns what each step checks, and what went wrong
 */
export function* freshCloneProblems(
  clone: string,
  nodes: { readonly supported: string; readonly old: string },
): Generator<[string, string | undefined]> {
  const has = (folder: string): boolean => existsSync(path.join(clone, 'node_modules', folder));
  const start = (node: string): string => npm(clone, node, 'start -- --seconds 1 --clients 1');
  const test = (node: string, words: string): string => npm(clone, node, `test -- ${words}`);
  const steps = {
    'Git has changed the line ends of no file'() {
      const files = execFileSync('git', ['ls-files', '--eol'], { cwd: clone, encoding: 'utf8' });
      assert.equal(/^i\/(\S+) +w\/(?!\1 ).*/m.exec(files)?.[0], undefined);
    },
    'npm start installs neither tools nor a Node.js, and says what it does'() {
      assert.match(start(nodes.supported), /installing .* compiling /s);
      assert.deepEqual(['node', 'node-oldest', '@biomejs'].filter(has), []);
    },
    'npm start says what to do if the Node.js of the system is too old'() {
      assert.throws(() => start(nodes.old), /this is Node\.js 24.*: install Node\.js 26 or newer/);
    },
    'npm test works after npm start, and the reverse'() {
      test(nodes.supported, 'time');
      assert.deepEqual(['node/bin/node', 'node-oldest/bin/node'].map(has), [true, true]);
      assert.doesNotMatch(start(nodes.supported), /installing/);
    },
    "both use the system's Node.js if the packaged one cannot run, and need no RocksDB"() {
      // The next installation then leaves a program that fails, as on a system with an old glibc.
      const shell = path.join(clone, 'breaking-shell');
      const breaking = `[ "$npm_package_name" = node ] || exec sh "$@"
        mkdir -p bin && printf '#!/bin/sh\\nexit 1\\n' > bin/node && chmod +x bin/node`;
      writeFileSync(shell, `#!/bin/sh\n${breaking}\n`, { mode: 0o755 });
      rmSync(path.join(clone, 'node_modules'), { recursive: true });
      npm(clone, nodes.supported, 'run build', { npm_config_script_shell: shell });
      assert.equal(spawnSync(path.join(clone, 'node_modules/node/bin/node')).status, 1);
      rmSync(path.join(clone, 'node_modules/@nxtedition/rocksdb'), { recursive: true });
      const quickTests = 'wal/rocksdb wal/directory --test-skip-pattern=[(]slow[)]';
      const tested = test(nodes.supported, quickTests);
      assert.doesNotMatch(tested + start(nodes.supported), /installing/);
    },
  };
  for (const [what, check] of Object.entries(steps)) {
    try {
      check();
      yield [what, undefined];
    } catch (error) {
      yield [what, messageOf(error)];
    }
  }
}

/** Runs npm as if `node` were the system's. @returns its standard error */
function npm(clone: string, node: string, command: string, variables: object = {}): string {
  const PATH = `${path.dirname(node)}${path.delimiter}${process.env.PATH}`;
  const { status, stdout, stderr } = spawnSync('npm', command.split(' '), {
    cwd: clone,
    env: { ...process.env, ...variables, PATH },
    encoding: 'utf8',
    timeout: 600_000,
  });
  assert.equal(status, 0, `npm ${command}: ${stdout}${stderr}`);
  return stderr;
}
