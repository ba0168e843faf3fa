// On which machines RocksDB is used, and the error on the others.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { checkRocksDb, type Machine, rocksDbObstacle, thisMachine } from './machine.ts';

const good: Machine = {
  platform: 'linux',
  architecture: 'x64',
  glibcVersion: '2.34',
  cpuFeatures: new Set(['sse2', 'avx2']),
  packageBuild: 'brought',
};
const mac: Machine = {
  platform: 'darwin',
  architecture: 'arm64',
  glibcVersion: undefined,
  cpuFeatures: undefined,
  packageBuild: 'brought',
};

test('RocksDB is used on Linux x64 with glibc from 2.34 on and a processor that its binary was made for', () => {
  for (const glibcVersion of ['2.34', '2.41', '3.0'])
    assert.equal(rocksDbObstacle({ ...good, glibcVersion }), undefined);
});

test('if RocksDB does not run on a machine, the error says what is missing', () => {
  const cases: readonly (readonly [Partial<Machine>, RegExp])[] = [
    [{ architecture: 'arm64' }, /no build for linux arm64/],
    [{ platform: 'win32' }, /no build for win32 x64/],
    [{ platform: 'darwin' }, /no build for darwin x64/],
    [{ glibcVersion: undefined }, /another C library \(musl\?\)/],
    [{ glibcVersion: '2.31' }, /glibc 2\.34 or newer, and this Linux has 2\.31/],
    [{ glibcVersion: '2.4' }, /this Linux has 2\.4/],
    [{ cpuFeatures: new Set(['sse2', 'avx']) }, /processor with AVX2, which/],
  ];
  for (const [facts, reason] of cases) {
    for (const packageBuild of ['brought', 'missing'] as const) {
      const obstacle = rocksDbObstacle({ ...good, ...facts, packageBuild });
      assert.equal(obstacle?.rulesOut, 'never', 'installing the package does not help');
      assert.match(obstacle.reason, reason);
    }
  }
});

test('a build of the package that was made on the machine is used wherever it is', () => {
  const own = { packageBuild: 'own' } as const;
  assert.equal(rocksDbObstacle({ ...good, architecture: 'arm64', ...own }), undefined);
  assert.equal(rocksDbObstacle({ ...good, glibcVersion: undefined, ...own }), undefined);
  const cpuFeatures = new Set(['sse2']);
  assert.equal(rocksDbObstacle({ ...good, cpuFeatures, ...own })?.rulesOut, 'never');
});

test('where RocksDB could run, a missing package is to be installed', () => {
  const obstacle = rocksDbObstacle({ ...good, packageBuild: 'missing' });
  assert.equal(obstacle?.rulesOut, 'install');
  assert.throws(() => checkRocksDb('open', { ...good, packageBuild: 'missing' }), {
    code: 'MISSING_DEPENDENCY',
    message: /npm install @nxtedition\/rocksdb.*--wal segment/,
  });
});

test('if RocksDB does not run, the error names engines that do', () => {
  assert.throws(() => checkRocksDb('open', { ...good, architecture: 'arm64' }), {
    code: 'MISSING_DEPENDENCY',
    message: /no build for linux arm64.*; use another engine: --wal segment/,
  });
});

test('where RocksDB is not safe, it opens existing stores but creates no new ones', () => {
  assert.deepEqual(rocksDbObstacle(mac)?.rulesOut, 'newStores');
  assert.match(rocksDbObstacle(mac)?.reason ?? '', /macOS .* power loss/);
  assert.equal(rocksDbObstacle({ ...mac, packageBuild: 'own' })?.rulesOut, 'newStores');
  checkRocksDb('open', mac);
  assert.throws(() => checkRocksDb('beginStore', mac), { code: 'MISSING_DEPENDENCY' });
  const hidden = rocksDbObstacle({ ...good, cpuFeatures: undefined });
  assert.equal(hidden?.rulesOut, 'newStores');
});

test('what is known of this machine is what its system says', () => {
  const { platform, architecture, packageBuild } = thisMachine();
  assert.deepEqual([platform, architecture], [process.platform, process.arch]);
  const installed = new URL('../../../node_modules/@nxtedition/rocksdb', import.meta.url);
  assert.equal(packageBuild !== 'missing', existsSync(installed));
});
