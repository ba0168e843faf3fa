// The search for the next readable row of a damaged table.

import assert from 'node:assert/strict';
import type { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { runSteps } from './steps.ts';

test('every row behind a damaged region is found, however long the region is', () => {
  const ids = Array.from({ length: 20 }, (_, id) => id);
  for (const damageEnd of [...ids.slice(3), Number.POSITIVE_INFINITY]) {
    const statement = {
      setReadBigInts() {},
      *iterate(from: number) {
        for (let id = from; id < Math.max(ids.length, damageEnd); id++) {
          if (id >= 2 && id < damageEnd)
            throw Object.assign(new Error('malformed'), { errcode: 11 });
          yield { id: BigInt(id) };
        }
      },
    };
    const database = { prepare: () => statement } as unknown as DatabaseSync;
    const found = Array.from(runSteps({ path: 'nowhere', database }), (step) =>
      step.kind === 'row' ? Number(step.row.id) : step.kind,
    );
    assert.deepEqual(found, [0, 1, 'gap', ...ids.slice(damageEnd)]);
  }
});
