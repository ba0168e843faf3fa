// Repairs the store of a stopped node with entries that its peers have committed. The repaired
// store is created beside the damaged one, checked, and moved to its place at the very end. The
// damaged one is kept under another name. plan.ts decides what may be repaired.

import { basename, dirname, resolve } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import {
  canRenameOpenDirectory,
  removePath,
  renameInline,
  syncDirectory,
} from '../../ports/file-system.ts';
import type { LogIndex, Term } from '../../raft/types.ts';
import type { StoreSurvey } from '../../wal/closed/store-survey.ts';
import { guardAgainstOpening } from '../../wal/directory/store-lock.ts';
import { describeEntry } from '../inspection.ts';
import {
  buildStore,
  namesIn,
  partitionText,
  placeStore,
  storeDifferences,
  storeNotMovedError,
} from '../stores/build.ts';
import { type ClosedStore, withClosedStore } from '../stores/engines.ts';
import { countedItems, entryCounter, type Progress } from '../stores/progress.ts';
import { reportOf, type WalReport } from '../stores/report.ts';
import { hardStateAfter, type PartitionRepair, repairedItems } from './entries.ts';
import { fetchEntries, type LogPeer, type RepairPeers } from './peers.ts';
import { appliedBy, checkUpToDate, isUpToDate, needsOf, peerFor, repairRefusal } from './plan.ts';

export interface RepairResult {
  /** `resumed`: the repaired store of an earlier run was put in its place. */
  readonly outcome: 'intact' | 'resumed' | 'repaired';
  /** What was replaced in each partition, in words. */
  readonly repairs: readonly string[];
  /** Where the damaged store is now. */
  readonly keptAs?: string;
}

/** Maximum number of damaged stores that are kept beside a store. */
const keptMax = 1_000;

/**
 * Repairs the store in `path`, if it is damaged.
 *
 * @throws REPAIR_REFUSED these peers cannot provide what is damaged; nothing was changed
 * @throws TRANSPORT_FAILED a peer does not answer; nothing was changed
 * @throws WRONG_CLUSTER a peer belongs to another cluster or is the damaged node itself; nothing
 *   was changed
 * @throws WAL_LOCKED, WAL_VERSION, WAL_FAILED, INVALID_ARGUMENT, MISSING_DEPENDENCY
 */
export async function repairStore(
  path: string,
  peers: RepairPeers,
  progress: Progress,
): Promise<RepairResult> {
  const target = resolve(path);
  const tempPath = `${target}.repaired`;
  if ((await namesIn(target)) === undefined && (await isFinished(tempPath))) {
    // An earlier run was interrupted between the last two steps.
    await placeStore(tempPath, target);
    return { outcome: 'resumed', repairs: [] };
  }
  return await withClosedStore(target, async (store) => {
    const report = await reportOf(store, {
      digest: true,
      progress: entryCounter('read', progress),
    });
    const { survey } = report;
    if (survey.damageCount === 0) return { outcome: 'intact', repairs: [] };
    const repairs = await repairsOf(report, peers);
    const items = countedItems(
      repairedItems(store.items(), repairs),
      entryCounter('written', progress),
    );
    const check = (found: StoreSurvey): string[] => problemsIn(found, survey, repairs);
    await buildStore({ engine: store.engine, tempPath, source: store.path, items, check });
    const keptAs = await swap(store, tempPath);
    return { outcome: 'repaired', repairs: repairs.map(repairText), keptAs };
  });
}

/** The marker file `KOMMANDER` is published last, when the new store is complete. */
async function isFinished(draft: string): Promise<boolean> {
  return (await namesIn(draft))?.includes('KOMMANDER') ?? false;
}

/** The repair of each damaged partition, and the peer that provides its entries. */
async function repairsOf(
  { survey, node, states }: WalReport,
  repairPeers: RepairPeers,
): Promise<PartitionRepair[]> {
  const needs = needsOf(survey);
  if (node?.clusterId === undefined)
    throw repairRefusal('the node that it belongs to cannot be read');
  const peers: LogPeer[] = [];
  for (const url of repairPeers.urls) {
    const peer = await repairPeers.describe(url);
    const isOtherCluster = peer.clusterId !== node.clusterId;
    if (isOtherCluster || peer.nodeId === node.nodeId) {
      const why = isOtherCluster
        ? `belongs to cluster ${peer.clusterId}`
        : 'is the damaged node itself';
      throw new KommanderError(
        `${url} ${why}: give the peers of node ${node.nodeId} in cluster ${node.clusterId}`,
        { code: 'WRONG_CLUSTER', details: { url } },
      );
    }
    peers.push(peer);
  }
  const repairs: PartitionRepair[] = [];
  for (const need of needs) {
    const peer = peerFor(need, peers);
    const committed = need.end && (await newEnd({ need, peer }, states));
    repairs.push({ need, peer, committed });
  }
  return repairs;
}

type Fetching = Pick<PartitionRepair, 'need' | 'peer'>;

/** For a log with a damaged end, chooses the committed entry with which the repaired log ends. */
async function newEnd(
  { need, peer }: Fetching,
  states: WalReport['states'],
): Promise<PartitionRepair['committed']> {
  const { partitionId } = need;
  // This replica was moved away, and its state was released. If its log were extended and the
  // partition later moved back, the replica would ignore the snapshot that it then needs.
  if (states.get(partitionId)?.isReleased === true)
    throw repairRefusal(
      `the end of partition ${partitionId}, which was moved to other nodes, is damaged`,
    );
  const mergeIndex = await firstMergeWithoutSource({ need, peer }, states);
  const index = mergeIndex === undefined ? appliedBy(peer, partitionId) : mergeIndex - 1;
  const committed = { index, term: await termAt(peer, partitionId, index) };
  if (mergeIndex !== undefined && !isUpToDate(need, committed))
    throw repairRefusal(
      `entry ${mergeIndex} of partition ${partitionId} is a merge whose source has no sealed snapshot in this store`,
    );
  checkUpToDate(need, committed);
  return committed;
}

/**
 * Finds the first merge whose source this store lacks. The node could not apply that entry; with a
 * log that ends before it, the node asks its leader for a snapshot.
 */
async function firstMergeWithoutSource(
  { need, peer }: Fetching,
  states: WalReport['states'],
): Promise<LogIndex | undefined> {
  const range = { from: need.commitIndex + 1, last: appliedBy(peer, need.partitionId) };
  for await (const entries of fetchEntries(peer, need.partitionId, range)) {
    for (const entry of entries) {
      const { neededBase } = describeEntry(entry);
      if (neededBase === undefined) continue;
      if (states.get(neededBase.partitionId)?.rangeVersion !== neededBase.rangeVersion)
        return entry.index;
    }
  }
  return undefined;
}

async function termAt(peer: LogPeer, partitionId: number, index: LogIndex): Promise<Term> {
  for await (const [entry] of fetchEntries(peer, partitionId, { from: index, last: index })) {
    if (entry !== undefined) return entry.term;
  }
  throw repairRefusal(`${peer.nodeId} has no entry ${index} of partition ${partitionId}`);
}

/** What is wrong with the new store. Only the repaired parts may differ from the damaged one. */
function problemsIn(
  found: StoreSurvey,
  before: StoreSurvey,
  repairs: readonly PartitionRepair[],
): string[] {
  const repaired = new Map(repairs.map((repair) => [repair.need.partitionId, repair]));
  const withoutRepaired = (survey: StoreSurvey): StoreSurvey => ({
    ...survey,
    damageCount: 0,
    partitions: survey.partitions.filter(({ partitionId }) => !repaired.has(partitionId)),
  });
  const problems = storeDifferences(withoutRepaired(before), withoutRepaired(found));
  if (found.damageCount > 0) problems.push(`${found.damageCount} places are damaged`);
  for (const [partitionId, repair] of repaired) {
    const [oldPartition, newPartition] = [before, found].map(({ partitions }) =>
      partitions.find((partition) => partition.partitionId === partitionId),
    );
    if (oldPartition === undefined || newPartition === undefined)
      problems.push(`partition ${partitionId} is missing`);
    else {
      const expected = {
        ...newPartition,
        ...{ base: oldPartition.base, dataBytes: oldPartition.dataBytes },
        ...{
          compactedIndex: oldPartition.compactedIndex,
          compactedTerm: oldPartition.compactedTerm,
        },
        lastIndex:
          repair.committed?.index ?? Math.max(oldPartition.lastIndex, newPartition.lastIndex),
        hardState: hardStateAfter(repair),
      };
      if (partitionText(expected) !== partitionText(newPartition))
        problems.push(`partition ${partitionId} differs beside its entries`);
    }
  }
  return problems;
}

function repairText({ need, peer, committed }: PartitionRepair): string {
  const { partitionId, ranges, commitIndex } = need;
  const parts = ranges.map(({ from, last }) => `entries ${from} … ${last} replaced`);
  if (committed !== undefined)
    parts.push(
      `the log after ${commitIndex} replaced with the committed one, up to ${committed.index} of term ${committed.term}`,
    );
  return `partition ${partitionId}: ${parts.join(', ')} (from ${peer.nodeId})`;
}

/**
 * Renames the damaged store and moves the new one to its place. Returns the new name of the damaged
 * one.
 */
async function swap(store: ClosedStore, tempPath: string): Promise<string> {
  const target = store.path;
  const names = (await namesIn(dirname(target))) ?? [];
  const base = basename(target);
  for (let number = 1; number <= keptMax; number++) {
    const name = `${base}.damaged-${number}`;
    if (names.includes(name)) continue;
    const kept = resolve(dirname(target), name);
    const checkUnopened = guardAgainstOpening(target);
    if (!canRenameOpenDirectory()) await store.close();
    await renameInline(target, kept, checkUnopened).catch(async (cause: unknown) => {
      if (!(cause instanceof KommanderError)) throw storeNotMovedError({ tempPath, target }, cause);
      // The new store lacks what that node may have written.
      await removePath(tempPath, { recursive: true });
      throw cause;
    });
    await placeStore(tempPath, target);
    await syncDirectory(dirname(target));
    return kept;
  }
  throw new KommanderError(
    `${keptMax} damaged stores are kept beside ${target}: remove those that nobody needs, and ${tempPath}, and try again`,
    { code: 'INVALID_ARGUMENT', details: { argument: 'DIR', path: target } },
  );
}
