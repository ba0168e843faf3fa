// A node's copy of what the cluster remembers of its backup: how it grows, merges with that of a
// peer, is thinned, and reaches the disk.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../test/support/lower-limits.ts';
import { sampleLayout } from '../../test/support/sample-backup.ts';
import type { KeptCut } from '../backup/memory.ts';
import type { Api } from '../node/api/state/context.ts';
import { timestampAt, timestampWallMs } from '../time/timestamp.ts';
import { memoryLimits, mergeMemory, noteSummary, rememberCut } from './memory.ts';
import { cutsPerPage, decodeRemembered } from './memory-format.ts';
import { type Continuous, noSummary } from './state.ts';

const startMs = Date.UTC(2026, 0, 1);

function newNode() {
  const empty = { summary: noSummary, cuts: [], maps: [] };
  const continuous = { localState: empty, persistedState: empty } as unknown as Continuous;
  const writer = { meta: new Map(), lazyMeta: new Map(), fullSinceMs: undefined };
  const api = { replicas: { writer } } as unknown as Api;
  let second = 0;
  return {
    ...{ api, continuous, writer },
    /** Takes a cut in each of the next seconds. @returns the last */
    take(count: number, { term = 1, version = 0 } = {}): KeptCut {
      const map = { ...sampleLayout.map, version };
      const indexes = new Map([...map.entries.keys()].map((id) => [id, second]));
      const timestamp = timestampAt(startMs + 1_000 * ++second);
      const cut = rememberCut(api, continuous, { map, indexes, timestamp }, term);
      return count === 1 ? cut : this.take(count - 1, { term, version });
    },
    store: ({ stamp }: KeptCut, term = 1) =>
      noteSummary(api, continuous, { storedStamp: stamp }, term),
    stamps: () => continuous.localState.cuts.map(({ stamp }) => `${stamp.term}.${stamp.count}`),
    seconds: () => continuous.localState.cuts.map(secondOf),
    onDisk: () => decodeRemembered(writer.lazyMeta),
  };
}

function secondOf({ timestamp }: KeptCut): number {
  return (timestampWallMs(timestamp) - startMs) / 1_000;
}

test('stamps rise across cuts, summaries and terms, and stored cuts are forgotten', () => {
  const node = newNode();
  const first = node.take(1);
  node.take(1, { term: 3 });
  node.store(first, 2);
  node.take(2, { term: 2 });
  assert.deepEqual(node.stamps(), ['3.2', '3.4', '3.5']);
  assert.deepEqual(node.onDisk(), node.continuous.localState);
});

test('two copies merge to the later summary, and the unstored cuts of both, each once', () => {
  const [one, other] = [newNode(), newNode()];
  const first = one.take(1);
  one.take(1);
  const hear = (to: typeof one, from: typeof one): void =>
    mergeMemory(to.api, to.continuous, from.continuous.localState);
  hear(other, one);
  other.store(first, 2);
  other.take(1, { term: 2 });
  one.take(2);
  const { summary } = other.continuous.localState;
  hear(other, one);
  hear(one, other);
  for (const { stamps, continuous } of [one, other])
    assert.deepEqual(
      [stamps(), continuous.localState.summary],
      [['1.2', '1.3', '1.4', '2.4'], summary],
    );
  other.store(other.take(1, { term: 2 }), 2);
  hear(one, other);
  assert.deepEqual(one.stamps(), [], 'a summary without cuts is news too');
});

test('each map is kept once while a cut has it, and the last one for the next cut', () => {
  const node = newNode();
  const versions = (): number[] => node.continuous.localState.maps.map(({ version }) => version);
  const [first, second] = [node.take(1, { version: 1 }), node.take(1, { version: 1 })];
  node.take(1, { version: 2 });
  const last = node.take(1, { version: 3 });
  assert.equal(first.map, second.map);
  assert.deepEqual(versions(), [1, 2, 3]);
  node.store(last);
  assert.deepEqual(versions(), [3]);
});

test('too many cuts are thinned evenly, and the first and the last stay', (t) => {
  lowerLimits(t, memoryLimits, { cutsMax: 8 });
  const node = newNode();
  node.take(8);
  assert.equal(node.seconds().length, 8);
  node.take(1);
  assert.deepEqual(node.seconds(), [1, 3, 5, 7, 9]);
  node.take(4);
  assert.deepEqual(node.seconds(), [1, 5, 9, 13]);
});

test('indexes and maps count towards the limit too, which two cuts may exceed', (t) => {
  lowerLimits(t, memoryLimits, { weightMax: 2 * 8 + 4 * 2 });
  const node = newNode();
  node.take(4);
  assert.deepEqual(node.seconds(), [1, 2, 3, 4]);
  node.take(1);
  assert.deepEqual(node.seconds(), [1, 5]);
});

test('a full disk gets the summary but no cuts, until it has room again', () => {
  const node = newNode();
  const first = node.take(1);
  Object.assign(node.writer, { fullSinceMs: 0 });
  node.take(1);
  node.store(first);
  const { summary, cuts } = node.onDisk();
  assert.deepEqual([summary.storedStamp, cuts.map(secondOf)], [first.stamp, [1]]);
  node.writer.fullSinceMs = undefined;
  node.take(1);
  assert.deepEqual(node.onDisk().cuts.map(secondOf), [2, 3]);
});

test('while many cuts wait, storing one rewrites no page of them', () => {
  const node = newNode();
  const [first, second] = [node.take(1), node.take(1)];
  node.take(cutsPerPage);
  const keysAfter = (stored: KeptCut): string[] => {
    node.writer.lazyMeta.clear();
    node.store(stored);
    return [...node.writer.lazyMeta.keys()] as string[];
  };
  const { cuts } = node.continuous.persistedState;
  assert.deepEqual([keysAfter(first), node.continuous.persistedState.cuts], [['backup'], cuts]);
  assert.ok(keysAfter(second).includes('backup-cuts-0'), 'the rest fits into one page');
});
