// From which revisions the history of the maps serves a watcher.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { emptyState, limits, type State } from '../state.ts';
import { changesAfter, droppedMapsMax, recordChange, skipRevisions } from './history.ts';

const half = 'x'.repeat(limits.historySizeMax / 2);

function change(state: State, name: string, json = ''): number {
  recordChange(state, { name, key: 'key', json, revision: state.revision + 1 });
  return state.revision;
}

function revisionsAfter(state: State, name: string, after: number): number[] | undefined {
  return changesAfter(state, { name, prefix: '', after })?.changes.map(({ revision }) => revision);
}

test('the watcher of an empty map is refused only if a change of that map was dropped', () => {
  const state = emptyState();
  const dropped = change(state, 'emptied');
  for (let n = 0; n < 3; n++) change(state, 'other', half);
  const revision = change(state, 'empty');
  assert.deepEqual(revisionsAfter(state, 'empty', 0), [revision]);
  assert.deepEqual(revisionsAfter(state, 'emptied', dropped), []);
  assert.equal(revisionsAfter(state, 'emptied', 0), undefined);
  // A replica that begins with a snapshot cannot tell.
  assert.equal(revisionsAfter({ ...state }, 'empty', 0), undefined);
});

test('a replica that forgets which maps have lost changes refuses their watchers', () => {
  const state = emptyState();
  for (let n = 0; n <= droppedMapsMax; n++) change(state, `map ${n}`);
  for (let n = 0; n < 2; n++) change(state, 'other', half);
  assert.equal(revisionsAfter(state, 'map 0', 0), undefined);
  assert.deepEqual(revisionsAfter(state, 'empty', droppedMapsMax), []);
});

test('the history drops changes from before skipped revisions in their order', () => {
  const state = emptyState();
  change(state, 'map', half);
  change(state, 'map');
  skipRevisions(state, 100);
  change(state, 'map', half);
  for (const replica of [state, { ...state }]) {
    assert.deepEqual(revisionsAfter(replica, 'map', 1), [2, 101]);
    assert.equal(revisionsAfter(replica, 'map', 0), undefined);
    assert.equal(revisionsAfter(replica, 'map', 3), undefined);
  }
});
