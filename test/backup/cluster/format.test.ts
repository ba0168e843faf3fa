// The bytes and names of a continuous backup's objects, which later releases must go on reading,
// and the rules of its spans.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { inflateRawSync } from 'node:zlib';
import {
  layoutCodec,
  recordCodec,
  recordName,
  type Span,
  sequenceIn,
  stateName,
} from '../../../src/backup/format.ts';
import { getObject, type Objects, putObject } from '../../../src/backup/objects.ts';
import { nextCutTimeMs, spanAt, spansWithCut } from '../../../src/backup/spans.ts';
import { encode } from '../../../src/base/codec.ts';
import { changedMeta, decodeRemembered } from '../../../src/node-backup/memory-format.ts';
import { noSummary } from '../../../src/node-backup/state.ts';
import { virtualClock } from '../../../src/testing/virtual-clock.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { sampleLayout, sampleMemory, sampleRecord } from '../../support/sample-backup.ts';

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

test('the objects of a backup keep their names and bytes, and are bound to their names', async () => {
  const name = recordName(5);
  assert.deepEqual([name, stateName(5, 'x')], ['records/999999999/994', 'states/000000000005-x']);
  assert.deepEqual([name, `${stateName(5, 'x')}/0`, 'states/x'].map(sequenceIn), [5, 5, undefined]);
  assert.equal(
    hex(encode(layoutCodec, sampleLayout)),
    '010000030201010080808080080000000002018080808008808080801000000000000000000009024d01030502010409024d010305000701076d616368696e65080601730108020409024d01030501030106016c0108',
  );
  const store = memoryStore();
  const objects: Objects = {
    store,
    title: 'the test',
    clock: virtualClock(),
    timeoutMs: 1,
    signal: new AbortController().signal,
    mayRetry: () => false,
  };
  for (const [record, isOwn] of [
    [sampleRecord, true],
    [sampleRecord, true],
    [{ ...sampleRecord, runMs: 0 }, false],
  ] as const)
    assert.equal(await putObject(objects, name, recordCodec, record), isOwn);
  const bytes = store.objects.get(name) ?? new Uint8Array();
  const packed = bytes.subarray(36);
  const checksum = createHash('sha256').update(`${name}\n`).update(packed).digest('hex');
  assert.equal(hex(bytes.subarray(0, 36)), `4b424b01${checksum}`);
  assert.equal(
    hex(inflateRawSync(packed)),
    '0163053d14016c02043c013e010128053c3f0101020a030c63013c58010b010103010203',
  );
  store.objects.set(recordName(6), bytes);
  await assert.rejects(getObject(objects, recordName(6), recordCodec), { code: 'BACKUP_CORRUPT' });
});

test('a span ends where a write has waited for a cut or the clock was set back, but not by idleness', () => {
  let spans: readonly Span[] = [];
  let sequence = 0;
  const add = (wallMs: number, changedMs?: number): void => {
    const timeMs = nextCutTimeMs(spans.at(-1)?.throughMs ?? 0, wallMs);
    spans = spansWithCut(
      spans,
      { sequence: ++sequence, timeMs },
      { changedMs, isJoined: true, intervalMs: 1_000 },
    );
  };
  add(100_000);
  add(200_000, 195_000);
  add(199_000);
  add(300_000, 250_000);
  add(150_000);
  assert.deepEqual(
    spans.map(({ fromMs, throughMs, untilMs }) => [fromMs, throughMs, untilMs]),
    [
      [100_000, 200_001, 250_000],
      [300_000, 300_000, 300_000],
      [150_000, 150_000, 150_000],
    ],
  );
  const found = [99_999, 255_000, 255_001].map((ms) => spanAt(spans.slice(0, 2), ms));
  assert.deepEqual(found, [undefined, spans[0], undefined]);
  assert.equal(spanAt(spans, 150_000), spans[2]);
});

test('what a node remembers keeps its bytes, and a new cut rewrites only one page of it', () => {
  const meta = changedMeta({ summary: noSummary, cuts: [], maps: [] }, sampleMemory);
  assert.deepEqual(decodeRemembered(meta), sampleMemory);
  const hexOf = (key: string): string => Buffer.from(meta.get(key) ?? []).toString('hex');
  assert.equal(hexOf('backup'), '01030701042f6d6e74053c02090800030601010473686f700201');
  assert.equal(hexOf('backup-cuts-0'), '010203086200020b0c03096300020b0c');
  const [cut = assert.fail()] = sampleMemory.cuts;
  const long = { ...sampleMemory, cuts: Array.from({ length: 100 }, () => cut) };
  const longer = { ...long, cuts: [...long.cuts, cut] };
  assert.deepEqual([...changedMeta(long, longer).keys()], ['backup-cuts-3']);
  assert.throws(
    () => decodeRemembered(new Map([...meta].filter(([key]) => key !== 'backup-maps'))),
    {
      code: 'WAL_CORRUPT',
    },
  );
});
