// Each file of each engine's directory is deleted, emptied and shortened, after a graceful stop and
// after a kill. The store then has all that it acknowledged, or says that it is damaged, and
// `wal verify` says the same.
// Slow: it opens hundreds of stores.

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { isKommanderError } from '../../src/base/errors.ts';
import { type Random, seededRandom } from '../../src/base/random.ts';
import { withClosedStore } from '../../src/offline/stores/engines.ts';
import type { Wal } from '../../src/ports/wal.ts';
import {
  contentsOf,
  emptyModel,
  entryText,
  lastIndexOf,
  randomBatch,
  type WalModel,
  writeToModel,
} from '../../src/testing/contracts/wal/model.ts';
import { surveyStore } from '../../src/wal/closed/store-survey.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { entryOf } from '../support/core-messages.ts';
import { durableEngines } from '../support/durable-engines.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { seedsOf } from '../support/test-size.ts';

type Stop = 'graceful stop' | 'kill';

const engines = {
  ...durableEngines,
  segment: (path: string) => segmentWal({ path, segmentBytes: 65_536 }),
};

/** The files whose loss no store can tell from a power loss. The manual lists them. */
function looksLikePowerLoss(stop: Stop, file: string, byteLength: number | undefined): boolean {
  if (stop !== 'kill') return false;
  return file === 'log.sqlite-wal' || (/^\d+\.log$/.test(file) && byteLength !== undefined);
}

/** Undefined stands for the deletion. */
function shorterLengths(random: Random, path: string): Set<number | undefined> {
  const bytes = readFileSync(path);
  const usedBytes = bytes.findLastIndex((byte) => byte !== 0) + 1;
  const cuts = [
    random.below(usedBytes + 1),
    random.below(Math.min(usedBytes, 8_192) + 1),
    bytes.length - 1,
  ];
  const lengths = [0, ...cuts, ...cuts.slice(0, 1).map((cut) => cut - (cut % 4_096))];
  return new Set([undefined, ...lengths.filter((each) => each >= 0 && each < bytes.length)]);
}

/** @returns whether the store has everything; undefined if it says that it is damaged */
async function isWhole(wal: Wal, model: WalModel): Promise<boolean | undefined> {
  try {
    if (!isDeepStrictEqual(await wal.open(), contentsOf(model))) return false;
    for (const [partitionId, partition] of model.partitions) {
      const range = {
        fromIndex: partition.compactedIndex + 1,
        endIndex: lastIndexOf(partition) + 1,
      };
      if (range.fromIndex === range.endIndex) continue;
      const entries = await wal.read({ partitionId, ...range, bytesMax: Infinity });
      assert.deepEqual(entries.map(entryText), partition.entries.map(entryText));
    }
    return true;
  } catch (error) {
    return refusal(error);
  } finally {
    await wal.close();
  }
}

function refusal(error: unknown): undefined {
  if (!isKommanderError(error, 'WAL_CORRUPT') && !isKommanderError(error, 'WAL_VERSION'))
    throw error;
}

function passesVerify(path: string): Promise<boolean | undefined> {
  return withClosedStore(
    path,
    async (store) => (await surveyStore(store.items(), {})).damageCount === 0,
  ).catch(refusal);
}

for (const [engine, walIn] of Object.entries(engines))
  for (const stop of ['graceful stop', 'kill'] as const)
    for (const seed of seedsOf(1, 40))
      test(`${engine} loses no file in silence after a ${stop} (seed ${seed})`, async (t) => {
        const random = seededRandom(seed);
        const root = temporaryDirectory(t);
        const [live, image, copy] = [join(root, 'live'), join(root, 'image'), join(root, 'copy')];
        const model = emptyModel();
        // The first round leaves one segment. The second retires some, and makes RocksDB's tables.
        for (const payloadBytesMax of [24, 3_000]) {
          const wal = walIn(live);
          await wal.open();
          for (let count = 0; count < 60; count++) {
            const batch = { ...randomBatch(random, model, payloadBytesMax), sync: true };
            await wal.write(batch);
            writeToModel(model, batch);
          }
          if (stop === 'graceful stop') await wal.close();
          copyAnew(live, image);
          await wal.close();
          for (const file of filesIn(image)) {
            for (const byteLength of shorterLengths(random, join(image, file))) {
              copyAnew(image, copy);
              if (byteLength === undefined) rmSync(join(copy, file));
              else truncateSync(join(copy, file), byteLength);
              const what = `${file} with ${byteLength ?? 'no'} bytes`;
              const isVerified = (await passesVerify(copy)) === true;
              const outcome = await isWhole(walIn(copy), model).catch((cause: unknown) => {
                throw new Error(what, { cause });
              });
              assert.ok(outcome !== false || looksLikePowerLoss(stop, file, byteLength), what);
              assert.equal(isVerified, outcome !== undefined, `wal verify agrees on ${what}`);
            }
          }
        }
      });

test('the oldest segment is missed although it has all records of its partition', async (t) => {
  const path = temporaryDirectory(t);
  const wal = engines.segment(path);
  await wal.open();
  // No file has room for both, and no gap in the other partition shows the loss.
  for (const partitionId of [1, 2]) {
    const entries = [entryOf(1, 1, 'x'.repeat(40_000))];
    const write = {
      partitionId,
      hardState: undefined,
      base: undefined,
      resetLog: false,
      entries,
      compactThroughIndex: undefined,
    };
    await wal.write({ writes: [write], meta: new Map(), sync: true });
  }
  await wal.close();
  const segments = readdirSync(path).filter((name) => name.endsWith('.segment'));
  assert.ok(segments.length > 1);
  rmSync(join(path, segments.sort()[0] ?? ''));
  await assert.rejects(engines.segment(path).open(), { code: 'WAL_CORRUPT' });
});

/** Copies a directory whose files may be renamed or removed meanwhile. */
function copyAnew(from: string, to: string): void {
  for (let attempt = 1; ; attempt++) {
    rmSync(to, { recursive: true, force: true });
    const names = readdirSync(from);
    try {
      cpSync(from, to, { recursive: true });
      if (isDeepStrictEqual(readdirSync(from), names)) return;
    } catch (error) {
      if (isDeepStrictEqual(readdirSync(from), names)) throw error;
    }
    assert.ok(attempt < 10, 'a blocked store changes its directory only a few times');
  }
}

function filesIn(path: string): string[] {
  return readdirSync(path, { recursive: true, encoding: 'utf8' }).filter((name) =>
    statSync(join(path, name)).isFile(),
  );
}
