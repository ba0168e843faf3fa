// The idempotency keys of a run follow from its history, whatever ids the service draws meanwhile.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { child, failed, failure, WorkflowService } from '../../../test/support/workflow-service.ts';
import { keyBaseOf } from './key-base.ts';

/**
 * The bases of a run, of its next history, of its child, and of that child when it starts again.
 */
function basesAfter(otherCount: number, options = {}): string[] {
  const flows = new WorkflowService(options);
  const bases: string[] = [];
  const note = (workflow: string) => bases.push(keyBaseOf(flows.run(workflow)));
  flows.command('start', 'a');
  note('a');
  for (let at = 0; at < otherCount; at++) flows.command('start', `other${at}`);
  flows.save('a', 'ready', [], { next: {} });
  note('a');
  flows.save('a', 'waiting', [child('b')]);
  note('b');
  flows.save('b', 'failed', [failed('s'), failure('s', [])]);
  flows.save('a', 'failed', [failure('b', [])]);
  flows.command('remove', 'b');
  flows.command('retry', 'a');
  flows.save('a', 'waiting', [child('b')]);
  note('b');
  return bases;
}

test('a history that is repeated after a restore has the same keys, and no two share theirs', () => {
  assert.deepEqual(basesAfter(3), basesAfter(0));
  assert.equal(new Set(basesAfter(0)).size, 4);
});

test('version 2 still draws them, as release 0.5.0 does', () => {
  const bases = basesAfter(0, { version: 2 });
  assert.deepEqual(bases, ['id-0001', 'id-0002', 'id-0003', 'id-0005']);
});
