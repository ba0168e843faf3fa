// A backup of two partitions whose cuts a test queues one by one, for the rules of a single record.
// A base is at the index that is asked for, and each entry is a write of the present time.

import assert from 'node:assert/strict';
import { type Chain, loadChain, tryAppend } from '../../src/backup/chain.ts';
import { type Cuts, newCuts, type TakenCut } from '../../src/backup/cuts.ts';
import type { BackupRecord } from '../../src/backup/format.ts';
import { getRecord } from '../../src/backup/objects.ts';
import type { Origin } from '../../src/backup/origin.ts';
import { draftRecord } from '../../src/backup/records.ts';
import { must } from '../../src/base/assert.ts';
import type { PartitionMap } from '../../src/cluster/partition-map.ts';
import { timestampAt } from '../../src/time/timestamp.ts';
import { type Hazard, type MemoryStore, memoryStore } from './memory-store.ts';
import { sampleLayout } from './sample-backup.ts';
import { newScript, objectsOf, originOf, type Script } from './scripted-backup.ts';

export interface Drafting {
  readonly script: Script;
  readonly origin: Origin;
  readonly store: MemoryStore;
  readonly cuts: Cuts;
  chain: Chain;
  /** Called around each call of the store. */
  hazard: Hazard;
  /** Queues a cut a second after the last, with an index for each partition of the map. */
  cut(indexes: readonly number[], more?: Partial<TakenCut>): TakenCut;
  /** Writes one record, lets the uploads end, and reads the record back. */
  ship(): Promise<BackupRecord>;
  /** Becomes a new shipper, which knows only the store and the memory. */
  reload(): Promise<Chain>;
}

export async function drafting(keepMs = 604_800_000): Promise<Drafting> {
  const script = newScript();
  const { clock } = script;
  const scripted = originOf(script);
  const origin: Origin = {
    ...scripted,
    async pinCopy(wanted, signal) {
      const held = must(await scripted.pinCopy(wanted, signal), 'a script always has a copy');
      return { ...held, index: wanted.index };
    },
    timestampOf: () => timestampAt(clock.wallMs()),
  };
  const store = memoryStore((...call) => rig.hazard(...call));
  const objects = objectsOf(script, store);
  const rig: Drafting = {
    // `reload` sets it below.
    chain: undefined as never,
    ...{ script, origin, store, cuts: newCuts(), hazard: () => undefined },
    cut(indexes, more = {}) {
      clock.stall(1_000);
      const { map = sampleLayout.map } = more;
      const byId = new Map([...map.entries.keys()].map((id, at) => [id, indexes[at] ?? 0]));
      const kept = origin.localState.addCut({
        map,
        indexes: byId,
        timestamp: timestampAt(clock.wallMs()),
      });
      rig.cuts.newestCut = { ...kept, seenNumber: 1, seenMs: 0, sinceMs: undefined, ...more };
      rig.cuts.unwritten.push(rig.cuts.newestCut);
      return rig.cuts.newestCut;
    },
    async ship() {
      const draft = await draftRecord(rig.chain, rig.cuts);
      assert.ok(await tryAppend(rig.chain, draft, must(rig.chain.map, 'a cut has a map')));
      await clock.settle();
      return await getRecord(objects, draft.sequence);
    },
    async reload() {
      rig.chain = await loadChain({ origin, objects, keepMs, intervalMs: 1_000 }, () => {});
      return rig.chain;
    },
  };
  await rig.reload();
  return rig;
}

/** Two records, after which both partitions have a base at index 1 and the entries up to 3. */
export async function begun(keepMs?: number): Promise<Drafting> {
  const rig = await drafting(keepMs);
  for (const index of [1, 3]) {
    rig.cut([index, index]);
    await rig.ship();
  }
  return rig;
}

/** The next map, in which partition 1 has taken the keys of partition 2. */
export function mergedMap(): PartitionMap {
  const { map } = sampleLayout;
  const entry = must(map.entries.get(1), 'the map has two partitions');
  const version = map.version + 1;
  return { ...map, version, entries: new Map([[1, { ...entry, rangeVersion: version }]]) };
}

/** The first and the last record of each span. */
export function rowsOf({ spans }: Pick<BackupRecord, 'spans'>): string {
  return spans.map((span) => `${span.fromSequence}-${span.throughSequence}`).join(' ');
}

/** The index of each partition's base, and of the last entry after it. */
export function logsOf({ bases, tails }: Chain): string {
  return [...bases.values()]
    .map(({ partitionId, index }) => [index, tails.get(partitionId)?.index ?? []].flat().join('-'))
    .join(' ');
}
