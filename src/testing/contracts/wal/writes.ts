// The part of the log store's contract (`contract.ts`) that concerns writes: what is stored, and
// what a conflicting entry, a new base (the snapshot position at which the log begins) or a
// compaction removes.
//
// `write` and `writeBoth` write both to the store and to a model of it, with which the checks
// compare the store. `writeThreeRuns` writes the entries 1 … 5, 6 … 10 and 11 … 15 in the terms 1,
// 2 and 3.

import assert from 'node:assert/strict';
import { partitionWrite } from '../../../ports/wal.ts';
import { EntryKind, type LogIndex, payloadOf, proposedEntry } from '../../../raft/types.ts';
import type { Rule } from '../runner.ts';
import {
  assertWriteRejected,
  baseAt,
  batchOf,
  bytesOf,
  checkAll,
  checkRestart,
  entriesFrom,
  entriesOfLog,
  factsOfLog,
  isInvalid,
  metaBatch,
  type Store,
  vote,
  write,
  writeBoth,
  writeThreeRuns,
} from './bench.ts';
import { entryText, numbered } from './model.ts';

export function defineRecords(define: Rule<Store>): void {
  define('a new store is empty', async ({ contents }) => {
    assert.deepEqual(contents, { partitions: [], meta: new Map() });
  });

  define('entries keep index, term, kind and payload', async (store) => {
    const written = [
      ...entriesFrom(1, 1, ['a', '', 'ccc']),
      ...numbered([proposedEntry(EntryKind.confChange, bytesOf('change'))], { index: 4, term: 2 }),
      ...entriesFrom(5, 2, ['e']),
    ];
    await write(store, { entries: written });
    assert.deepEqual(await factsOfLog(store.wal, 1, { from: 1, end: 6 }), written.map(entryText));
    await store.reopen();
    assert.deepEqual(await factsOfLog(store.wal, 1, { from: 1, end: 6 }), written.map(entryText));
    assert.deepEqual(store.contents.partitions[0]?.termRuns, [
      { firstIndex: 1, term: 1 },
      { firstIndex: 4, term: 2 },
    ]);
  });

  define(
    'hard state is stored with the entries of its batch, and the last one counts',
    async (store) => {
      const hardState = { term: 7, votedFor: 3, commitIndex: 1 };
      await write(store, { hardState: { term: 6, votedFor: undefined, commitIndex: 0 } });
      await write(store, { hardState, entries: entriesFrom(1, 7, ['a']) });
      const { partitions } = await store.reopen();
      assert.deepEqual(partitions[0]?.hardState, hardState);
      assert.equal(partitions[0]?.lastIndex, 1);
      await write(store, { hardState: { ...hardState, votedFor: undefined } });
      const [again] = (await store.reopen()).partitions;
      assert.deepEqual(again?.hardState, { ...hardState, votedFor: undefined });
    },
  );

  define('a hard state keeps the largest possible numbers', async (store) => {
    const hardState = {
      term: Number.MAX_SAFE_INTEGER,
      votedFor: 0x7fff_ffff,
      commitIndex: Number.MAX_SAFE_INTEGER - 1,
    };
    await store.wal.write(batchOf(partitionWrite(0, { hardState })));
    assert.deepEqual((await store.reopen()).partitions[0]?.hardState, hardState);
  });

  define('metadata is set, replaced and removed; names and values may be empty', async (store) => {
    await store.wal.write(metaBatch({ '': 'nameless', a: 'one', b: '', 'µ/ß': 'x' }));
    await store.wal.write(metaBatch({ a: 'two', '': undefined, never: undefined }));
    assert.deepEqual(
      (await store.reopen()).meta,
      new Map([
        ['a', bytesOf('two')],
        ['b', bytesOf('')],
        ['µ/ß', bytesOf('x')],
      ]),
    );
  });

  define('metadata keeps its bytes when the caller reuses the buffer', async (store) => {
    const buffer = bytesOf('one');
    await store.wal.write({ ...metaBatch({}), meta: new Map([['a', buffer]]) });
    buffer.fill(0);
    assert.deepEqual((await store.reopen()).meta, new Map([['a', bytesOf('one')]]));
  });

  define('payloads of 0 bytes and of 1 MiB come back', async (store) => {
    const large = new Uint8Array(1_048_576).map((_, i) => (i * 7 + (i >>> 8)) & 0xff);
    const payloads = [new Uint8Array(0), large, new Uint8Array(0)];
    const proposed = payloads.map((bytes) => proposedEntry(EntryKind.normal, bytes));
    await write(store, { entries: numbered(proposed, { index: 1, term: 1 }) });
    await store.reopen();
    const read = await entriesOfLog(store.wal, 1, { from: 1, end: 4 });
    assert.deepEqual(
      read.map((entry) => Buffer.compare(payloadOf(entry), payloads[entry.index - 1] ?? large)),
      [0, 0, 0],
    );
  });

  define('a batch without content stores nothing', async (store) => {
    await write(store, {});
    await store.wal.write(batchOf());
    assert.deepEqual(await store.reopen(), { partitions: [], meta: new Map() });
  });
}

export function defineTruncation(define: Rule<Store>): void {
  const cases: readonly { readonly name: string; readonly cut: LogIndex }[] = [
    { name: 'inside a run', cut: 7 },
    { name: 'at the border of two runs', cut: 6 },
    { name: 'at the last entry', cut: 15 },
    { name: 'inside the first run', cut: 2 },
    { name: 'at the first entry', cut: 1 },
  ];
  for (const { name, cut } of cases) {
    define(
      `an entry that conflicts ${name} removes what is stored from there on`,
      async (store) => {
        await writeThreeRuns(store);
        await write(store, { entries: entriesFrom(cut, 9, ['new']) });
        await checkRestart(store);
        const more = entriesFrom(cut + 1, 9, ['after', 'that']);
        await write(store, { entries: more });
        await checkRestart(store);
      },
    );
  }

  define('repeated truncation keeps the entries below the lowest one', async (store) => {
    await writeThreeRuns(store);
    for (const cut of [10, 8, 7]) {
      await write(store, { entries: entriesFrom(cut, 20 - cut, ['x', 'y']) });
    }
    await checkRestart(store);
  });

  define('the parts of a batch are carried out in their order', async (store) => {
    const first = partitionWrite(1, { entries: entriesFrom(1, 1, ['a', 'b', 'c', 'd', 'e']) });
    const second = partitionWrite(1, { entries: entriesFrom(3, 2, ['C']) });
    const third = partitionWrite(1, { entries: entriesFrom(4, 2, ['D', 'E']) });
    await writeBoth(store, batchOf(first, second, third));
    await checkRestart(store);
  });

  define('a gap between stored and new entries is refused and changes nothing', async (store) => {
    await writeThreeRuns(store);
    await assertWriteRejected(store, { entries: entriesFrom(17, 9, ['gap']) });
    await checkRestart(store);
  });

  define('a batch is stored as a whole or not at all', async (store) => {
    await writeThreeRuns(store);
    const good = partitionWrite(2, { entries: entriesFrom(1, 1, ['good']), hardState: vote(5) });
    const better = partitionWrite(1, { entries: entriesFrom(3, 9, ['better']) });
    const bad = partitionWrite(3, { entries: entriesFrom(2, 1, ['gap']) });
    const batch = { ...batchOf(good, better, bad), meta: new Map([['a', bytesOf('x')]]) };
    await assert.rejects(store.wal.write(batch));
    await checkRestart(store);
  });

  define('entries up to the base are settled: a write over them is refused', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 2) });
    await assertWriteRejected(store, { entries: entriesFrom(8, 9, ['x']) });
    await write(store, { entries: entriesFrom(9, 9, ['x']) });
    await checkRestart(store);
  });

  define('terms never fall along the log', async (store) => {
    await writeThreeRuns(store);
    await assertWriteRejected(store, { entries: entriesFrom(16, 2, ['x']) });
    await checkAll(store);
  });
}

export function defineBase(define: Rule<Store>): void {
  define('a base inside the log keeps the entries around it', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 2, 'state') });
    await checkAll(store);
    const [partition] = (await store.reopen()).partitions;
    assert.deepEqual(partition?.base, baseAt(8, 2, 'state'));
    assert.equal(partition?.lastIndex, 15);
    await checkAll(store);
  });

  define('a base with resetLog inside the log removes all entries', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 5), resetLog: true, hardState: vote(5) });
    assert.equal((await store.reopen()).partitions[0]?.lastIndex, 8);
    await checkAll(store);
    await write(store, { entries: entriesFrom(9, 5, ['i', 'j']) });
    await checkRestart(store);
  });

  define('resetLog at the last compacted index replaces the term there', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 2), compactThroughIndex: 8 });
    await write(store, { base: baseAt(8, 5), resetLog: true });
    await checkRestart(store);
    await write(store, { entries: entriesFrom(9, 5, ['i']) });
    await checkRestart(store);
  });

  define(
    'a base beyond the log removes all entries, and the log continues after it',
    async (store) => {
      await writeThreeRuns(store);
      const entries = entriesFrom(101, 6, ['a', 'b']);
      await write(store, { base: baseAt(100, 6), entries });
      await checkRestart(store);
      await assert.rejects(
        store.wal.read({ partitionId: 1, fromIndex: 15, endIndex: 16, bytesMax: 1 }),
      );
    },
  );

  define('a base at the last entry is inside the log', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(15, 3) });
    await checkRestart(store);
    assert.equal(store.contents.partitions[0]?.compactedIndex, 0);
  });

  define('a base holds members of a joint configuration and data of 0 bytes', async (store) => {
    const confState = {
      voters: [1, 2, 300],
      votersOutgoing: [1, 2],
      learners: [9],
      learnersNext: [2],
      autoLeave: true,
    };
    const base = { index: 0, term: 0, confState, data: new Uint8Array(0) };
    await store.wal.write(batchOf(partitionWrite(4, { base })));
    assert.deepEqual((await store.reopen()).partitions[0]?.base, base);
  });

  define('a base that moves back is refused unless the log is reset', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 2) });
    await assertWriteRejected(store, { base: baseAt(7, 2) });
    await checkAll(store);
    await write(store, { base: baseAt(7, 2), resetLog: true });
    await checkRestart(store);
  });

  define('a log can begin just below index 2^32 and cross it', async (store) => {
    const start = 0x1_0000_0000 - 3;
    await write(store, { base: baseAt(start, 4) });
    for (let index = start + 1; index < start + 13; index += 2) {
      const entries = entriesFrom(index, 4, ['a', 'b']);
      await write(store, { entries });
    }
    await write(store, { entries: entriesFrom(start + 10, 5, ['over']) });
    await checkRestart(store);
  });
}

export function defineCompaction(define: Rule<Store>): void {
  for (const throughIndex of [1, 4, 5, 7, 10, 14, 15]) {
    define(`compaction through entry ${throughIndex} of 15 keeps the rest`, async (store) => {
      await writeThreeRuns(store);
      const term = Math.ceil(throughIndex / 5);
      await write(store, { base: baseAt(throughIndex, term), compactThroughIndex: throughIndex });
      await checkRestart(store);
      const entries = entriesFrom(16, 3, ['p', 'q']);
      await write(store, { entries });
      await checkRestart(store);
      await assert.rejects(entriesOfLog(store.wal, 1, { from: throughIndex, end: 17 }), isInvalid);
    });
  }

  define('compaction beyond the base is refused; below the mark it does nothing', async (store) => {
    await writeThreeRuns(store);
    await write(store, { base: baseAt(8, 2), compactThroughIndex: 7 });
    await assertWriteRejected(store, { compactThroughIndex: 9 });
    await write(store, { compactThroughIndex: 3 });
    await checkRestart(store);
  });

  define(
    'a run that is compacted at its start and truncated at its end keeps its middle',
    async (store) => {
      await writeThreeRuns(store);
      await write(store, { base: baseAt(7, 2), compactThroughIndex: 7 });
      await write(store, { entries: entriesFrom(9, 8, ['n']) });
      await checkRestart(store);
      await write(store, { entries: entriesFrom(8, 9, ['m']) });
      await checkRestart(store);
    },
  );
}

export function definePartitions(define: Rule<Store>): void {
  define('partitions never mix, whatever their numbers', async (store) => {
    const ids = [0, 1, 2, 0xff, 0x100, 0x1_0000, 0x7fff_ffff];
    for (let round = 0; round < 4; round++) {
      const parts = ids.map((id) =>
        partitionWrite(id, {
          hardState: vote(round + 1),
          entries: entriesFrom(round * 2 + 1, round + 1, [`${id}/${round}`, `${id}`]),
        }),
      );
      await writeBoth(store, batchOf(...parts));
    }
    const entries = entriesFrom(2, 9, ['cut']);
    await writeBoth(store, batchOf(partitionWrite(0x100, { entries })));
    await write(store, { base: baseAt(99, 9) });
    await checkRestart(store);
  });
}
