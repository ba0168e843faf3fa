// What `doctor` says of the releases of the peers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { oldestGeneration } from '../../base/release.ts';
import { judgeReplies } from './peers.ts';

function versionsBeside(generation: number): string {
  const answer = { nodeId: 'b', about: { release: 'some', generation, wallMs: 0 } };
  const reply = { nodeId: 'b', endpoint: 'b:1', answer, askedAtMs: 0, tookMs: 2 };
  return JSON.stringify(judgeReplies({ nodeId: 'a' } as never, [reply as never]).at(-1));
}

test('a peer of the last release is a warning, and an older one fails with what to do', () => {
  assert.match(versionsBeside(oldestGeneration), /"warning".*Finish the upgrade/);
  assert.match(versionsBeside(oldestGeneration - 1), /"failed".*of b is too old.*stop all nodes/);
});
