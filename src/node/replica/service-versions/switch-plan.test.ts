// What holds a switch back when members have different code under one number.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CodeFacts, planSwitch } from './switch-plan.ts';

/** @param histories the builds of each member's versions, beginning with the newest */
function planOf(...histories: string[][]): [number, string[]] {
  const members = histories.map((codeIds, at) => {
    const facts = {
      oldestVersion: 1,
      newestVersion: codeIds.length,
      codeIds,
      offer: { id: codeIds[0], build: codeIds[0] },
      replica: { version: 1, confIndex: 1, replicaIds: [1, 2, 3] },
    } as unknown as CodeFacts;
    return {
      nodeId: 'abc'.charAt(at),
      replicaId: at + 1,
      contact: 'heard' as const,
      facts: new Map([[1, facts]]),
    };
  });
  const { nextVersion, obstacles } = planSwitch({ members }, 1);
  return [nextVersion, obstacles.map(({ nodeId, reason }) => `${nodeId} ${reason}`)];
}

const current = ['new', 'old'];

test('a member that has yet to learn the numbers, as after the loss of its disk, is only waited for', () => {
  assert.deepEqual(planOf(['new'], current, current), [1, ['a unanswered']]);
  assert.deepEqual(planOf(current, current, ['new']), [1, ['c unanswered']]);
  assert.deepEqual(planOf(current, current, current), [2, []]);
});

test('a member that knows the numbers, and has other code under one, prevents the switch', () => {
  assert.deepEqual(planOf(current, current, ['new', 'other']), [1, ['c otherCode']]);
});
