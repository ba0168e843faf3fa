// The trail has the latest outcomes by their indexes, knows which of them a caller got from this
// node, and stays within its bound.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  bug,
  type ComparedReplica,
  comparedReplica,
  type Hashed,
  misfit,
  refusal,
  success,
  told,
} from '../../../../test/support/compared-replica.ts';
import { lowerLimits } from '../../../../test/support/lower-limits.ts';
import {
  outcomeAt,
  outcomeBytes,
  outcomeIn,
  outcomeRangesOf,
  outcomesOf,
  trailLimits,
  viewOf,
} from './outcome-history.ts';

/** Successes whose results are their indexes. */
function successes(fromIndex: number, throughIndex: number): Hashed[] {
  const length = throughIndex + 1 - fromIndex;
  return Array.from({ length }, (_, at) => [fromIndex + at, success, fromIndex + at]);
}

function propose({ partition }: ComparedReplica, firstIndex: number, more: object = {}): void {
  const proposal = { firstIndex, entryCount: 1, term: 1, origin: { kind: 'local' }, ...more };
  (partition.proposals.pending as object[]).push(proposal);
}

function toldIndexes({ partition }: ComparedReplica): number[] {
  const all = { afterIndex: 0, throughIndex: Infinity };
  return outcomeRangesOf(outcomesOf(partition).history, all).flatMap((stretch) =>
    Array.from({ length: stretch.bytes.byteLength / outcomeBytes }, (_, at) =>
      viewOf(stretch).getInt32(at * outcomeBytes, true) & told ? stretch.fromIndex + at : [],
    ).flat(),
  );
}

test('an outcome is found by its index, and an entry that is no command has none', () => {
  const replica = comparedReplica();
  replica.apply([3, success, 7], [5, refusal | misfit | told, -8]);
  replica.apply([5, bug], [40, success, 9]);
  const { history, lastIndex } = outcomesOf(replica.partition);
  const expected = [undefined, '1 7', undefined, '2 -8', undefined, '1 9', undefined];
  const indexes = [2, 3, 4, 5, 6, 40, 41];
  assert.deepEqual(
    indexes.map((index) => outcomeAt(history, index)),
    expected,
  );
  const stretches = outcomeRangesOf(history, { afterIndex: 0, throughIndex: 50 });
  assert.deepEqual(
    indexes.map((index) => outcomeIn(stretches, index)),
    expected,
  );
  assert.equal(lastIndex, 40);
  assert.ok(replica.replicas.outcomes.changedPartitions.has(replica.partition));
});

test('stretches have exactly the indexes that are asked for, across chunks', () => {
  const replica = comparedReplica();
  replica.apply(...successes(1, 30));
  const shapeOf = (afterIndex: number, throughIndex: number): string[] =>
    outcomeRangesOf(outcomesOf(replica.partition).history, { afterIndex, throughIndex }).map(
      (stretch) =>
        `${stretch.bytes.byteLength / outcomeBytes} from ${viewOf(stretch).getInt32(4, true)}`,
    );
  assert.deepEqual(shapeOf(0, 99), ['8 from 1', '16 from 9', '6 from 25']);
  assert.deepEqual(shapeOf(6, 10), ['2 from 7', '2 from 9']);
  assert.deepEqual(shapeOf(8, 24), ['16 from 9']);
});

test('the oldest chunks give way when the trails have reached their bound', (t) => {
  const bytesMax = 2 * (256 + 8 * outcomeBytes);
  lowerLimits(t, trailLimits, { chunkCountMax: 8, bytesMax });
  const replica = comparedReplica();
  replica.apply(...successes(1, 32));
  const { history } = outcomesOf(replica.partition);
  assert.deepEqual([outcomeAt(history, 16), outcomeAt(history, 17)], [undefined, '1 17']);
  assert.equal(replica.replicas.outcomes.byteCount, bytesMax);
});

test('a replica without a peer or without a digest keeps no outcomes', () => {
  const [alone, undigested, paired] = ['a', 'ab', 'ab'].map(comparedReplica);
  Object.assign(undigested?.partition.machine ?? {}, { stateDigest: undefined });
  const lastIndexes = [alone, undigested, paired].map((replica) => {
    replica?.apply([1, success]);
    return replica?.partition.outcomes?.lastIndex;
  });
  assert.deepEqual(lastIndexes, [0, 0, 1]);
});

test('an outcome is told only if a caller on this node waits for that very entry', () => {
  const replica = comparedReplica();
  propose(replica, 2, { entryCount: 2 });
  propose(replica, 5, { origin: { kind: 'peer' } });
  propose(replica, 6, { term: 0 });
  propose(replica, 7, { systemType: '_service' });
  propose(replica, 9, { entryCount: 2, request: { kind: 'write', commands: [{}] } });
  propose(replica, 13, { request: { kind: 'write', commands: [{}, {}] } });
  propose(replica, 14, { request: { kind: 'decide' } });
  replica.apply(...successes(1, 15));
  assert.deepEqual(toldIndexes(replica), [2, 3, 10, 12, 13, 14]);
});

test('the term of each entry decides whether it is the one that its caller has proposed', () => {
  const replica = comparedReplica();
  propose(replica, 2, { term: 1 });
  propose(replica, 3, { term: 2 });
  replica.apply([1, success, 0, 1], [2, success, 0, 2], [3, success, 0, 2]);
  assert.deepEqual(toldIndexes(replica), [3]);
});

test('the last success for a caller, the last misfit and the last suspect are noted', () => {
  const replica = comparedReplica();
  const outcomes = outcomesOf(replica.partition);
  propose(replica, 1, { entryCount: 5 });
  assert.equal(replica.apply([1, success], [2, refusal]), undefined);
  assert.equal(replica.apply([3, refusal | misfit]), 3);
  assert.equal(replica.apply([4, bug], [5, refusal], [6, bug], [7, success]), 4);
  assert.deepEqual([outcomes.toldIndex, outcomes.unpreparedIndex], [1, 3]);
});
