// Versions of the roster: replica ids that are never used twice, late changes, and the stored
// format.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../base/assert.ts';
import { memberCountMax } from '../base/node-limits.ts';
import { seededRandom } from '../base/random.ts';
import {
  committedRoster,
  decodeRoster,
  encodeRoster,
  isRemoved,
  memberNamed,
  nextReplicaId,
  type Roster,
  withEndpoint,
  withMember,
  withoutMembers,
  withPhases,
} from './roster.ts';
import { decodeSystemState, encodeSystemState, genesisState, readmitted } from './system-state.ts';

const first = genesisState(new Map([['a', 'a:1']]), 1);

function joined(roster: Roster, nodeId: string): Roster {
  return withMember(roster, { nodeId, endpoint: 'b:1', nonce: 'f', phase: 'joiningAsVoter' });
}

function left(roster: Roster, nodeId: string): Roster {
  const marked = withPhases(roster, (each) => (each.nodeId === nodeId ? 'leaving' : each.phase));
  return must(marked && withoutMembers(marked, [nodeId]), 'it was a member');
}

test('through thousands of joins, readmissions and removals, no replica id is used twice or taken for removed too early', () => {
  const random = seededRandom(14);
  const used = new Set([1]);
  const removed: number[] = [];
  const versions: Roster[] = [];
  let roster: Roster = first;
  for (let step = 0; step < 3 * memberCountMax; step++) {
    if (step % 64 === 0) versions.push(roster);
    const nodeId = `n${random.below(6)}`;
    const former = memberNamed(roster, nodeId);
    if (former === undefined) roster = joined(roster, nodeId);
    else if (random.below(8) > 0) roster = left(roster, nodeId);
    else
      roster = readmitted(
        { ...first, ...roster },
        { nodeId, nonce: 'e', replicaId: nextReplicaId(former.replicaId) },
      );
    const replicaId = memberNamed(roster, nodeId)?.replicaId;
    if (replicaId === undefined) {
      removed.push(must(former, 'it was a member').replicaId);
      continue;
    }
    assert.ok(!used.has(replicaId));
    used.add(replicaId);
    assert.ok(![...versions, roster].some((each) => isRemoved(each, replicaId)));
  }
  assert.ok(removed.length > memberCountMax);
  assert.ok(removed.every((replicaId) => isRemoved(roster, replicaId)));
});

test('a roster is committed only on top of the version before it', () => {
  const present = committedRoster(first, joined(first, 'b'));
  assert.equal(present.version, 1);
  assert.equal(committedRoster(present, joined(first, 'c')), present);
  assert.equal(committedRoster(first, joined(present, 'c')), first);
});

test('the first change keeps a readmission that its proposer has missed', () => {
  const present = readmitted(first, { nodeId: 'a', replicaId: 1_025, nonce: 'e' });
  assert.equal(present.version, 0);
  assert.deepEqual(committedRoster(present, joined(first, 'b')).members[0], present.members[0]);
});

test('a later move has a later time, whatever the clock of its node says', () => {
  const moved = must(withEndpoint(first, { nodeId: 'a', endpoint: 'a:2', movedAt: 9 }), 'a moved');
  assert.equal(withEndpoint(moved, { nodeId: 'a', endpoint: 'a:2', movedAt: 20 }), undefined);
  assert.equal(
    withEndpoint(moved, { nodeId: 'a', endpoint: 'a:3', movedAt: 5 })?.members[0]?.movedAt,
    10,
  );
});

test('a roster has these bytes, and only a changed one gives the system state its second format', () => {
  const roster = { ...joined(first, 'b'), lineage: ['e'] };
  const golden = ['01010001016502', '0161010103613a3100000000', '0162020203623a310001660101'].join(
    '',
  );
  assert.equal(Buffer.from(encodeRoster(roster)).toString('hex'), golden);
  assert.deepEqual(decodeRoster(Buffer.from(golden, 'hex')), roster);
  assert.equal(encodeSystemState(first)[0], 1);
  const state = `0220${golden}01018080808010`;
  assert.equal(Buffer.from(encodeSystemState({ ...first, ...roster })).toString('hex'), state);
  assert.deepEqual(decodeSystemState(Buffer.from(state, 'hex')), { ...first, ...roster });
});
