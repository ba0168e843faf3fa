// A continuous backup without a cluster, for tests that need many records. The backup's own code
// makes and keeps the objects. A script stands in for the one partition, and takes the cuts.

import assert from 'node:assert/strict';
import { type Chain, loadChain, tryAppend } from '../../src/backup/chain.ts';
import { newCuts, takeNextCut } from '../../src/backup/cuts.ts';
import type { KeptCut, Memory, Summary } from '../../src/backup/memory.ts';
import type { Objects } from '../../src/backup/objects.ts';
import type { Origin } from '../../src/backup/origin.ts';
import { draftRecord } from '../../src/backup/records.ts';
import { runMaintenance } from '../../src/backup/upkeep.ts';
import { must } from '../../src/base/assert.ts';
import { genesisState } from '../../src/cluster/system-state.ts';
import { openSource } from '../../src/offline/backup/open-backup.ts';
import { checkedContents } from '../../src/offline/backup/source.ts';
import type { BackupStore } from '../../src/ports/backup-store.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { type Entry, EntryKind, payloadOf, proposedEntry } from '../../src/raft/types.ts';
import { type VirtualClock, virtualClock } from '../../src/testing/virtual-clock.ts';
import { timestampAt } from '../../src/time/timestamp.ts';

/** What outlasts a shipper. Entry n has the text `write n`, and a state has its own index. */
export interface Script {
  readonly clock: VirtualClock;
  readonly clusterId: string;
  /** The time of each write, by its index less 1. */
  readonly timesMs: number[];
  /** The names of the events, and of the objects that were found missing. */
  readonly told: string[];
  /** Entries are padded to this length. */
  entryBytes: number;
  nameCount: number;
}

export interface ScriptedShipper extends Disposable {
  readonly chain: Chain;
  /** Stores one more write in a record of its own, and then lets time pass. */
  write(afterMs?: number): Promise<void>;
  /** Starts the sweeps and the merging. */
  keepUp(): void;
}

export function newScript(clusterId = 'scripted'): Script {
  const clock = virtualClock();
  return { clock, clusterId, timesMs: [], told: [], entryBytes: 0, nameCount: 0 };
}

/** Calls of `store` that fail at once. */
export function objectsOf(
  { clock }: Script,
  store: BackupStore,
  signal: AbortSignal = new AbortController().signal,
): Objects {
  return { store, title: 'the store', clock, timeoutMs: 60_000, signal, mayRetry: () => false };
}

/** Continues whatever backup the store has. */
export async function scriptedShipper(
  script: Script,
  store: BackupStore,
  keepMs = 604_800_000,
): Promise<ScriptedShipper> {
  const { clock, timesMs, told } = script;
  const stopping = new AbortController();
  const origin = originOf(script);
  const objects = objectsOf(script, store, stopping.signal);
  const chain = await loadChain({ origin, objects, keepMs, intervalMs: 1_000 }, () => {});
  const cuts = newCuts();
  return {
    chain,
    async write(afterMs = 1_000) {
      timesMs.push(clock.wallMs());
      await takeNextCut(origin, cuts, stopping.signal);
      const draft = await draftRecord(chain, cuts);
      assert.ok(await tryAppend(chain, draft, must(chain.map, 'a cut has a map')));
      await clock.run(afterMs);
    },
    keepUp: () => void runMaintenance(chain, (name) => void told.push(name)),
    [Symbol.dispose]: () => stopping.abort(),
  };
}

/** The cluster of a script, on any clock. */
export function originOf(script: Omit<Script, 'clock'> & { readonly clock: Clock }): Origin {
  const { clock, clusterId, timesMs, told } = script;
  const { map } = genesisState(new Map([['a', undefined]]), 1);
  const now = (): number => timestampAt(clock.wallMs());
  const entryAt = (index: number): Entry => {
    const bytes = Buffer.from(`write ${index}`.padEnd(script.entryBytes));
    return { ...proposedEntry(EntryKind.normal, bytes), index, term: 1 };
  };
  return {
    clock,
    clusterId,
    localState: newMemory(),
    observe: ({ name }) => void told.push(name),
    uniqueSuffix: () => String(++script.nameCount),
    isForeignName: () => false,
    surveyMembers: async () => 0,
    isOutdated: () => false,
    predatesEdit: () => false,
    versions: async () => new Map(),
    systemPosition: () => ({ index: 1, term: 1, timestamp: now(), gaps: [] }),
    takeCut: async () => ({ map, indexes: new Map([[1, timesMs.length]]), timestamp: now() }),
    async pinCopy() {
      const index = timesMs.length;
      const bytes = Buffer.from(String(index));
      const parts = [{ name: 'machine', byteLength: bytes.byteLength }];
      return {
        ...{ index, term: 1, timestamp: now(), gaps: [], machineVersion: 0 },
        content: { kind: 'state', machineIndex: index, parts },
        async *chunks() {
          yield { bytes };
        },
        release() {},
      };
    },
    async *entries({ afterIndex, throughIndex }) {
      yield Array.from({ length: throughIndex - afterIndex }, (_, at) =>
        entryAt(afterIndex + 1 + at),
      );
    },
    timestampOf: ({ index }) => timestampAt(timesMs[index - 1] ?? 0),
  };
}

/** It remembers only the last cut. */
function newMemory(): Memory {
  let summary: Summary = { marks: [], storedStamp: { term: 0, count: 0 }, needs: undefined };
  let cuts: KeptCut[] = [];
  return {
    summary: () => summary,
    updateSummary(changes) {
      summary = { ...summary, ...changes };
    },
    cuts: () => cuts,
    addCut(cut) {
      const kept = { ...cut, stamp: { term: 1, count: (cuts[0]?.stamp.count ?? 0) + 1 } };
      cuts = [kept];
      return kept;
    },
    sync: async () => {},
    mergeFromPeers: async () => ({ destinations: new Map(), isMajority: true }),
  };
}

/** Reads all that a restore reads, checks each entry, and gives the number of writes restored. */
export async function restoredCount(from: BackupStore, atMs?: number): Promise<number> {
  const { source } = await openSource({ from, at: atMs === undefined ? atMs : new Date(atMs) });
  let count = 0;
  for await (const content of checkedContents(source)) {
    if ('pieces' in content)
      for await (const piece of content.pieces ?? []) count = Number(Buffer.from(piece).toString());
    else
      for (const entry of content.entries)
        assert.equal(Buffer.from(payloadOf(entry)).toString().trimEnd(), `write ${++count}`);
  }
  return count;
}
