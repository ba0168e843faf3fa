// The disk of a simulated node that runs the real segment engine on simulated files. It has the
// same faults as the disk of the RocksDB engine (`disk.ts`).

import { must } from '../../../base/assert.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import { findStore } from '../../../wal/segment/open.ts';
import { type ReadRecord, recordBytes, tryReadRecord } from '../../../wal/segment/record.ts';
import { segmentWal } from '../../../wal/segment.ts';
import {
  type CrashKind,
  type DiskBase,
  diskBase,
  recordsAfterDamageMin,
  type SimulatedDisk,
  type WritePhase,
} from './disk.ts';
import type { ProcessClock } from './process-clock.ts';
import {
  type FileStep,
  type FilesOwner,
  imageOf,
  type SimulatedFiles,
  simulatedFiles,
} from './simulated-files.ts';

/** So small that segments are sealed, recycled and emptied in a short run. */
const segmentBytes = 65_536;

export function segmentDisk(options: {
  readonly random: Random;
  readonly name: string;
}): SimulatedDisk {
  const { random, name } = options;
  const files = simulatedFiles(random);
  const disk = diskBase(random);
  const { snapshotFiles } = disk;
  const engine: Omit<SimulatedDisk, keyof DiskBase> = {
    wal: (clock) =>
      segmentWal({
        path: name,
        segmentBytes,
        files: files.attach(ioHooksOf(clock, disk, random)),
        snapshotFiles: snapshotFiles.attach(clock),
      }),
    crash(kind: CrashKind) {
      if (kind === 'power') snapshotFiles.losePower();
      disk.deadly = undefined;
      // A file that could not be synced may lose what was written to it, even if only the process
      // ends.
      if (kind === 'kill' && disk.state !== 'failing') return 'none';
      const fate = files.losePower();
      if (fate === 'torn') disk.isTornFound = true;
      return fate;
    },
    wipe() {
      files.wipe();
      snapshotFiles.wipe();
      disk.isTornFound = false;
    },
    image() {
      const mounts = [imageOf(files), snapshotFiles.takeImage()];
      return () => {
        for (const mount of mounts) mount();
        disk.isTornFound = false;
      };
    },
    tryDamage: () => tryDamage(random, files),
    excessBytes: () => excessBytes(files),
  };
  return Object.assign(disk, engine);
}

/** The files may take twice the space of the needed records, plus eight segments. */
async function excessBytes(files: SimulatedFiles): Promise<number> {
  const excess = files.usedBytes() - 8 * segmentBytes;
  if (excess <= 0) return 0;
  // Opening writes, so it gets a copy.
  const copy = simulatedFiles(seededRandom(0));
  copy.restore(files.contents());
  const owner = { isDead: false, async beforeStep() {}, async afterStep() {} };
  const { partitions, metadata } = await findStore(copy.attach(owner));
  const neededBytes = [
    ...partitions.flatMap(({ runs, base }) => [...runs.columns.byteLength, base?.byteLength ?? 0]),
    ...[...metadata.values()].map(({ record }) => record.byteLength),
  ].reduce((sum, bytes) => sum + recordBytes(bytes), 0);
  return Math.max(0, excess - 2 * neededBytes);
}

/** The hooks that delay each file operation, fail it, or crash the process in it. */
function ioHooksOf(clock: ProcessClock, disk: DiskBase, random: Random): FilesOwner {
  const dieIn = async (phase: WritePhase): Promise<void> => {
    const { deadly } = disk;
    if (deadly?.writePhase !== phase) return;
    disk.deadly = undefined;
    deadly.die();
    await new Promise<never>(() => {});
  };
  // A file grows when zeros are preallocated, which takes as long as a sync.
  const pause = (step: FileStep, growthBytes: number): Promise<void> =>
    new Promise((resolve) => {
      if (step === 'read') clock.defer(resolve);
      else if (step === 'sync' || growthBytes > 0)
        clock.setTimer(random.unit() * disk.syncMsMax, resolve);
      else clock.setTimer(random.below(100) / 1_000, resolve);
    });
  return {
    get isDead() {
      return clock.isDead;
    },
    async beforeStep(step, growthBytes) {
      if (step === 'write') await dieIn('beforeWrite');
      if (step === 'sync') await dieIn('beforeSync');
      await pause(step, growthBytes);
      if (disk.state === 'full' && growthBytes > 0) {
        disk.refusedCount += 1;
        throw Object.assign(new Error('no space left on the simulated disk'), { code: 'ENOSPC' });
      }
      if (disk.state === 'failing' && step === 'sync') {
        disk.failureCount += 1;
        throw new Error('the simulated disk could not sync');
      }
    },
    async afterStep(step) {
      if (step === 'sync') await dieIn('beforeAnswer');
    },
  };
}

/**
 * Flips a bit of a record in the newest segment. A later batch proves that the record was synced,
 * so recovery must not treat the damage as a torn end.
 */
function tryDamage(random: Random, files: SimulatedFiles): boolean {
  const newest = [...files.contents()]
    .filter(([name]) => name.endsWith('.segment'))
    .sort(([a], [b]) => (a < b ? 1 : -1));
  for (const [name, bytes] of newest) {
    const records = recordsOf(bytes, Number.parseInt(name, 10));
    const lastBatch = records.at(-1)?.batchNumber;
    if (lastBatch === undefined) continue;
    const candidates = records.filter(
      ({ batchNumber }) => batchNumber + recordsAfterDamageMin <= lastBatch,
    );
    if (candidates.length === 0) return false;
    const chosen = must(candidates[random.below(candidates.length)], 'there is one');
    const offset = chosen.bodyOffset + random.below(Math.min(chosen.bodyBytes, 32));
    files.flipBit({ name, offset, bit: random.below(8) });
    return true;
  }
  return false;
}

function recordsOf(bytes: Uint8Array, segmentNumber: number): ReadRecord[] {
  const records: ReadRecord[] = [];
  for (let offset = 0; ;) {
    const record = tryReadRecord(bytes, offset, segmentNumber);
    if (record === undefined) return records;
    // The mark of a clean close has no body.
    if (record.bodyBytes > 0) records.push(record);
    offset = record.endOffset;
  }
}
