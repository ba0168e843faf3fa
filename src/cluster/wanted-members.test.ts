// What a caller of `setMembers` may pass, and what it means for the members that there are.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkedWanted, rolesAmong } from './wanted-members.ts';

function rolesOf(wanted: unknown): Record<string, string> {
  return Object.fromEntries(rolesAmong(checkedWanted(wanted), ['a', 'b', 'c']));
}

test('a table leaves other nodes alone, and a list removes them', () => {
  assert.deepEqual(rolesOf({ a: 'none', gone: 'removed' }), { a: 'none' });
  assert.deepEqual(rolesOf(['a', { nodeId: 'c', role: 'learner' }]), {
    a: 'voter',
    b: 'removed',
    c: 'learner',
  });
});

test('roles and nodes that do not exist are refused', () => {
  const lists = [[], [null], [7], ['a', 'a'], [{ nodeId: 'a' }], new Array(2)];
  for (const wanted of [
    undefined,
    null,
    'a',
    { a: 'leader' },
    { a: undefined },
    new Set(['a']),
    ...lists,
  ])
    assert.throws(() => rolesOf(wanted), { code: 'INVALID_ARGUMENT' });
  assert.throws(() => rolesOf({ z: 'voter' }), { code: 'UNKNOWN_NODE' });
});
