// The contract accepts correct machines with stores of their own, and finds the usual mistakes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Bytes, utf8Text } from '../../../base/bytes.ts';
import type { SnapshotData, StateMachine } from '../../../ports/state-machine.ts';
import { stateMachineContract } from './contract.ts';

type Rows = Readonly<Record<string, number>>;

/** Counts each key. Every transaction adds a version of the rows, one of which is `index`. */
function counters(habit: string, first: Rows = {}) {
  const disk = { versions: [first], syncedAt: 0 };
  const rows = (): Rows => disk.versions.at(-1) ?? {};
  const write = (changes: Rows, base = rows()) => void disk.versions.push({ ...base, ...changes });
  const sync = () => {
    disk.syncedAt = disk.versions.length - 1;
  };
  const only = (has: (key: string) => boolean): Rows =>
    Object.fromEntries(Object.entries(rows()).filter(([key]) => key === 'index' || has(key)));
  const read = async (data?: SnapshotData) =>
    JSON.parse(`{${data ? utf8Text(await data.bytes()).slice(1) : ''}}`) as Rows;
  function* linesOf(view: Rows) {
    for (const key of Object.keys(view).sort())
      yield utf8Bytes(`,"${key}":${(habit === 'snapshots the live store' ? rows() : view)[key]}`);
  }
  const machine: StateMachine = {
    apply(entries) {
      if (habit === 'syncs one batch late') sync();
      const next = { ...rows() };
      for (const { type } of entries) next[type] = (next[type] ?? 0) + 1;
      if (habit === 'writes the index in a second transaction') write(next);
      for (const { index } of entries.slice(-1)) write({ ...next, index });
      if (habit === 'syncs batches, but no restore') sync();
    },
    appliedIndex() {
      if (habit.startsWith('syncs')) return disk.versions[disk.syncedAt]?.index ?? 0;
      if (habit !== 'does not sync') sync();
      const { index = 0 } = rows();
      if (habit === 'reports text') return String(index) as never;
      return habit === 'reports the next index' ? index && index + 1 : index;
    },
    concurrentSnapshots: true,
    snapshot: () => linesOf(rows()),
    snapshotRange: (range) => linesOf(only((key) => range.has(key))),
    async restore(data) {
      const old = only(() => false);
      if (habit !== 'does not clear') write({}, habit === 'clears all but the index' ? old : {});
      const all = await read(data);
      if (habit === 'restores the index first') write({ index: all.index ?? 0 });
      write(habit === 'keeps its old index' ? { ...all, ...old } : all);
    },
    async restoreRange(range, data) {
      const [kept, added] = [only((key) => !range.has(key)), await read(data)];
      write(
        habit === "takes the source's index" ? { ...kept, ...added } : { ...added, ...kept },
        {},
      );
    },
  };
  if (habit === 'keeps its rows when it is opened again')
    Object.assign(machine, {
      openReplicaStore: () => undefined,
      closeReplicaStore: () => undefined,
    });
  return { ...machine, disk, rows };
}

async function brokenRules(habit: string): Promise<string> {
  const bodies = new Map<string, () => Promise<void>>();
  stateMachineContract<ReturnType<typeof counters>>(
    { test: (name, body) => bodies.set(name, body) },
    async () => ({
      machine: () => counters(habit),
      command: (random) => ({ type: `key-${random.below(12)}`, data: new Uint8Array() }),
      state: ({ rows }) => ({ ...rows(), index: 0 }),
      reopen: ({ rows }) => counters(habit, habit === 'forgets its store' ? {} : rows()),
      async losePower({ disk }, work) {
        const { syncedAt } = disk;
        await work();
        return disk.versions.slice(syncedAt).map((rows) => counters(habit, rows));
      },
    }),
    { seeds: [1], commandsPerSeed: 30, ranges: true },
  );
  const broken: string[] = [];
  for (const [name, body] of bodies) await body().catch(() => broken.push(name));
  return broken.join('\n');
}

for (const habit of [
  'is synced when asked',
  'syncs one batch late',
  'syncs batches, but no restore',
])
  test(`the contract accepts a store that ${habit}`, async () => {
    assert.equal(await brokenRules(habit), '');
  });

for (const [habit, rule] of Object.entries({
  'writes the index in a second transaction': /power loss during apply/,
  'does not sync': /survives a power loss/,
  'restores the index first': /power loss during restore/,
  'does not clear': /restore replaces everything/,
  'snapshots the live store': /concurrentSnapshots/,
  'clears all but the index': /interrupted restore/,
  'forgets its store': /reopened store/,
  'keeps its rows when it is opened again': /replica returns/,
  'reports text': /never beyond/,
  'reports the next index': /never beyond/,
  'keeps its old index': /that of the restored state/,
  "takes the source's index": /keeps appliedIndex/,
}))
  test(`the contract refuses a machine that ${habit}`, async () => {
    assert.match(await brokenRules(habit), rule);
  });
