// A replica reports a difference of states until the same replicas are found equal, or are gone.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ComparedReplica,
  comparedReplica,
} from '../../../../test/support/compared-replica.ts';
import { comparisonsOf } from '../state/divergence.ts';
import { troubledReplicas } from './verdicts.ts';

function knownOf({ replicas }: ComparedReplica): object {
  const { agreedIndex, comparedIndex } = comparisonsOf(replicas.comparisons, 1);
  const differentIndex = troubledReplicas(replicas)[0]?.[1].difference?.index;
  return { comparedIndex, agreedIndex, differentIndex };
}

test('a difference is logged once, and so is the agreement that ends it', () => {
  const replica = comparedReplica();
  replica.hear(1, 'abc');
  replica.hear(2, 'ab c');
  replica.hear(3, 'c ab');
  assert.deepEqual(knownOf(replica), { comparedIndex: 3, agreedIndex: 1, differentIndex: 3 });
  replica.hear(4, 'a b c');
  replica.hear(4, 'abc');
  assert.deepEqual(knownOf(replica), {
    comparedIndex: 4,
    agreedIndex: 4,
    differentIndex: undefined,
  });
  assert.deepEqual(
    replica.events.map(({ level, name, fields }) => `${level} ${name} ${String(fields?.index)}`),
    ['error replicas-differ 2', 'error replicas-differ 4', 'info replicas-agree 4'],
  );
  assert.deepEqual(replica.replicas.comparisons.counts, { equal: 2, different: 3 });
});

test('neither an older verdict nor one about a single replica ends a difference', () => {
  const replica = comparedReplica();
  replica.hear(5, 'a b');
  replica.hear(4, 'abc');
  replica.hear(6, 'a');
  const expected = { comparedIndex: 6, agreedIndex: undefined, differentIndex: 5 };
  assert.deepEqual(knownOf(replica), expected);
  assert.equal(comparisonsOf(replica.replicas.comparisons, 1).last?.index, 5);
});

test('a difference ends only when a replica of each of its groups has been compared again', () => {
  const replica = comparedReplica('abcd');
  replica.hear(1, 'ab c d');
  replica.hear(2, 'abc');
  assert.deepEqual(knownOf(replica), {
    comparedIndex: 2,
    agreedIndex: undefined,
    differentIndex: 1,
  });
  replica.remove('d');
  replica.hear(3, 'ac');
  assert.deepEqual(knownOf(replica), {
    comparedIndex: 3,
    agreedIndex: 3,
    differentIndex: undefined,
  });
});

test('a difference ends when all groups but one have been removed', () => {
  const replica = comparedReplica();
  replica.hear(1, 'a bc');
  replica.remove('b');
  assert.equal(troubledReplicas(replica.replicas).length, 1);
  replica.remove('c');
  assert.equal(troubledReplicas(replica.replicas).length, 0);
});

test('a digest that has failed is a trouble only while the node has the replica', () => {
  const replica = comparedReplica();
  const { replicas } = replica;
  comparisonsOf(replicas.comparisons, 1).failure = 'it threw';
  assert.equal(troubledReplicas(replicas).length, 1);
  replica.remove('a');
  assert.equal(troubledReplicas(replicas).length, 0);
  replicas.partitions.clear();
  replica.hear(1, 'b c');
  assert.deepEqual([troubledReplicas(replicas), replica.events], [[], []]);
});
