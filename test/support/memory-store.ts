// A store of backups in memory, whose calls a test can delay, fail and count.

import type { BackupStore } from '../../src/ports/backup-store.ts';
import { compressInline } from './inline-zlib.ts';

// These stores serve tests in virtual time, which does not wait for the thread pool.
compressInline();

export interface MemoryStore extends BackupStore {
  readonly objects: Map<string, Uint8Array>;
}

/** Called before the effect of a call and after it. It may wait, and it may throw. */
export type Hazard = (
  call: keyof BackupStore,
  moment: 'before' | 'after',
  name: string,
) => Promise<void> | void;

/** @param objects shared by the stores of several processes, each with a hazard of its own */
export function memoryStore(
  hazard: Hazard = () => {},
  objects: Map<string, Uint8Array> = new Map(),
): MemoryStore {
  async function run<Result>(
    call: keyof BackupStore,
    name: string,
    effect: () => Result,
  ): Promise<Result> {
    await hazard(call, 'before', name);
    const result = effect();
    await hazard(call, 'after', name);
    return result;
  }
  return {
    objects,
    putIfAbsent: (name, bytes) =>
      run('putIfAbsent', name, () => {
        if (objects.has(name)) return false;
        objects.set(name, new Uint8Array(bytes));
        return true;
      }),
    get: (name) =>
      run('get', name, () => {
        const bytes = objects.get(name);
        return bytes && piecesOf(bytes);
      }),
    list: (prefix, { after = '', limit }) =>
      run('list', prefix, () => {
        const names = [...objects.keys()].filter((name) => name.startsWith(prefix) && name > after);
        return { names: names.sort().slice(0, limit), hasMore: names.length > limit };
      }),
    delete: (name) => run('delete', name, () => void objects.delete(name)),
  };
}

async function* piecesOf(bytes: Uint8Array): AsyncGenerator<Uint8Array, undefined> {
  const middle = bytes.byteLength >> 1;
  yield bytes.slice(0, middle);
  yield bytes.slice(middle);
}
