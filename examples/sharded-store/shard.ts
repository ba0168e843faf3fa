// One partition of the store, in a LevelDB of its own. The row `index` has the last applied entry.
// The row of a key begins with its hash, so that a range of hashes is a range of rows.

import { ClassicLevel } from 'classic-level';
import {
  type CommittedEntry,
  hashOfKey,
  type KeyRange,
  type SnapshotData,
  type StateMachine,
} from 'kommander';

type Hashes = Pick<KeyRange, 'fromHash' | 'endHash'>;

const allHashes = { fromHash: 0, endHash: 2 ** 32 };
const prefixOf = (hash: number) => hash.toString(16).padStart(9, '0');
const rowOf = (key: string) => prefixOf(hashOfKey(key)) + key;
const rowsIn = (range: Hashes) => ({ gte: prefixOf(range.fromHash), lt: prefixOf(range.endHash) });
const lineOf = (row: unknown) => `${JSON.stringify(row)}\n`;
// Every write is synced, because in LevelDB a synced write does not make earlier ones durable.
const synced = { sync: true };

export class Shard implements StateMachine {
  readonly concurrentSnapshots = true;
  db!: ClassicLevel;

  async openReplicaStore(directory: string): Promise<void> {
    this.db = new ClassicLevel(directory);
    await this.db.open();
  }

  closeReplicaStore(): Promise<void> {
    return this.db.close();
  }

  /** Writes the changes and the index in one batch. */
  async apply(entries: readonly CommittedEntry[]): Promise<void> {
    const changes = new Map<string, string | undefined>();
    for (const { index, type, data } of entries) {
      const [key, text] = JSON.parse(Buffer.from(data).toString()) as [string, string];
      const row = rowOf(key);
      const old = async () => (changes.has(row) ? changes.get(row) : await this.db.get(row)) ?? '';
      if (type === 'delete') changes.set(row, undefined);
      else changes.set(row, type === 'append' ? (await old()) + text : text);
      changes.set('index', String(index));
    }
    await this.db.batch(
      [...changes].map(([key, value]) =>
        value === undefined ? { type: 'del', key } : { type: 'put', key, value },
      ),
      synced,
    );
  }

  /** The node drops the entries up to this index from its log, so they must be durable. */
  async appliedIndex(): Promise<number> {
    return Number((await this.db.get('index')) ?? '0');
  }

  async query(key: Uint8Array): Promise<Uint8Array> {
    const value = await this.db.get(rowOf(Buffer.from(key).toString()));
    return Buffer.from(JSON.stringify(value ?? null));
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.snapshotRange(allHashes);
  }

  /** A line for each row. The iterator is made before the first chunk, and sees no later write. */
  async *snapshotRange(range: Hashes): AsyncIterable<Uint8Array> {
    let chunk = lineOf(['index', (await this.db.get('index')) ?? '0']);
    for await (const row of this.db.iterator(rowsIn(range))) {
      chunk += lineOf(row);
      if (chunk.length < 65_536) continue;
      yield Buffer.from(chunk);
      chunk = '';
    }
    yield Buffer.from(chunk);
  }

  /** The index is 0 until all rows are there, so the node repeats a restore that a crash ends. */
  async restore(data: SnapshotData): Promise<void> {
    await this.db.del('index', synced);
    await this.db.put('index', await this.#replace(allHashes, data), synced);
  }

  /** The index in `data` is that of another partition, and is ignored. */
  async restoreRange(
    range: KeyRange,
    data?: SnapshotData,
    _sourceIndex?: number,
    index?: number,
  ): Promise<void> {
    await this.#replace(range, data);
    if (index !== undefined) await this.db.put('index', String(index), synced);
  }

  /** @returns the index in `data` */
  async #replace(range: Hashes, data: SnapshotData | undefined): Promise<string> {
    // `clear` cannot sync, so the rows are deleted in batches.
    const old = this.db.keys(rowsIn(range));
    for (let keys = await old.nextv(4_096); keys.length > 0; keys = await old.nextv(4_096)) {
      const deletions = keys.map((key) => ({ type: 'del' as const, key }));
      await this.db.batch(deletions, synced);
    }
    await old.close();
    const decoder = new TextDecoder();
    let [index, rest] = ['0', ''];
    for await (const chunk of data ?? []) {
      const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n');
      rest = lines.pop() ?? '';
      const rows = new Map(lines.map((line) => JSON.parse(line) as [string, string]));
      index = rows.get('index') ?? index;
      rows.delete('index');
      const puts = [...rows].map(([key, value]) => ({ type: 'put' as const, key, value }));
      await this.db.batch(puts, synced);
    }
    return index;
  }
}
