// A `testCluster` without a seed draws one, and with a few seeds an election takes longer than a
// test allows. In the project's own tests, every such cluster has the seed of the run instead, also
// one that `checkDeployment` opens or that comes from `dist`. Loaded by `scripts/test-runner.mjs`
// with --import.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { testSeed } from './test-size.ts';

const clusterModule = /\/test-cluster\.[jt]s$/;
assert.ok(
  existsSync(new URL('../../src/testing/cluster/test-cluster.ts', import.meta.url)),
  'the module of testCluster still has the name that this hook looks for',
);

registerHooks({
  resolve(specifier, context, nextResolve) {
    const resolved = nextResolve(specifier, context);
    if (!clusterModule.test(specifier) || context.parentURL?.startsWith('data:')) return resolved;
    const wrapper = `
      import * as original from ${JSON.stringify(resolved.url)};
      export * from ${JSON.stringify(resolved.url)};
      export const testCluster = (options) => original.testCluster({ seed: ${testSeed}, ...options });`;
    return { url: `data:text/javascript,${encodeURIComponent(wrapper)}`, format: 'module' };
  },
});
