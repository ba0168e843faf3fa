// Disks that do less than they should: a sync that fails while the page cache keeps the data, and a
// power cut that spoils the whole block that was being written.

import assert from 'node:assert/strict';
import { cp, open, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { inDirectory } from '../../test/support/sqlite-files.ts';
import { must } from '../base/assert.ts';
import { seededRandom } from '../base/random.ts';
import type { UnreadableEnd, Wal, WalBatch } from '../ports/wal.ts';
import {
  type SimulatedFiles,
  simulatedFiles,
} from '../testing/simulation/platform/simulated-files.ts';
import { blockBytes, blockStart } from './files/direct-writes.ts';
import type { Files } from './files/files.ts';
import { asideName } from './rocksdb/recovery.ts';
import { rocksdbWal } from './rocksdb.ts';
import { tryReadRecord } from './segment/record.ts';
import { syncProofOffset } from './segment/sync-proof.ts';
import { segmentWal } from './segment.ts';
import { fileSnapshots } from './snapshots/snapshot-files.ts';
import { blockBytes as snapshotBlockBytes } from './snapshots/snapshot-format.ts';

const segmentBytes = 65_536;
const firstSegment = '0000000001.segment';
const survivor = { isDead: false, beforeStep: async () => {}, afterStep: async () => {} };

const newDisk = (): SimulatedFiles => simulatedFiles(seededRandom(1), 'lost');
const walOn = (files: Files): Wal => segmentWal({ path: 'simulated', segmentBytes, files });
const noted = (name: string, byteLength = 100): WalBatch => ({
  writes: [],
  meta: new Map([[name, new Uint8Array(byteLength).fill(7)]]),
  sync: true,
});

/**
 * Files behind a page cache as Linux has it: what a failed sync did not store stays readable, and
 * is never written.
 */
function cachedFiles(): { files: Files; disk: SimulatedFiles; isFailing: boolean } {
  const disk = newDisk();
  const [cache, stored] = [newDisk().attach(survivor), disk.attach(survivor)];
  const dirty = new Map<string, [Uint8Array, number][]>();
  const files: Files = {
    ...cache,
    async open(name, options) {
      const [file, storedFile] = [
        await cache.open(name, options),
        await stored.open(name, options),
      ];
      const writes = (options.create ? undefined : dirty.get(name)) ?? [];
      dirty.set(name, writes);
      return {
        ...file,
        async write(parts, position) {
          await file.write(parts, position);
          writes.push([Buffer.concat(parts), position]);
        },
        async sync() {
          const taken = writes.splice(0);
          if (machine.isFailing) throw Object.assign(new Error('EIO'), { code: 'EIO' });
          for (const [bytes, position] of taken) await storedFile.write([bytes], position);
          await storedFile.sync();
        },
      };
    },
    rename: (from, to) => cache.rename(from, to).then(() => stored.rename(from, to)),
    remove: (name) => cache.remove(name).then(() => stored.remove(name)),
    syncNames: () => stored.syncNames(),
  };
  const machine = { files, disk, isFailing: false };
  return machine;
}

test('what is acknowledged after a failed sync and a restart survives a power loss', async () => {
  const machine = cachedFiles();
  const first = walOn(machine.files);
  await first.open();
  await first.write(noted('synced'));
  await first.write({ ...noted('unsynced'), sync: false });
  machine.isFailing = true;
  await assert.rejects(first.write(noted('failed')), { code: 'WAL_FAILED' });
  await first.close();
  await assert.rejects(walOn(machine.files).open(), { code: 'WAL_FAILED' });
  machine.isFailing = false;
  const second = walOn(machine.files);
  await second.open();
  await second.write(noted('after'));
  machine.disk.losePower();
  const { meta } = await walOn(machine.disk.attach(survivor)).open();
  assert.deepEqual([...meta.keys()], ['synced', 'unsynced', 'failed', 'after']);
});

for (const canRemove of [true, false]) {
  const outcome = canRemove ? 'is not resumed' : 'and that cannot be removed is stored again';
  test(`a snapshot whose sync has failed ${outcome}`, async () => {
    const machine = cachedFiles();
    const remove: Files['remove'] = (name) =>
      machine.isFailing && !canRemove ? Promise.reject(Error('EIO')) : machine.files.remove(name);
    const snapshots = fileSnapshots({ ...machine.files, remove });
    const content = new Uint8Array(snapshotBlockBytes).fill(7);
    const writer = await snapshots.create('state');
    await writer.append(content);
    machine.isFailing = true;
    await assert.rejects(writer.finish(), { code: 'WAL_FAILED' });
    await writer.suspend();
    machine.isFailing = false;
    const resumed = await snapshots.resume('state');
    assert.equal(resumed === undefined, canRemove);
    if (resumed === undefined) return;
    const facts = await resumed.finish();
    machine.disk.losePower();
    const reader = await fileSnapshots(machine.disk.attach(survivor)).open('state', facts);
    assert.ok(Buffer.from(content).equals(await reader.read(0, snapshotBlockBytes)));
  });
}

test('a spoiled last block is refused as damage, unless it takes only the last batch, which is reported', async () => {
  const disk = newDisk();
  const wal = walOn(disk.attach(survivor));
  await wal.open();
  const outcomes = new Set<string>();
  for (let count = 1; count <= 24; count++) {
    await wal.write(noted(`note-${count}`, 400));
    const bytes = must(disk.contents().get(firstSegment), 'it is written').slice();
    const end = bytes
      .subarray(0, syncProofOffset(segmentBytes))
      .findLastIndex((byte) => byte !== 0);
    bytes.fill(count % 2 === 0 ? 0 : 0xff, blockStart(end), blockStart(end) + blockBytes);
    const spoiled = newDisk();
    spoiled.restore(new Map([[firstSegment, bytes]]));
    const cuts: UnreadableEnd[] = [];
    const outcome = await walOn(spoiled.attach(survivor))
      .open({ damaged() {}, cut: (cut) => cuts.push(cut) })
      .then(
        ({ meta }) => `${count - meta.size} lost, ${cuts.length} reported`,
        (error: unknown) => (error as { code: string }).code,
      );
    // Nothing is left of the very first batch.
    if (count > 1) outcomes.add(outcome);
  }
  assert.deepEqual([...outcomes], ['WAL_CORRUPT', '1 lost, 1 reported']);
});

test('only the last segment has a sync proof, and it is not reported as a torn write', async () => {
  const disk = newDisk();
  const wal = walOn(disk.attach(survivor));
  await wal.open();
  for (let count = 0; count < 150; count++) await wal.write(noted('note', 400));
  disk.losePower();
  const witnessed = [...disk.contents()].flatMap(([name, bytes]) =>
    tryReadRecord(bytes, syncProofOffset(segmentBytes), Number.parseInt(name, 10))?.bodyBytes === 0
      ? [name]
      : [],
  );
  assert.deepEqual(witnessed, ['0000000002.segment']);
  await walOn(disk.attach(survivor)).open({ damaged() {}, cut: () => assert.fail('it is whole') });
});

test('RocksDB reports a spoiled end of its log, and no other (slow)', () =>
  inDirectory(async (parent) => {
    const [path, copy] = [join(parent, 'store'), join(parent, 'copy')];
    const cuts: UnreadableEnd[] = [];
    const wal = rocksdbWal({ path });
    await wal.open();
    for (let count = 0; count < 10; count++) await wal.write(noted('note', 4_000));
    await wal.close();
    await cp(path, copy, { recursive: true });
    // After a power loss, there is no mark of a graceful stop.
    await rm(join(copy, asideName), { recursive: true });
    const log = must(
      (await readdir(copy)).find((name) => name.endsWith('.log')),
      'it has one',
    );
    const file = await open(join(copy, log), 'r+');
    const { size } = await file.stat();
    await file.write(
      Buffer.alloc(size - blockStart(size - 1), 0xff),
      0,
      undefined,
      blockStart(size - 1),
    );
    await file.close();
    for (const each of [path, copy]) {
      const again = rocksdbWal({ path: each });
      await again.open({ damaged() {}, cut: (cut) => cuts.push(cut) });
      await again.close();
    }
    assert.deepEqual(
      cuts.map(({ file }) => file),
      [log],
    );
  }));
