// `npm run test:keyv`: runs Keyv's own test suite against a real server through
// examples/keyv-store.ts. The suite is downloaded once, and stays in `.kommander/`.

import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { serveProcess } from '../test/support/node-process.ts';
import { root } from '../test/support/pages.ts';
import { freePorts } from '../test/support/ports.ts';
import { allReady } from '../test/support/ready.ts';
import { quiet } from './installed-command.ts';

const packages = ['@keyv/test-suite@2.1.2', 'keyv@6.3.0', 'vite@8.4.6', 'vitest@5.1.2'];

/** The suite is for Keyv 5, and these call what only that has. Two tests below replace them. */
const outdated = 'deleteMany.* with nonexistent keys|BigInt using other serializer';

/** Keyv hides an expired value by itself, so the last test asks the server. */
const testText = (url: string): string => `
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite';
import Keyv from 'keyv';
import * as test from 'vitest';
import { createClient } from ${JSON.stringify(path.join(root, 'src/client/with-recipes.ts'))};
import { KommanderStore } from ${JSON.stringify(path.join(root, 'examples/keyv-store.ts'))};

const client = createClient({ urls: ['${url}'] });
const store = () => new KommanderStore(client);

keyvTestSuite(test, Keyv, store);
keyvIteratorTests(test, Keyv, store);

test.it('deleteMany answers false for each missing key', async ({ expect }) => {
  expect(await new Keyv({ store: store() }).deleteMany(['no', 'none'])).toEqual([false, false]);
});

test.it('a value can be a BigInt', async ({ expect }) => {
  const keyv = new Keyv({ store: store() });
  await keyv.set('large', 2n ** 63n);
  expect(await keyv.get('large')).toBe(2n ** 63n);
});

test.it('an expired value leaves the server', async ({ expect }) => {
  await new Keyv({ store: store() }).set('brief', 'value', 1000);
  expect((await client.get('keyv:brief'))?.expiresAt).toBeDefined();
  await expect.poll(() => client.get('keyv:brief'), { timeout: 10_000 }).toBeUndefined();
});
`;

const project = path.join(root, '.kommander', 'keyv', packages.join(' ').replace(/[^\w.]+/g, '-'));
const vitest = path.join(project, 'node_modules/vitest/vitest.mjs');
if (!existsSync(vitest)) install();

const data = mkdtempSync(path.join(tmpdir(), 'kommander-keyv-'));
const [port, httpPort] = await freePorts(2);
const flags = ['--members', `a=127.0.0.1:${port}`, '--data', data, '--stop-with-parent'];
const server = serveProcess('a', `127.0.0.1:${httpPort}`, flags);
try {
  await allReady([server]);
  writeFileSync(path.join(project, 'keyv.test.js'), testText(server.url));
  const words = [vitest, 'run', '--root', project, '--testTimeout', '20000'];
  words.push('--testNamePattern', `^(?!.*(?:${outdated}))`);
  const suite = spawn(process.execPath, words, { stdio: 'inherit' });
  await once(suite, 'exit');
  process.exitCode = suite.exitCode ?? 1;
} finally {
  await server[Symbol.asyncDispose]();
  rmSync(data, { recursive: true, force: true });
}

/** The suite depends on `sqlite3`, but does not load it, so nothing has to be built. */
function install(): void {
  mkdirSync(project, { recursive: true });
  writeFileSync(path.join(project, 'package.json'), '{ "private": true, "type": "module" }');
  const flags = ['--ignore-scripts', '--legacy-peer-deps', ...quiet];
  const options = { cwd: project, stdio: 'inherit' } as const;
  if (spawnSync('npm', ['install', ...flags, ...packages], options).status !== 0)
    throw new Error(`npm could not install ${packages.join(', ')}`);
}
