// The S3 adapter against real servers, behind a proxy that delays, cuts and answers 503.
// Slow: it starts the servers.

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { openStore } from '../../src/backup/stores/open.ts';
import { seededRandom } from '../../src/base/random.ts';
import type { BackupAccess, BackupStore } from '../../src/ports/backup-store.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { backupStoreContract } from '../../src/testing/contracts/backup-store.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import {
  faultyProxy,
  proxyFaults,
  type Served,
  s3Bucket,
  s3Keys,
  s3Region,
  skipWithoutS3,
  startS3,
} from '../support/s3-servers.ts';
import { onlyInSoak, testSeed } from '../support/test-size.ts';

const call = { signal: new AbortController().signal };
const hasty: Clock = { ...systemClock, setTimer: (_, fire) => systemClock.setTimer(1, fire) };

for (const command of ['minio', 'weed'] as const) {
  const skip = (command === 'weed' && onlyInSoak.skip) || skipWithoutS3(command);
  describe(`${command}, seed ${testSeed}`, { skip }, () => {
    let server: Served;
    let pathCount = 0;
    before(async () => {
      server = await startS3(command);
    });
    after(() => server[Symbol.asyncDispose]());

    async function storeAt(
      location: string,
      more: BackupAccess = {},
      clock = hasty,
    ): Promise<BackupStore> {
      const { endpoint } = server;
      const access = { endpoint, region: s3Region, credentials: () => s3Keys, ...more };
      return (await openStore({ location, access, option: 'to', clock })).store;
    }

    const random = seededRandom(testSeed);
    backupStoreContract({ test }, async () => {
      // Fewer faults for one request than it has attempts.
      const counts = new Map<string, number>();
      const proxy = await faultyProxy(server, ({ method, url, headers }) => {
        const request = [method, url, headers['content-md5']].join();
        const count = counts.get(request) ?? 0;
        if (count === 2 || random.below(2) === 0) return undefined;
        counts.set(request, count + 1);
        return proxyFaults[random.below(proxyFaults.length)];
      });
      // XML, URLs and signatures each escape some of these characters.
      const location = `s3://${s3Bucket}/R&D <ü> 'a'+b=100%/${pathCount++}`;
      return {
        store: await storeAt(location, { endpoint: proxy.endpoint }),
        other: await storeAt(`${location}/`, { endpoint: proxy.endpoint }),
        dispose: async () => proxy[Symbol.asyncDispose](),
      };
    });

    test('a mistake in the settings gets its advice, and no secret is shown', async () => {
      const at = `s3://${s3Bucket}/mistakes`;
      const wrong = (keys: object) => storeAt(at, { credentials: () => ({ ...s3Keys, ...keys }) });
      const early = { ...hasty, wallMs: () => systemClock.wallMs() - 10_800_000 };
      const cases: [BackupStore, RegExp][] = [
        [await wrong({ accessKeyId: 'nobody' }), /check AWS_ACCESS_KEY_ID/],
        [await wrong({ secretAccessKey: 'wrong-secret' }), /check AWS_SECRET_ACCESS_KEY/],
        [await storeAt(at, {}, early), /clocks .* differ by 3 h/],
      ];
      // SeaweedFS has no regions, and makes a bucket at its first write.
      if (command === 'minio')
        cases.push(
          [await storeAt('s3://missing/path'), /create the bucket missing/],
          [await storeAt(at, { region: 'us-east-2' }), /set AWS_REGION=eu-test-1/],
          [await wrong({ sessionToken: 'wrong-secret' }), /renew AWS_SESSION_TOKEN/],
        );
      for (const [store, advice] of cases)
        for (const attempt of [
          () => store.putIfAbsent('a', new Uint8Array(1), call),
          () => store.get('a', call),
          () => store.list('', { ...call, after: undefined, limit: 1 }),
        ])
          await assert.rejects(attempt, ({ message }: Error) => {
            assert.match(message, advice);
            assert.doesNotMatch(message, /wrong-secret|secret\+key/);
            return true;
          });
    });

    test('a probe tells whether an object is there, also an empty one', async () => {
      const access = { endpoint: server.endpoint, region: s3Region, credentials: () => s3Keys };
      const location = `s3://${s3Bucket}/probes`;
      const { store, probe } = await openStore({ location, access, option: 'to', clock: hasty });
      await store.putIfAbsent('a', Buffer.from('abc'), call);
      await store.putIfAbsent('b', Buffer.of(), call);
      for (const name of 'abc') assert.equal(await probe?.(name, call), name !== 'c');
    });

    test('a listing goes on beyond 1,000 names', onlyInSoak, async () => {
      const store = await storeAt(`s3://${s3Bucket}/many`);
      const names = Array.from({ length: 1_002 }, (_, at) => `a/${1_000 + at}`);
      for (let at = 0; at < names.length; at += 16)
        await Promise.all(
          names.slice(at, at + 16).map((name) => store.putIfAbsent(name, Buffer.of(1), call)),
        );
      const first = await store.list('a/', { ...call, after: undefined, limit: 1_000 });
      const second = await store.list('a/', { ...call, after: first.names.at(-1), limit: 1_000 });
      assert.deepEqual([first.hasMore, second.hasMore], [true, false]);
      assert.deepEqual([...first.names, ...second.names], names);
    });

    test('an object of the largest size is stored, also encrypted', onlyInSoak, async () => {
      const store = await storeAt(`s3://${s3Bucket}/large`, { key: '0f'.repeat(32) });
      const bytes = Buffer.alloc(67_108_864, 'large');
      assert.equal(await store.putIfAbsent('a', bytes, call), true);
      assert.equal(await store.putIfAbsent('a', bytes, call), false);
      for await (const piece of (await store.get('a', call)) ?? [new Uint8Array()])
        assert.ok(bytes.equals(piece));
    });
  });
}
