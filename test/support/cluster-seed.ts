// A `testCluster` without a seed draws one, and with a few seeds an election takes longer than a
// test allows. In the project's own tests, every such cluster has the seed of the run instead, also
// one that `checkDeployment` opens or that comes from `dist`. Loaded by `scripts/test-runner.mjs`
// with --import.

import { testSeed } from './test-size.ts';

Reflect.set(globalThis, Symbol.for('kommander.testClusterSeed'), testSeed);
