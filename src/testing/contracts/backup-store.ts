// The contract of `BackupStore`, as tests for any runner: `backupStoreContract({ test }, factory)`.

import assert from 'node:assert/strict';
import { seededRandom } from '../../base/random.ts';
import type { BackupStore, StoreCall } from '../../ports/backup-store.ts';
import { bytesOfSnapshot } from '../snapshot-bytes.ts';
import { type ContractRunner, rulesOf } from './runner.ts';

/** An empty store to try out. */
export interface BackupStoreSubject {
  readonly store: BackupStore;
  /** The same objects, as another process reaches them. */
  readonly other: BackupStore;
  dispose?(): Promise<void>;
}

/** @param open makes a fresh subject for each test */
export function backupStoreContract(
  runner: ContractRunner,
  open: () => Promise<BackupStoreSubject>,
): void {
  const rule = rulesOf(runner, open);
  const call: StoreCall = { signal: new AbortController().signal };
  const read = async (store: BackupStore, name: string): Promise<Buffer | undefined> => {
    const pieces = await store.get(name, call);
    return pieces && Buffer.from(await bytesOfSnapshot(pieces));
  };
  const all = { ...call, after: undefined, limit: 1_000 };

  rule('an empty store has no object, and deletes none', async ({ store }) => {
    assert.equal(await read(store, 'a/b'), undefined);
    await store.delete('a/b', call);
    assert.deepEqual(await store.list('', all), { names: [], hasMore: false });
  });

  rule('an object comes back as it was written, in any process', async ({ store, other }) => {
    const random = seededRandom(1);
    const noise = Buffer.from(Array.from({ length: 1_021 }, () => random.below(256)));
    for (const size of [0, 1, 1_200_000]) {
      const name = `${'long-'.repeat(36)}/a/b/${size}`;
      const bytes = Buffer.alloc(size + 2, noise).subarray(1, -1);
      await store.putIfAbsent(name, bytes, call);
      assert.ok((await read(other, name))?.equals(bytes), `an object of ${size} bytes`);
    }
  });

  rule('an object is never overwritten', async ({ store, other }) => {
    await store.putIfAbsent('a', Buffer.from('first'), call);
    assert.equal(await other.putIfAbsent('a', Buffer.from('second'), call), false);
    assert.equal(String(await read(store, 'a')), 'first');
  });

  rule('of concurrent writes to one name, one has an effect', async ({ store, other }) => {
    const texts = ['0', '1', '2', '3', '4', '5'].map((digit) => digit.repeat(20_000));
    const results = await Promise.all(
      texts.map((text, at) => (at % 2 ? store : other).putIfAbsent('a/b', Buffer.from(text), call)),
    );
    const stored = String(await read(store, 'a/b'));
    assert.ok(texts.includes(stored), 'the object is one of those that were written');
    // Even the winner may get `false`: it may have retried its request, and found its own object.
    assert.ok(
      texts.every((text, at) => !results[at] || text === stored),
      'only the winner is told so',
    );
  });

  rule('the pieces of an object belong to the caller', async ({ store }) => {
    await store.putIfAbsent('a', Buffer.from('kept'), call);
    for await (const piece of (await store.get('a', call)) ?? []) piece.fill(0);
    assert.equal(String(await read(store, 'a')), 'kept');
  });

  rule('names are listed in order, by prefix, after any name, in pages', async (subject) => {
    const names = ['a/0', 'a/1/x', 'a/1/y', 'a/10', 'a/2', 'ab/0', 'b'];
    for (const name of names.toReversed())
      await subject.store.putIfAbsent(name, Buffer.from(name), call);
    const cases = [
      ...['', 'a', 'a/', 'a/1', 'a/1/', 'c/'].map((prefix) => ({ prefix, after: undefined })),
      ...['a/0', 'a/1/x', 'a/11', 'a/2', 'b'].map((after) => ({ prefix: 'a/', after })),
      { prefix: 'ab/', after: 'a/0' },
    ];
    for (const { prefix, after } of cases)
      for (const limit of [1, 3]) {
        const wanted = names.filter((name) => name.startsWith(prefix) && name > (after ?? ''));
        assert.deepEqual(
          await subject.other.list(prefix, { ...call, after, limit }),
          { names: wanted.slice(0, limit), hasMore: wanted.length > limit },
          `${limit} of "${prefix}" after ${after}`,
        );
      }
  });

  rule('a deleted object is gone, its neighbours stay, and its name is free', async (subject) => {
    const { store, other } = subject;
    for (const name of ['a/b/c', 'a/d']) await store.putIfAbsent(name, Buffer.from('old'), call);
    await store.delete('a/b/c', call);
    assert.equal(await read(other, 'a/b/c'), undefined);
    assert.deepEqual((await other.list('', all)).names, ['a/d']);
    await other.putIfAbsent('a/b/c', Buffer.from('new'), call);
    assert.equal(String(await read(store, 'a/b/c')), 'new');
  });
}
