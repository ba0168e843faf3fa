// A feature with a gate, so that the tests of gates do not depend on what this release brings.

import type { TestContext } from 'node:test';
import { ownGeneration } from '../../src/base/release.ts';
import { featureNames, features } from '../../src/node/peers/index.ts';

/** Adds the row `testFeature` to the table for this test. Its first use is known to all nodes. */
export function testFeature(t: TestContext): { use(): void } {
  let isUsed = false;
  const names = featureNames as unknown as string[];
  const row = { generation: ownGeneration, title: 'the feature of a test', isUsed: () => isUsed };
  Object.assign(features, { testFeature: row });
  names.push('testFeature');
  t.after(() => {
    names.splice(names.indexOf('testFeature'), 1);
    Reflect.deleteProperty(features, 'testFeature');
  });
  return {
    use() {
      isUsed = true;
    },
  };
}
