// The machine of the stored logs of releases 0.10.0 and 0.11.0. It counts the writes of each key.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { KommanderNode, SnapshotData, StateMachine } from '../../../src/index.ts';
import { patient } from './openings.ts';

interface Tally {
  readonly index: number;
  readonly counts: Record<string, number>;
}

export const keys: readonly string[] = Array.from({ length: 24 }, (_, at) => `key-${at}`);

export async function countAt(node: KommanderNode, key: string): Promise<number> {
  const { answer } = await node.route(key).query(Buffer.from(key), patient);
  return Number(Buffer.from(answer).toString());
}

/** With a store that the node opens and deletes. */
export function tallyOnDisk(): StateMachine {
  let file = '';
  const read = (): Tally =>
    existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Tally) : { index: 0, counts: {} };
  return {
    ...tallyIn(read, (tally) => writeFileSync(file, JSON.stringify(tally))),
    openReplicaStore(directory) {
      file = join(directory, 'counts.json');
    },
    closeReplicaStore() {},
    appliedIndex: () => read().index,
  };
}

export function tallyInMemory(): StateMachine {
  let held: Tally = { index: 0, counts: {} };
  return tallyIn(
    () => held,
    (tally) => (held = tally),
  );
}

function tallyIn(read: () => Tally, write: (tally: Tally) => unknown): StateMachine {
  const decode = async (data: SnapshotData): Promise<Tally> =>
    JSON.parse(Buffer.from(await data.bytes()).toString()) as Tally;
  const countsOf = (isKept: (key: string) => boolean) =>
    Object.fromEntries(Object.entries(read().counts).filter(([key]) => isKept(key)));
  return {
    apply(entries) {
      const { index, counts } = read();
      for (const key of entries.map(({ data }) => Buffer.from(data).toString()))
        counts[key] = (counts[key] ?? 0) + 1;
      write({ index: entries.at(-1)?.index ?? index, counts });
    },
    query: (key) => Buffer.from(`${read().counts[Buffer.from(key).toString()] ?? 0}`),
    snapshot: () => Buffer.from(JSON.stringify(read())),
    restore: async (data) => void write(await decode(data)),
    snapshotRange: (range) =>
      Buffer.from(JSON.stringify({ ...read(), counts: countsOf((key) => range.has(key)) })),
    async restoreRange(range, data, _sourceIndex, index = read().index) {
      const added = data && (await decode(data)).counts;
      write({ index, counts: { ...countsOf((key) => !range.has(key)), ...added } });
    },
  };
}
