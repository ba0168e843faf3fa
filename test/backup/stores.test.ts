// The contract of stores for memory, a directory and encryption, and what only these two promise.

import assert from 'node:assert/strict';
import { mkdir, mkdtemp, open, readdir, rm, truncate, utimes, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { directoryStore } from '../../src/backup/stores/directory.ts';
import { encryptedStore, plainStore } from '../../src/backup/stores/encryption.ts';
import { type BackupStore, storedBytesMax } from '../../src/ports/backup-store.ts';
import { backupStoreContract } from '../../src/testing/contracts/backup-store.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { memoryStore } from '../support/memory-store.ts';

const call = { signal: new AbortController().signal };
const key = '0f'.repeat(32);
const newDirectory = (): Promise<string> => mkdtemp(join(tmpdir(), 'kommander-store-'));

async function read(store: BackupStore, name: string): Promise<string> {
  return Buffer.from(await bytesOfSnapshot((await store.get(name, call)) ?? [])).toString();
}

describe('a store in memory', () => {
  backupStoreContract({ test }, async () => {
    const store = memoryStore();
    return { store, other: plainStore(store) };
  });
});

describe('a directory', () => {
  backupStoreContract({ test }, async () => {
    const directory = await newDirectory();
    const root = join(directory, 'not', 'yet');
    const dispose = () => rm(directory, { recursive: true });
    return { store: directoryStore(root), other: directoryStore(root), dispose };
  });

  async function rootFor(t: TestContext): Promise<string> {
    const root = await newDirectory();
    t.after(() => rm(root, { recursive: true }));
    return root;
  }

  test('the drafts of a crash are removed, and so are empty folders', async (t) => {
    const root = await rootFor(t);
    const [old = '', young = ''] = ['a', 'b'].map((each) => join(root, '.drafts', each.repeat(32)));
    await mkdir(join(root, '.drafts'));
    for (const path of [old, young]) await writeFile(path, 'half');
    await utimes(old, 1_000, 1_000);
    const store = directoryStore(root);
    for (const _ of [1, 2]) await store.putIfAbsent('a/b/c', Buffer.of(1), call);
    await store.delete('a/b/c', call);
    const left = await readdir(root, { recursive: true });
    assert.deepEqual(left.sort(), ['.drafts', join('.drafts', 'b'.repeat(32))]);
  });

  test('a directory that has had objects is not made again, nor filled under its mount point', async (t) => {
    const root = join(await rootFor(t), 'mounted');
    const [writer, reader] = [directoryStore(root), directoryStore(root)];
    await writer.putIfAbsent('a/b', Buffer.of(1), call);
    await reader.list('a/', { ...call, after: undefined, limit: 1 });
    await rm(root, { recursive: true });
    await assert.rejects(writer.putIfAbsent('a/c', Buffer.of(1), call), /is it mounted/);
    await mkdir(root);
    await assert.rejects(reader.putIfAbsent('a/c', Buffer.of(1), call), /is it mounted/);
    assert.deepEqual(await readdir(root), []);
  });

  test('a write syncs its file and its folders, also those of a failed attempt', async (t) => {
    const root = await rootFor(t);
    await using sample = await open(root);
    const synced: string[] = [];
    let failsAt = 2;
    const prototype = Object.getPrototypeOf(sample) as typeof sample;
    t.mock.method(prototype, 'sync', async function (this: typeof sample) {
      if (--failsAt === 0) throw new Error('no sync');
      synced.push((await this.stat()).isFile() ? 'file' : 'folder');
    });
    const store = directoryStore(join(root, 'x', 'y'));
    await assert.rejects(store.putIfAbsent('a/b', Buffer.of(1), call), /no sync/);
    synced.length = 0;
    assert.equal(await store.putIfAbsent('a/b', Buffer.of(1), call), false);
    // The folders a, y and x, and the one that was there before.
    assert.deepEqual(synced, ['file', 'folder', 'folder', 'folder', 'folder']);
  });

  test('a file that is too large for an object is not read', async (t) => {
    const root = await rootFor(t);
    await writeFile(join(root, 'a'), '');
    await truncate(join(root, 'a'), storedBytesMax + 1);
    await assert.rejects(directoryStore(root).get('a', call), /no backup wrote it/);
  });
});

describe('encryption', () => {
  backupStoreContract({ test }, async () => {
    const store = memoryStore();
    const inBase64 = `${Buffer.from(key, 'hex').toString('base64')}\n`;
    return { store: encryptedStore(store, key), other: encryptedStore(store, inBase64) };
  });

  test('stored bytes stay readable', async () => {
    const bare = memoryStore();
    bare.objects.set(
      'a/b',
      Buffer.from(
        '4b4d4452454e430126e606fe824ca1a81cc2461531bdcd9512d9cfe7694dd5cc63c97430784887609040b6c9af8f528895d0786db3f9',
        'hex',
      ),
    );
    assert.equal(await read(encryptedStore(bare, key), 'a/b'), 'golden');
  });

  test('an object shows nothing, and fails when it is changed, cut or renamed', async () => {
    const bare = memoryStore();
    const store = encryptedStore(bare, key);
    const stored = async (): Promise<Buffer> => {
      await store.delete('a', call);
      await store.putIfAbsent('a', Buffer.from('private'), call);
      return Buffer.from(bare.objects.get('a') ?? []);
    };
    const [bytes, again] = [await stored(), await stored()];
    assert.ok(!bytes.includes('private'));
    assert.notDeepEqual(bytes.subarray(32), again.subarray(32));
    bare.objects.set('b', bytes);
    await assert.rejects(read(store, 'b'), { code: 'BACKUP_CORRUPT', message: /b was changed or/ });
    for (let at = 0; at < bytes.byteLength; at++)
      for (const spoiled of [
        new Uint8Array(bytes).with(at, bytes.readUInt8(at) ^ 1),
        bytes.subarray(0, at),
      ]) {
        bare.objects.set('a', spoiled);
        await assert.rejects(read(store, 'a'), { code: /^(?:BACKUP_CORRUPT|INVALID_OPTION)$/ });
      }
  });

  test('a wrong, a missing and a needless key are told apart', async () => {
    const bare = memoryStore();
    await encryptedStore(bare, key).putIfAbsent('secret', Buffer.of(1), call);
    await plainStore(bare).putIfAbsent('open', Buffer.of(1), call);
    const cases: [BackupStore, string, RegExp][] = [
      [encryptedStore(bare, 'f0'.repeat(32)), 'secret', /key is not the one/],
      [plainStore(bare), 'secret', /key is missing, but secret is encrypted/],
      [encryptedStore(bare, key), 'open', /key is given, but open is not encrypted/],
    ];
    for (const [store, name, message] of cases)
      await assert.rejects(read(store, name), { code: 'INVALID_OPTION', message });
  });

  test('an object without an end is given up', async () => {
    const piece = new Uint8Array(1_048_576);
    async function* endless(): AsyncGenerator<Uint8Array> {
      for (;;) yield piece;
    }
    const store = encryptedStore({ ...memoryStore(), get: async () => endless() }, key);
    await assert.rejects(read(store, 'a'), { code: 'BACKUP_CORRUPT', message: /has more than/ });
  });
});
