// A volume or name server that hangs keeps only one thread of Node.js's pool.
// Alone: these tests block the threads that all stores of a process share.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import dns from 'node:dns';
import { closeSync, constants, mkdirSync, openSync, writeFileSync } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  isVolumeHung,
  namesIn,
  noCalls,
  silenceOf,
  storeFailed,
} from '../../src/backup/objects.ts';
import { directoryStore, listingLimits } from '../../src/backup/stores/directory.ts';
import { sharedLookup } from '../../src/backup/stores/s3-lookups.ts';
import { messageOf } from '../../src/base/thrown.ts';
import { stampOf } from '../../src/net/tls/contents.ts';
import { inBackupThread, inCredentialsThread } from '../../src/ports/thread-pool.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { opened } from '../support/backups.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { memoryStore } from '../support/memory-store.ts';
import { lacks } from '../support/needs.ts';
import { newScript, objectsOf } from '../support/scripted-backup.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

function fileCallCount(): number {
  return process.getActiveResourcesInfo().filter((name) => name === 'FSReqPromise').length;
}

test('calls of directories that hang keep one thread, and abandoned ones never begin', {
  skip: lacks('Linux'),
}, async (t) => {
  const root = temporaryDirectory(t);
  const [pipe, file] = [join(root, 'pipe'), join(root, 'file')];
  // Opening a pipe blocks its thread, as every call of a hard NFS mount does without its server.
  execFileSync('mkfifo', [pipe]);
  writeFileSync(file, '');
  const abandon = new AbortController();
  const read = (): Promise<unknown> => directoryStore(root).get('pipe', { signal: abandon.signal });
  const [first, ...others] = Array.from({ length: 8 }, read);
  let isNextOver = false;
  try {
    await new Promise(setImmediate);
    assert.equal(fileCallCount(), 1);
    abandon.abort();
    for (const other of others) await assert.rejects(other, { name: 'AbortError' });
    const call = { signal: new AbortController().signal };
    void directoryStore(root)
      .probe('none', call)
      .then(() => (isNextOver = true));
    assert.ok(await stampOf({ certificateFile: file, keyFile: file, caFile: file }));
    assert.equal(isNextOver, false, 'the first call still has its thread');
  } finally {
    const writer = openSync(pipe, constants.O_RDWR);
    abandon.abort();
    await Promise.allSettled([first, ...others]);
    closeSync(writer);
  }
});

async function collect(names: AsyncIterable<string>): Promise<string[]> {
  const all: string[] = [];
  for await (const name of names) all.push(name);
  return all;
}

/** Begins to list a directory with a folder for each of these letters, one in each turn. */
function listingOf(t: TestContext, folders: string) {
  lowerLimits(t, listingLimits, { turnMs: 0 });
  const root = temporaryDirectory(t);
  for (const folder of folders) {
    mkdirSync(join(root, folder));
    writeFileSync(join(root, folder, '0'), '');
  }
  const script = newScript();
  const store = directoryStore(root);
  const objects = { ...objectsOf(script, store), calls: noCalls() };
  const listing = collect(namesIn(objects, '')).catch(messageOf);
  /** Takes the thread for so long, as an upload does. */
  const occupy = (ms: number): Promise<unknown> => inBackupThread(() => script.clock.run(ms));
  return { objects, listing, occupy, clock: script.clock };
}

test('a listing lets other calls pass four times a second, and not after each folder', async (t) => {
  let nowMs = 0;
  t.mock.method(systemClock, 'monotonicMs', () => nowMs);
  const root = temporaryDirectory(t);
  for (let at = 0; at < 34; at++) mkdirSync(join(root, `${at}`));
  const _onProgress = (): void => {
    nowMs += 25;
  };
  const call = { after: undefined, limit: 9, signal: new AbortController().signal, _onProgress };
  const listing = directoryStore(root).list('', call);
  const passedMs: number[] = [];
  while (passedMs.length < 4) await inBackupThread(async () => passedMs.push(nowMs));
  assert.deepEqual(passedMs, [250, 500, 750, 875]);
  assert.deepEqual(await listing, { names: [], hasMore: false });
});

test('a listing that is abandoned in its turn reads no further folder', async (t) => {
  const root = temporaryDirectory(t);
  mkdirSync(join(root, 'a'));
  const abandon = new AbortController();
  const _onProgress = t.mock.fn(() => abandon.abort());
  const call = { after: undefined, limit: 9, signal: abandon.signal, _onProgress };
  await assert.rejects(directoryStore(root).list('', call), { name: 'AbortError' });
  await inBackupThread(async () => {});
  assert.equal(_onProgress.mock.callCount(), 1);
});

test('a listing that waits between its turns has time while it advances', async (t) => {
  const { objects, listing, occupy, clock } = listingOf(t, 'abcde');
  for (const _ of 'abcde') {
    await occupy(objects.timeoutMs / 4 + 1);
    assert.equal(objects.calls.count, 1, 'the listing is under way');
    assert.equal(silenceOf(objects, clock.monotonicMs()), undefined);
  }
  assert.deepEqual(await listing, ['a/0', 'b/0', 'c/0', 'd/0', 'e/0']);
});

test('a listing that does not advance runs out of time, and an abandoned one ends', async (t) => {
  const { objects, listing, occupy } = listingOf(t, 'ab');
  const abandon = new AbortController();
  const call = { after: undefined, limit: 9, signal: abandon.signal };
  const abandoned = assert.rejects(objects.store.list('', call), { name: 'AbortError' });
  abandon.abort();
  await occupy(objects.timeoutMs);
  assert.match(String(await listing), /has not answered within/);
  await abandoned;
});

test('every node advises a restart while its directory hangs, but not for a bucket (slow)', async (t) => {
  const hanging = Promise.withResolvers<void>();
  const bucket = memoryStore(() => hanging.promise);
  t.after(() => hanging.resolve());
  void inBackupThread(() => hanging.promise);
  for (const to of [temporaryDirectory(t), bucket]) {
    const settings = { tickMs: 100, electionTicks: 5, backup: { to } };
    await using cluster = await opened({ settings });
    // Before the first call runs out of time, and after.
    for (const ms of [40_000, 30_000]) {
      await cluster.run(ms);
      for (const nodeId of cluster.nodeIds) {
        const { findings } = await cluster.drive(cluster.node(nodeId).explain());
        const finding = findings.find(({ cause }) => cause === 'backup-behind') ?? assert.fail();
        assert.equal(/restart/.test(finding.evidence.join()), to !== bucket);
        // Only the shipper has called the store so far.
        if (cluster.node(nodeId).isLeader(0))
          assert.match(finding.nextStep, to === bucket ? /^Remove the cause/ : /again, restart/);
      }
    }
  }
});

test('a directory that answers again, even with an error, calls for no restart', async (t) => {
  const { objects, listing, occupy, clock } = listingOf(t, 'a');
  const isHung = () => isVolumeHung({ ...objects, isDirectory: true }, clock.monotonicMs());
  await occupy(objects.timeoutMs).then(() => listing);
  assert.equal(isHung(), true);
  await namesIn(objects, '').next();
  assert.equal(isHung(), false);
  const { message } = storeFailed({ title: '/mnt', isDirectory: true }, 'EIO', new Error('EIO'));
  assert.doesNotMatch(message, /restart/);
});

test('certificates are not looked at while another call for credentials hangs', async (t) => {
  const path = temporaryDirectory(t);
  const hanging = Promise.withResolvers<void>();
  void inCredentialsThread(() => hanging.promise);
  const countBefore = fileCallCount();
  const stamping = stampOf({ certificateFile: path, keyFile: path, caFile: path });
  const count = fileCallCount() - countBefore;
  hanging.resolve();
  assert.equal(count, 0);
  assert.ok((await stamping)?.includes(String((await stat(path, { bigint: true })).ino)));
});

test('all requests to a bucket share one lookup of its name', async (t) => {
  const answers: ((error: null, addresses: dns.LookupAddress[]) => void)[] = [];
  t.mock.method(dns, 'lookup', (_host: string, _options: object, answer: (typeof answers)[0]) =>
    answers.push(answer),
  );
  const lookUp = (all: boolean): Promise<unknown> =>
    new Promise((resolve) => sharedLookup('bucket.test', { all }, (_, found) => resolve(found)));
  const lookups = [lookUp(true), lookUp(false)];
  const addresses = [{ address: '127.0.0.1', family: 4 }];
  assert.equal(answers.length, 1);
  answers[0]?.(null, addresses);
  assert.deepEqual(await Promise.all(lookups), [addresses, '127.0.0.1']);
  void lookUp(true);
  assert.equal(answers.length, 2, 'no answer is kept');
});

test('a process ends although a call hangs (slow)', { skip: lacks('Linux') }, (t) => {
  const root = temporaryDirectory(t);
  execFileSync('mkfifo', [join(root, 'pipe')]);
  const source = (path: string): string => JSON.stringify(import.meta.resolve(`../../src/${path}`));
  const endOf = (name: string): string | number | null => {
    const program = `
      import { directoryStore } from ${source('backup/stores/directory.ts')};
      import { exitProcess } from ${source('ports/thread-pool.ts')};
      import { systemClock } from ${source('time/system-clock.ts')};
      process.on('SIGTERM', () => {});
      void directoryStore(${JSON.stringify(root)}).probe('${name}', {});
      await exitProcess(systemClock, 0);`;
    const limits = { timeout: 60_000, killSignal: 'SIGKILL' } as const;
    const ended = spawnSync(process.execPath, ['--input-type=module', '-e', program], limits);
    return ended.signal ?? ended.status;
  };
  assert.deepEqual([endOf('none'), endOf('pipe')], [0, 'SIGTERM']);
});
