// How long the results of a machine are kept.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { resultsOf, sentCommit } from '../thread/results.ts';
import { keptResultsMax, Results } from './results.ts';

const machine = { apply() {} };
const result = { total: 1 };

function applied(results: Results): () => unknown {
  const [standIn] = resultsOf(1, results.keep(machine, [result])) ?? [];
  const sent = sentCommit({ index: 1, term: 1, timestamp: 1, result: standIn });
  return () => results.commitOf(sent).result;
}

test('a result is kept only for the writes that began before it', () => {
  const results = new Results(() => machine);
  const earlier = results.beginWrite();
  applied(results);
  const answer = applied(results);
  results.beginWrite();
  assert.equal(answer(), result);
  results.endWrite(earlier);
  assert.notEqual(answer(), result);
});

test('a write that hangs keeps a bounded number of results, and then gets a copy', () => {
  const results = new Results(() => machine);
  results.beginWrite();
  const answer = applied(results);
  results.keep(machine, new Array(keptResultsMax - 1).fill({}, 0, 1));
  assert.equal(answer(), result);
  applied(results);
  assert.notEqual(answer(), result);
  assert.deepEqual(answer(), result);
});

test('bytes from a peer stay bytes on a node without machines', () => {
  const results = new Results(() => undefined);
  const bytes = Uint8Array.of(7, 8);
  for (const given of [bytes, [bytes, result]]) {
    const sent = sentCommit({ index: 1, term: 1, timestamp: 1, result: given });
    assert.deepEqual(results.commitOf(sent).result, given);
  }
});
