// A `testCluster` without a seed draws one, and with a few seeds an election takes longer than a
// test allows. In the project's own tests, every such cluster has the seed of the run instead, also
// one that `checkDeployment` opens or that comes from `dist`. Loaded by `scripts/test-runner.mjs`
// with --import.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { testSeed } from './test-size.ts';

const clusterModule = /\/testing\/(?:cluster\/test-cluster\.ts|(?:cluster\/)?joined[-\d]*\.js)$/;
assert.ok(
  existsSync(new URL('../../src/testing/cluster/test-cluster.ts', import.meta.url)),
  'the module of testCluster still has the name that this hook looks for',
);

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context);
    const text = clusterModule.test(url) ? Buffer.from(loaded.source as string).toString() : '';
    if (!text.includes('function testCluster(')) return loaded;
    const source = `${text}
      testCluster = ((open) => (options) => open({ seed: ${testSeed}, ...options }))(testCluster);`;
    return { ...loaded, source };
  },
});
