// The rules of the state machine contract for a store of the machine's own (`appliedIndex`). The
// node skips the entries up to that index and drops them from its log, so a wrong index repeats or
// loses writes. An index may lag, because the store need not have synced.

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { hashEnd, keyRange } from '../../../cluster/hash-ranges.ts';
import type { CommittedEntry, SnapshotData } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { shown } from '../../determinism/differences.ts';
import { snapshotDataOf } from '../../snapshot-bytes.ts';
import {
  applied,
  type Bench,
  type MachineUnderTest,
  type Rule,
  restoreOf,
  snapshotOf,
} from './bench.ts';

/** The entries of a rule that opens a store for each moment of a crash. */
const crashEntriesMax = 24;
const batchLength = 4;

type States = ReadonlyMap<LogIndex, unknown>;
type StoreRule = (
  name: string,
  body: (bench: Bench, tested: MachineUnderTest) => Promise<void>,
) => void;

export function defineStores(anyRule: Rule, hasRanges: boolean): void {
  const rule: StoreRule = (name, body) =>
    anyRule(name, async (bench) => {
      const tested = await bench.newMachine();
      if (tested.machine.appliedIndex !== undefined) await body(bench, tested);
    });
  defineIndexes(rule);
  if (hasRanges) defineRangeIndexes(rule);
  defineReopening(rule);
  definePowerLosses(rule);
}

function defineIndexes(rule: StoreRule): void {
  rule('appliedIndex never falls, and is never beyond the last entry', async (bench, tested) => {
    assert.equal(await indexOf(tested), 0, 'appliedIndex() of an empty store is 0');
    await applyAndAsk(tested, bench.entries());
  });

  rule('after a restore, appliedIndex is that of the restored state', async (bench, tested) => {
    const entries = bench.entries();
    const { index: oldIndex, hasLagged } = await applyAndAsk(tested, entries);
    const later = bench.otherEntries();
    const snapshot = await snapshotOf((await applied(bench, [later])).machine);
    await restoreOf(tested.machine, snapshot);
    const index = await indexOf(tested);
    const message = `appliedIndex() is ${index} after the restore of a snapshot of entry ${lastIndexOf(later)}: put the index into the snapshot, and store it in restore()`;
    assert.ok(index <= lastIndexOf(later), message);
    if (index > oldIndex || hasLagged) return;
    // A store may sync each batch, but not its restore. Its snapshots then show the new index.
    const moved = later.map((entry) => ({ ...entry, index: entry.index + 1 }));
    const isSame = async ({ machine }: MachineUnderTest): Promise<boolean> =>
      Buffer.compare(await snapshotOf(machine), snapshot) === 0;
    assert.ok((await isSame(tested)) && !(await isSame(await applied(bench, [moved]))), message);
  });
}

function defineRangeIndexes(rule: StoreRule): void {
  rule('a split or merge keeps appliedIndex, or makes it its own entry', async (bench, tested) => {
    const lower = keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key');
    const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
    const source = await applied(bench, [bench.otherEntries()]);
    await source.machine.restoreRange?.(lower, undefined);
    const sourceIndex = lastIndexOf(bench.otherEntries()) + 1;
    await tested.apply(bench.entries());
    let index = lastIndexOf(bench.entries());
    for (const data of [undefined, snapshotDataOf(await snapshotOf(source.machine))]) {
      const before = await indexOf(tested);
      index += 1;
      await tested.machine.restoreRange?.(
        upper,
        data,
        data && sourceIndex,
        index,
        data && index * 4_096,
      );
      const after = await indexOf(tested);
      assert.ok(
        before <= after && after <= index,
        `restoreRange() at entry ${index} has moved appliedIndex() from ${before} to ${after}: the index in its data belongs to another log`,
      );
    }
  });
}

function defineReopening(rule: StoreRule): void {
  rule(
    'a machine whose replica returns begins anew in an empty directory',
    async (bench, tested) => {
      if (tested.machine.openReplicaStore === undefined) return;
      const entries = bench.entries().slice(0, crashEntriesMax);
      await tested.apply(entries);
      await tested.replaceStore();
      const advice = 'openReplicaStore() must forget all that came from the former store';
      assert.equal(await indexOf(tested), 0, advice);
      await tested.apply(entries);
      assert.deepEqual(
        await tested.state(),
        await (await applied(bench, [entries])).state(),
        advice,
      );
    },
  );

  rule('a reopened store has the state of its appliedIndex, and goes on', async (bench, first) => {
    if (first.reopen === undefined) return;
    const entries = bench.entries().slice(0, crashEntriesMax);
    const states = await statesOf(bench, entries);
    let tested = first;
    let index = 0;
    for (const batch of batchesOf(entries)) {
      await tested.apply(
        entries.filter((each) => each.index > index && each.index <= lastIndexOf(batch)),
      );
      const reportedIndex = await indexOf(tested);
      tested = (await tested.reopen?.()) ?? tested;
      index = await checkState(tested, states, 'after reopening');
      assert.ok(
        index >= reportedIndex,
        `reopening has moved appliedIndex() from ${reportedIndex} to ${index}`,
      );
    }
  });

  rule(
    'an interrupted restore leaves one of the two states, or the index 0',
    async (bench, first) => {
      if (first.reopen === undefined) return;
      const { entries, snapshot, states } = await restoreCase(bench);
      for (const share of [0, 0.5, 0.9, 1]) {
        const tested = await applied(bench, [entries]);
        await Promise.allSettled([
          (async () => tested.machine.restore?.(cutOff(snapshot, share)))(),
        ]);
        await checkRestoring((await tested.reopen?.()) ?? tested, states);
      }
    },
  );
}

function definePowerLosses(rule: StoreRule): void {
  rule('a power loss during apply leaves the state of appliedIndex', async (bench, tested) => {
    if (tested.losePower === undefined) return;
    const entries = bench.entries().slice(0, crashEntriesMax);
    const states = await statesOf(bench, entries);
    const work = async (): Promise<void> => {
      for (const batch of batchesOf(entries)) await tested.apply(batch);
    };
    for (const survivor of await tested.losePower(work))
      await checkState(
        survivor,
        states,
        'write the index in the transaction of the changes: after a power loss',
      );
  });

  rule('what appliedIndex has reported survives a power loss', async (bench, tested) => {
    if (tested.losePower === undefined) return;
    for (const batch of batchesOf(bench.entries().slice(0, crashEntriesMax))) {
      await tested.apply(batch);
      const reportedIndex = await indexOf(tested);
      for (const survivor of await tested.losePower(async () => {}))
        assert.ok(
          (await indexOf(survivor)) >= reportedIndex,
          `appliedIndex() has reported entry ${reportedIndex}, which a power loss takes: sync the store before it returns`,
        );
    }
  });

  rule(
    'a power loss during restore leaves one of the two states, or the index 0',
    async (bench, tested) => {
      if (tested.losePower === undefined) return;
      const { entries, snapshot, states } = await restoreCase(bench);
      await tested.apply(entries);
      const work = () => restoreOf(tested.machine, snapshot, Math.ceil(snapshot.byteLength / 4));
      for (const survivor of await tested.losePower(work)) await checkRestoring(survivor, states);
    },
  );
}

async function indexOf({ machine }: MachineUnderTest): Promise<LogIndex> {
  const index = await machine.appliedIndex?.(0);
  assert.ok(
    index !== undefined && Number.isSafeInteger(index) && index >= 0,
    `appliedIndex() returned ${shown(index)}; it must be a log index, or 0`,
  );
  return index;
}

/** Applies the entries in batches, and checks the index after each. */
async function applyAndAsk(tested: MachineUnderTest, entries: readonly CommittedEntry[]) {
  let [index, hasLagged] = [0, false];
  for (const batch of batchesOf(entries)) {
    await tested.apply(batch);
    const [before, lastIndex] = [index, lastIndexOf(batch)];
    index = await indexOf(tested);
    assert.ok(
      before <= index && index <= lastIndex,
      `appliedIndex() was ${before}, and is ${index} after entry ${lastIndex}`,
    );
    assert.ok(
      index === 0 || entries.some((each) => each.index === index),
      `appliedIndex() is ${index}, which no entry had`,
    );
    hasLagged ||= index < lastIndex;
  }
  return { index, hasLagged };
}

/** The state before the entries, and after each, by index. */
async function statesOf(bench: Bench, entries: readonly CommittedEntry[]): Promise<States> {
  const model = await bench.newMachine();
  const states = new Map([[0, await model.state()]]);
  for (const entry of entries) {
    await model.apply([entry]);
    states.set(entry.index, await model.state());
  }
  return states;
}

async function restoreCase(bench: Bench) {
  const entries = bench.entries().slice(0, crashEntriesMax);
  const later = bench.otherEntries().slice(0, crashEntriesMax);
  const snapshot = await snapshotOf((await applied(bench, [later])).machine);
  const states = new Map([...(await statesOf(bench, entries)), ...(await statesOf(bench, later))]);
  return { entries, snapshot, states };
}

async function checkState(
  tested: MachineUnderTest,
  states: States,
  when: string,
): Promise<LogIndex> {
  const index = await indexOf(tested);
  assert.ok(
    states.has(index) && isDeepStrictEqual(await tested.state(), states.get(index)),
    `${when}, appliedIndex() is ${index}, but the store has another state`,
  );
  return index;
}

async function checkRestoring(tested: MachineUnderTest, states: States): Promise<void> {
  if ((await indexOf(tested)) > 0)
    await checkState(
      tested,
      states,
      'delete the index first, and write it last: after an interrupted restore',
    );
}

/** A snapshot whose disk fails after a share of its bytes, unless that share is all. */
function cutOff(snapshot: Uint8Array, share: number): SnapshotData {
  if (share === 1) return snapshotDataOf(snapshot);
  const failure = new Error('the contract has interrupted this restore');
  return {
    byteLength: snapshot.byteLength,
    async *[Symbol.asyncIterator]() {
      yield* snapshotDataOf(snapshot.subarray(0, Math.floor(share * snapshot.byteLength)));
      throw failure;
    },
    bytes: () => Promise.reject(failure),
  };
}

function* batchesOf(entries: readonly CommittedEntry[]): Generator<CommittedEntry[]> {
  for (let at = 0; at < entries.length; at += batchLength)
    yield entries.slice(at, at + batchLength);
}

function lastIndexOf(entries: readonly CommittedEntry[]): LogIndex {
  return entries.at(-1)?.index ?? 0;
}
