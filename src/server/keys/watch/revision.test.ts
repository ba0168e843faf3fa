// Revisions: their text, which clients store, and their size.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { advance } from '../../../base/hash-spans.ts';
import { evenRanges, hashEnd } from '../../../cluster/hash-ranges.ts';
import { firstRevision, formatRevision, parseRevision } from './revision.ts';

const golden = 'AWBSv34BBwAAABQAD6wC5P___x8A';

const one = { clusterId: 'one', roster: [{ replicaId: 1, directoryId: 7 }] };

test('the text of a revision stays as it is, and is valid only whole and in its cluster', () => {
  const revision = firstRevision();
  advance(revision, { fromHash: 10, endHash: 12 }, 300);
  assert.equal(formatRevision(revision, one), golden);
  assert.deepEqual(parseRevision(golden, one), revision);
  assert.throws(() => parseRevision(golden, { ...one, clusterId: 'other' }), {
    code: 'REVISION_GONE',
  });
  const beginnings = Array.from(golden, (_, length) => golden.slice(0, length));
  for (const text of [...beginnings, '17', `${golden}!`, `${golden}AAAA`])
    assert.throws(() => parseRevision(text, one), { code: 'INVALID_ARGUMENT' }, text);
});

test('a revision takes less than six characters per partition, and joins equal neighbours', () => {
  const revision = firstRevision();
  const ranges = evenRanges(1_000);
  for (const range of ranges) advance(revision, range, 1_000_000 + range.partitionId);
  assert.ok(formatRevision(revision, one).length < 6_000);
  for (const range of ranges) advance(revision, range, 2_000_000);
  assert.deepEqual(revision, [{ endHash: hashEnd, value: 2_000_000 }]);
});
