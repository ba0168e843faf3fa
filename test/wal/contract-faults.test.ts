// The contract suite fails the mistakes that a log store on a database easily makes, and no more.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KommanderError } from '../../src/base/errors.ts';
import type { Wal, WalBatch } from '../../src/ports/wal.ts';
import { walContract } from '../../src/testing/contracts/wal/contract.ts';
import { memoryWal } from '../../src/wal/memory.ts';

const mistakes = {
  'ignores sync': /entries .* power loss/,
  'syncs only entries': /a vote .* power loss/,
  'does not await its commit': /can be read as soon as/,
  'goes on after a failure': /every later one/,
} as const;

/** A store that gives `Buffer`s, as the drivers of databases do. */
function placeWith(mistake?: keyof typeof mistakes) {
  let medium = memoryWal();
  const batches: WalBatch[] = [];
  let syncedCount = 0;
  const place = {
    isFailing: false,
    async remove() {},
    async losePower() {
      const kept = batches.slice(0, syncedCount);
      medium = memoryWal();
      await medium.open();
      for (const batch of kept) await medium.write(batch);
      await medium.close();
    },
    wal(): Wal {
      const inner = medium;
      let hasFailed = false;
      return {
        ...inner,
        async open() {
          const { partitions, meta } = await inner.open();
          return {
            partitions: partitions.map(({ base, ...rest }) => ({
              ...rest,
              base: { ...base, data: base.data && Buffer.from(base.data) },
            })),
            meta: new Map(Array.from(meta, ([name, bytes]) => [name, Buffer.from(bytes)])),
          };
        },
        async write(batch) {
          hasFailed = place.isFailing || (hasFailed && mistake !== 'goes on after a failure');
          if (hasFailed) throw new KommanderError('the medium has failed', { code: 'WAL_FAILED' });
          if (mistake === 'does not await its commit' && batch.sync)
            return void setImmediate(() => void inner.write(batch).catch(() => {}));
          await inner.write(batch);
          batches.push(batch);
          const hasEntries = batch.writes.some(({ entries }) => entries.length > 0);
          if (mistake === 'ignores sync' || (mistake === 'syncs only entries' && !hasEntries))
            return;
          if (batch.sync) syncedCount = batches.length;
        },
      };
    },
  };
  return place;
}

function rulesFor(mistake?: keyof typeof mistakes): [name: string, body: () => unknown][] {
  const rules: [string, () => unknown][] = [];
  walContract(
    { test: (name, body) => void rules.push([name, body]) },
    async () => placeWith(mistake),
    {
      seeds: [1],
      losePower: (place) => place.losePower(),
      failWrites(place, isFailing) {
        place.isFailing = isFailing;
      },
    },
  );
  return rules;
}

test('the suite passes a correct store that gives Buffers (slow)', async () => {
  for (const [name, body] of rulesFor()) await assert.doesNotReject(async () => await body(), name);
});

for (const mistake of Object.keys(mistakes) as (keyof typeof mistakes)[])
  test(`the suite fails a store that ${mistake}`, async () => {
    const [, body] =
      rulesFor(mistake).find(([name]) => mistakes[mistake].test(name)) ?? assert.fail('no rule');
    await assert.rejects(async () => await body());
  });
