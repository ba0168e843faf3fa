// Power losses at every step of the segment engine: before a write, between write and sync, after
// the sync before the answer, among the changes of the directory; unsynced sectors lost, kept and
// torn; on a disk that is full at times, and whose steps take long enough for others to come
// between. What was acknowledged is there, what is there was written, and batches are whole.
// Segments are small, so that they are sealed, recycled and emptied. Some lives begin on a disk
// that another program has filled, so that a refused batch starts the cleaner before any write.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { assertEntries, lastingBatch } from '../../../test/support/lasting-logs.ts';
import { seedsOf } from '../../../test/support/test-size.ts';
import { isKommanderError } from '../../base/errors.ts';
import { type Random, seededRandom } from '../../base/random.ts';
import type { Wal, WalBatch, WalContents } from '../../ports/wal.ts';
import {
  contentsOf,
  copyModel,
  emptyModel,
  randomBatch,
  type WalModel,
  writeToModel,
} from '../../testing/contracts/wal/model.ts';
import {
  type FilesOwner,
  type SimulatedFiles,
  simulatedFiles,
} from '../../testing/simulation/platform/simulated-files.ts';
import { segmentWal } from '../segment.ts';
import { freeBytesMin } from './room.ts';

const segmentBytes = 65_536;
const seeds = seedsOf(6, 2_000);
const livesPerSeed = 6;
const batchesMax = 60;

/** A process that dies at its `lastStep`-th step. */
function owner(
  random: Random,
  lastStep: number,
): FilesOwner & { readonly stepCount: number; died: Promise<void> } {
  let stepCount = 0;
  let isFull = false;
  let isDead = false;
  const { promise: died, resolve: die } = Promise.withResolvers<void>();
  const step = async (): Promise<void> => {
    stepCount += 1;
    if (stepCount >= lastStep) {
      isDead = true;
      die();
    }
    for (let turns = random.below(4); turns > 0 && !isDead; turns--) await setImmediate();
    if (isDead) await new Promise<never>(() => {});
  };
  return {
    get isDead() {
      return isDead;
    },
    get stepCount() {
      return stepCount;
    },
    died,
    async beforeStep(_kind, growthBytes) {
      await step();
      if (growthBytes === 0) return;
      if (random.below(isFull ? 3 : 6) === 0) isFull = !isFull;
      if (isFull) throw Object.assign(new Error('no space left'), { code: 'ENOSPC' });
    },
    afterStep: step,
  };
}

const cases = [false, true].flatMap((isLasting) => seeds.map((seed) => ({ isLasting, seed })));

describe('segment engine after a power loss', () => {
  for (const { isLasting, seed } of cases) {
    const logs = isLasting ? ', beside lasting logs' : '';
    test(`has what was acknowledged, and nothing else than what was written${logs} (seed ${seed}) (slow)`, async () => {
      const random = seededRandom(seed);
      const files = simulatedFiles(random);
      let models: WalModel[] = [emptyModel()];
      for (let life = 0; life < livesPerSeed; life++) {
        const isLast = life === livesPerSeed - 1;
        const stepsMax = isLast ? Number.POSITIVE_INFINITY : random.below(isLasting ? 1_500 : 400);
        models = await live(files, { seed: random.below(1_000_000), stepsMax, models, isLasting });
        if (random.below(4) > 0) files.losePower();
      }
    });
  }
});

/** Opens, checks, writes until it dies. @returns what may be there afterwards, the oldest first */
async function live(
  files: SimulatedFiles,
  life: {
    readonly seed: number;
    readonly stepsMax: number;
    readonly isLasting: boolean;
    readonly models: readonly WalModel[];
  },
): Promise<WalModel[]> {
  const random = seededRandom(life.seed);
  const process = owner(seededRandom(life.seed + 1), life.stepsMax);
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(process) });
  if (life.isLasting) wal._allowLastingLogs?.();
  let possible = [...life.models];
  const run = async (): Promise<void> => {
    const contents = await wal.open();
    const found = possible.findLast((model) => isSame(contents, model));
    assert.ok(found !== undefined, 'what is there is what was there after one of the batches');
    await assertEntries(wal, found);
    possible = [found];
    let model = found;
    const tightCount = random.below(2) * (1 + random.below(8));
    if (tightCount > 0)
      files.capacityBytes = files.usedBytes() + random.below(2) * random.below(freeBytesMin);
    for (let count = 0; count < batchesMax; count++) {
      if (count === tightCount) files.capacityBytes = Number.POSITIVE_INFINITY;
      const batch = life.isLasting
        ? lastingBatch(random, model, count)
        : randomBatch(random, model, random.below(8) === 0 ? 4_000 : 400);
      const next = copyModel(model);
      writeToModel(next, batch);
      possible.push(next);
      if (!(await isWritten(wal, batch))) {
        possible.pop();
        continue;
      }
      model = next;
      if (batch.sync) possible = [model];
      if (random.below(20) === 0) await assertEntries(wal, model);
    }
    await wal.close();
    possible = [model];
  };
  await Promise.race([run(), process.died]);
  files.capacityBytes = Number.POSITIVE_INFINITY;
  return possible;
}

/** False when there was no room for it. */
async function isWritten(wal: Wal, batch: WalBatch): Promise<boolean> {
  try {
    await wal.write(batch);
    return true;
  } catch (error) {
    if (isKommanderError(error, 'DISK_FULL')) return false;
    throw error;
  }
}

function isSame(contents: WalContents, model: WalModel): boolean {
  try {
    assert.deepEqual(contents, contentsOf(model));
    return true;
  } catch {
    return false;
  }
}
