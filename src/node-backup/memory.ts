// Keeps this node's copy of the continuous backup's metadata, called its "memory". One node, the
// shipper, takes cuts (recovery points) and uploads them in numbered records. Any node may have to
// take over from it, even while the backup's store is down. So every node remembers:
// - a summary, which identifies the last record uploaded, and the last cut in it (`storedStamp`);
// - the cuts that are not uploaded yet.
//
// `localState` is the copy in RAM, and `persistedState` the one on disk. Only the shipper adds to
// the memory, and it gives each change a rising stamp (its term and a counter). So two nodes'
// copies are merged by keeping the later summary and the cuts of both. The memory is not kept in a
// Raft log: a write there would wake a partition.

import type { Cut, KeptCut, Stamp, Summary } from '../backup/memory.ts';
import { assert } from '../base/assert.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { isDiskFull, storeMetaLazily } from '../node/replica/index.ts';
import type { Term } from '../raft/types.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import { changedMeta, cutsPerPage } from './memory-format.ts';
import type { Continuous, Remembered, StampedSummary } from './state.ts';

/**
 * Limits of the remembered cuts. Their weight estimates their size: each index counts 1, and each
 * map entry `weightOfMapEntry`. Beyond a limit the cuts are thinned: a day's outage leaves one cut
 * every four seconds.
 */
export const memoryLimits = { cutsMax: 28_800, weightMax: 1_000_000 } as const;
const weightOfMapEntry = 8;

/** Negative if `one` is the earlier. */
export function compareStamps(one: Stamp, other: Stamp): number {
  return one.term - other.term || one.count - other.count;
}

/** @param term of partition 0, in which this node ships */
function nextStamp({ summary, cuts }: Remembered, term: Term): Stamp {
  const { stamp = summary.stamp } = cuts.at(-1) ?? {};
  const last = compareStamps(stamp, summary.stamp) > 0 ? stamp : summary.stamp;
  return { term: Math.max(term, last.term), count: last.count + 1 };
}

/** Remembers a cut that this node has just taken. */
export function rememberCut(api: Api, continuous: Continuous, cut: Cut, term: Term): KeptCut {
  const { localState } = continuous;
  const { indexes, timestamp } = cut;
  const map = localState.maps.find(({ version }) => version === cut.map.version) ?? cut.map;
  const kept = { map, indexes, timestamp, stamp: nextStamp(localState, term) };
  remember(api, continuous, { summary: localState.summary, cuts: [...localState.cuts, kept] });
  return kept;
}

/** Changes the summary. Its new stamp makes it replace the summaries of the other nodes. */
export function noteSummary(
  api: Api,
  continuous: Continuous,
  changes: Partial<Summary>,
  term: Term,
): void {
  const { localState } = continuous;
  const summary = { ...localState.summary, ...changes, stamp: nextStamp(localState, term) };
  remember(api, continuous, { summary, cuts: localState.cuts });
}

/** Adds what a peer remembers. */
export function mergeMemory(
  api: Api,
  continuous: Continuous,
  peerMemory: { readonly summary: StampedSummary; readonly cuts: readonly KeptCut[] },
): void {
  const local = continuous.localState;
  const isLater = compareStamps(peerMemory.summary.stamp, local.summary.stamp) > 0;
  if (!isLater && peerMemory.cuts.length === 0) return;
  // The sort is stable, so of two equal cuts this node's stays.
  const cuts = [...local.cuts, ...peerMemory.cuts]
    .sort((a, b) => compareStamps(a.stamp, b.stamp))
    .filter((cut, at, all) => at === 0 || compareStamps((all[at - 1] ?? cut).stamp, cut.stamp) < 0);
  remember(api, continuous, { summary: isLater ? peerMemory.summary : local.summary, cuts });
}

function remember(api: Api, continuous: Continuous, next: Omit<Remembered, 'maps'>): void {
  const { localState, persistedState } = continuous;
  const { summary } = next;
  assert(compareStamps(summary.stamp, localState.summary.stamp) >= 0, 'a summary never goes back');
  const cuts = thinToLimits(unstoredCuts(next));
  continuous.localState = withMaps({ summary, cuts }, localState);
  // On a full disk, only the summary is written: the cuts would use up the log's reserved disk
  // space.
  continuous.persistedState = isDiskFull(api.replicas)
    ? { ...persistedState, summary }
    : withMaps(
        { summary, cuts: cutsToWrite(persistedState, continuous.localState) },
        persistedState,
      );
  for (const [key, value] of changedMeta(persistedState, continuous.persistedState))
    storeMetaLazily(api.replicas, key, value);
}

/** The cuts that no record in the backup's store has yet. */
export function unstoredCuts({ summary, cuts }: Omit<Remembered, 'maps'>): readonly KeptCut[] {
  return cuts.filter(({ stamp }) => compareStamps(stamp, summary.storedStamp) > 0);
}

/**
 * Adds the partition maps that the cuts use. Without any cut, the last map stays, because the next
 * cut will probably have it too.
 */
function withMaps(next: Omit<Remembered, 'maps'>, former: Remembered): Remembered {
  return { ...next, maps: next.cuts.length === 0 ? former.maps.slice(-1) : mapsOf(next.cuts) };
}

/**
 * The cuts to keep on disk, where they are stored in pages of `cutsPerPage`. After an outage there
 * are many, and the shipper uploads the oldest first. Removing those from the front would shift all
 * others, and so rewrite every page for each uploaded record. So uploaded cuts stay on disk until
 * the remaining ones fit into one page, or they themselves exceed the limits.
 */
function cutsToWrite(written: Remembered, { summary, cuts }: Remembered): readonly KeptCut[] {
  if (cuts.length <= cutsPerPage) return cuts;
  const stored = written.cuts.filter(({ stamp }) => compareStamps(stamp, summary.storedStamp) <= 0);
  return shareOfLimits(stored) > 1 ? cuts : [...stored, ...cuts];
}

/** The maps of the cuts, one for each map version. */
export function mapsOf(cuts: readonly KeptCut[]): PartitionMap[] {
  const maps = new Map<number, PartitionMap>();
  for (const { map } of cuts) if (!maps.has(map.version)) maps.set(map.version, map);
  return [...maps.values()];
}

/** Thins the cuts evenly, and to well below the limits, because each thinning rewrites them all. */
function thinToLimits(cuts: readonly KeptCut[]): readonly KeptCut[] {
  if (shareOfLimits(cuts) <= 1) return cuts;
  let thinned = cuts;
  for (let spacingMs = 2_000; shareOfLimits(thinned) > 0.75 && thinned.length > 2; spacingMs *= 2)
    thinned = thinToSpacing(thinned, spacingMs);
  return thinned;
}

/** The share of the limits that the cuts take. */
function shareOfLimits(cuts: readonly KeptCut[]): number {
  let weight = 0;
  for (const { indexes } of cuts) weight += indexes.size;
  for (const { entries } of mapsOf(cuts)) weight += weightOfMapEntry * entries.size;
  return Math.max(cuts.length / memoryLimits.cutsMax, weight / memoryLimits.weightMax);
}

/**
 * Leaves out each cut without which its neighbours are at most `spacingMs` apart, give or take the
 * time that a cut takes. The first and the last stay.
 */
function thinToSpacing(cuts: readonly KeptCut[], spacingMs: number): KeptCut[] {
  let keptMs = 0;
  return cuts.filter((cut, at) => {
    const next = cuts[at + 1];
    const distanceMs = next === undefined ? Infinity : timestampWallMs(next.timestamp) - keptMs;
    if (at > 0 && Math.abs(distanceMs) <= 1.125 * spacingMs) return false;
    keptMs = timestampWallMs(cut.timestamp);
    return true;
  });
}
