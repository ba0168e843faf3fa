// Property tests draw from the seed of the run, so that a run of the tests is repeated by running
// them again. A failing property prints its seed and path. Loaded by `scripts/test-runner.mjs` with
// --import, and by each file of properties, so that `node --test FILE` has the same seed.

import * as fc from 'fast-check';
import { testSeed } from './test-size.ts';

fc.configureGlobal({ ...fc.readConfigureGlobal(), seed: testSeed });
