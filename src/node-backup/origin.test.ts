// How a cluster tells its own objects from those of another cluster with the same members.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { directoryTags, hasForeignTags } from './origin.ts';

function clusterOf(nonces: Record<string, string>): never {
  const admissions = new Map(Object.entries(nonces).map(([id, nonce]) => [id, { nonce }]));
  return { genesis: { admissions }, roster: { lineage: [] } } as never;
}

test("a name stays the cluster's own after the loss of any one disk, and is foreign to a twin", () => {
  const nonces = { a: '1', b: '2', c: '3' };
  for (const shipper of 'abc') {
    const name = `states/1-${directoryTags(clusterOf(nonces), shipper)}`;
    for (const lost of 'abc')
      assert.equal(hasForeignTags(clusterOf({ ...nonces, [lost]: '4' }), name), false);
    assert.equal(hasForeignTags(clusterOf({ a: '4', b: '5', c: '6' }), name), true);
  }
  assert.equal(hasForeignTags(clusterOf(nonces), 'states/1-without-a-tag'), false);
});
