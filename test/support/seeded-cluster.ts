// `testCluster` with the seed of the run, also for a file that is run by itself with `node --test`.
// Under `npm test`, `cluster-seed.ts` gives that seed to all other clusters too.

import { testCluster as unseeded } from '../../src/testing/cluster/test-cluster.ts';
import { testSeed } from './test-size.ts';

export const testCluster: typeof unseeded = (options) => unseeded({ seed: testSeed, ...options });
