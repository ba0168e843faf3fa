// Lets backups go on while nodes lack the machine of a partition, as after the rollback of a
// release that has added a service. Such a replica is stopped: it neither votes nor applies. So the
// backup reads the stored logs of all nodes, and `stopped-end.ts` says how far they count.

import { list, optional, record, whole } from '../base/codec.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import { changeOf, machineField } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { type BackupWork, backupCallLimits, notCopiedError } from '../node/api/index.ts';
import { roundTripLimits } from '../node/control/index.ts';
import { askPeers, connectedIds, type Topic, tryCallPeer } from '../node/peers/index.ts';
import {
  entriesAfterSkips,
  feedLimits,
  isOfAbsentMachine,
  lacksMachine,
  type PageAnswer,
  type Partition,
  pageTopic,
  partitionWithLog,
} from '../node/replica/index.ts';
import type { WaitLimits } from '../node/shared/index.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { decodeConfChange } from '../raft/conf-change.ts';
import { type LogPosition, termAt } from '../raft/log.ts';
import { changedConfState } from '../raft/membership.ts';
import { type Entry, EntryKind, type LogIndex, payloadOf } from '../raft/types.ts';
import { endsTopic, keepEnds, logReportCodec } from './known-ends.ts';
import type { LogReport } from './state.ts';
import { backupsOf } from './state.ts';
import { blocksQuorum, endOfTerm, stillHolds, stoppedEndOf } from './stopped-end.ts';

/** Where the backup ends those of these partitions that are stopped for lack of their machine. */
export async function findStoppedEnds(
  work: BackupWork,
  leaderlessIds: readonly PartitionId[],
): Promise<Map<PartitionId, LogIndex>> {
  const { map, roster } = work.api.cluster;
  const ids = leaderlessIds.filter((id) => machineField(map, id).machine && !changeOf(map, id));
  if (ids.length === 0) return new Map();
  const [answers, told] = await Promise.all([
    askAll(work, logsTopic, ids),
    askAll(work, endsTopic, undefined),
  ]);
  const known = Map.groupBy(told.flat(), ({ partitionId }) => partitionId);
  const ends = ids.flatMap((partitionId, at) => {
    const reports = answers.flatMap((each) => each[at] ?? []);
    const found = stoppedEndOf(roster, reports);
    const valid = (known.get(partitionId) ?? []).filter((end) => stillHolds(roster, end, reports));
    // The log of a new disk is empty, and says nothing about the voters.
    const withLog = reports.filter(({ voters }) => voters.length > 0);
    if (found) valid.unshift({ partitionId, ...found, reports: withLog });
    // The backup may already have the highest.
    return valid.sort((a, b) => b.index - a.index)[0] ?? [];
  });
  keepEnds(work.api, ends);
  return new Map(ends.map(({ partitionId, index }) => [partitionId, index]));
}

/** Finds the ends while all voters answer, so that this node can follow a shipper that dies. */
export async function noteStoppedEnds(api: Api): Promise<void> {
  const ids = [...api.cluster.map.entries.keys()].filter((id) =>
    isOfAbsentMachine(api.replicas, id),
  );
  await findStoppedEnds({ api, signal: undefined }, ids);
}

/**
 * The node from which to copy a partition whose machine this node lacks.
 * @throws PARTITION_BUSY
 */
export async function sourceWithoutMachine(
  work: BackupWork,
  partitionId: PartitionId,
): Promise<LogPosition & { readonly nodeId: NodeId }> {
  const reports = (await askAll(work, logsTopic, [partitionId])).flatMap(
    ([report]) => report ?? [],
  );
  const sorted = reports.toSorted((a, b) => b.commitIndex - a.commitIndex);
  // The entries after the copy are needed too, so a log that has fallen behind will not do.
  const [best] = sorted;
  const term = best?.termEnds[0]?.term ?? 0;
  if (best === undefined) throw notCopiedError(partitionId, 'no node with its log answers');
  const running = sorted.find(
    (each) => !each.isStopped && endOfTerm(each, term) >= best.commitIndex,
  );
  const isBlocked = blocksQuorum(work.api.cluster.roster, best, reports);
  const { nodeId, commitIndex } = isBlocked ? best : (running ?? best);
  return { nodeId, index: commitIndex, term };
}

/** Whether the entries up to this index must be read with `storedEntries`: a feed lacks them. */
export function isUnapplied(api: Api, partitionId: PartitionId, index: LogIndex): boolean {
  return (
    lacksMachine(api.replicas, partitionId) ||
    index <= (backupsOf(api).stoppedEnds.get(partitionId)?.index ?? 0)
  );
}

/**
 * Some entries from `fromIndex` on; undefined if they are compacted.
 * @throws PARTITION_BUSY
 */
export async function storedEntries(
  work: BackupWork,
  partitionId: PartitionId,
  fromIndex: LogIndex,
): Promise<readonly Entry[] | undefined> {
  const { index = 0, term = 0 } = backupsOf(work.api).stoppedEnds.get(partitionId) ?? {};
  const request = { partitionId, fromIndex, index, term };
  let isCompacted = false;
  for (const nodeId of nodeIdsOf(work.api)) {
    const call = { topic: entriesTopic, request, limits: callLimitsOf(work) };
    const answer = await tryCallPeer(work.api.peers, nodeId, call);
    if (answer?.kind === 'page') return answer.entries;
    isCompacted ||= (answer?.firstIndex ?? 0) > fromIndex;
  }
  if (isCompacted) return undefined;
  throw notCopiedError(partitionId, `no node that answers has its entry ${fromIndex}`);
}

type LogReports = readonly (LogReport | undefined)[];

const logsTopic: Topic<readonly PartitionId[], LogReports, Api> = {
  name: 'backup-stored-logs',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: list(whole, partitionCountMax),
  response: list(optional(logReportCodec), partitionCountMax),
  async answer(api, ids) {
    const { ownStoppedLogs } = backupsOf(api);
    const reports: (LogReport | undefined)[] = [];
    for (const id of ids) {
      const partition = partitionWithLog(api.replicas, id);
      const report = partition && (ownStoppedLogs.get(id) ?? reportOf(api, partition));
      if (report && lacksMachine(api.replicas, id)) ownStoppedLogs.set(id, report);
      reports.push(await report);
    }
    return reports;
  },
};

/** The request's position is that of an entry which no leader can replace. */
type EntriesRequest = LogPosition & {
  readonly partitionId: PartitionId;
  readonly fromIndex: LogIndex;
};

const entriesTopic: Topic<EntriesRequest, PageAnswer, Api> = {
  name: 'backup-stored-entries',
  isReadOnly: true,
  request: record<EntriesRequest>({
    index: whole,
    term: whole,
    partitionId: whole,
    fromIndex: whole,
  }),
  response: pageTopic.response,
  async answer(api, { partitionId, fromIndex, index, term }) {
    const partition = partitionWithLog(api.replicas, partitionId);
    if (partition === undefined) return { kind: 'missing', firstIndex: undefined };
    const { log } = partition.raft;
    const finalIndex = Math.max(log.commitIndex, termAt(log, index) === term ? index : 0);
    if (fromIndex <= log.compactedIndex || fromIndex > finalIndex)
      return { kind: 'missing', firstIndex: log.compactedIndex + 1 };
    const entries = await pageOf(api, partition, { fromIndex, throughIndex: finalIndex });
    return { kind: 'page', entries: entriesAfterSkips(api.replicas, partition, entries) };
  },
};

/** The calls by which a backup reads stopped partitions. */
export const stoppedTopics: readonly Topic<unknown, unknown, Api>[] = [
  logsTopic,
  endsTopic,
  entriesTopic,
];

async function reportOf(api: Api, partition: Partition): Promise<LogReport> {
  const { id: replicaId, currentTerm, confIndex, log } = partition.raft;
  const { commitIndex, termRuns, compactedIndex, compactedTerm } = log;
  const throughIndex = Math.max(commitIndex, log.stableIndex);
  const runs = [{ firstIndex: compactedIndex, term: compactedTerm }, ...termRuns].filter(
    (each) => each.firstIndex <= throughIndex,
  );
  const termEnds = runs
    .map(({ term }, at) => ({ term, index: (runs[at + 1]?.firstIndex ?? throughIndex + 1) - 1 }))
    .filter(({ term, index }, at) => index >= commitIndex && term !== runs[at + 1]?.term);
  // A stopped replica has applied no membership change since its base.
  let { confState } = partition.raft;
  let isChanging = false;
  const lastChange = Math.min(throughIndex, log.confChangeIndex);
  for (
    let fromIndex = Math.max(log.appliedIndex, confIndex, compactedIndex) + 1;
    fromIndex <= lastChange;
  ) {
    const entries = await pageOf(api, partition, { fromIndex, throughIndex: lastChange });
    for (const entry of entries.filter(({ kind }) => kind === EntryKind.confChange))
      if (entry.index > commitIndex) isChanging = true;
      else confState = changedConfState(confState, decodeConfChange(payloadOf(entry)));
    fromIndex += entries.length;
  }
  const { voters, votersOutgoing } = confState;
  const replica = {
    nodeId: api.settings.nodeId,
    replicaId,
    isStopped: lacksMachine(api.replicas, partition.id),
  };
  return { ...replica, currentTerm, commitIndex, termEnds, isChanging, voters, votersOutgoing };
}

/** At least one entry. @throws PARTITION_BUSY the log of a running replica has changed meanwhile */
async function pageOf(
  { replicas }: Api,
  { id: partitionId, raft: { log } }: Partition,
  { fromIndex, throughIndex }: Readonly<Record<'fromIndex' | 'throughIndex', LogIndex>>,
): Promise<readonly Entry[]> {
  const { pageEntriesMax, pageBytesMax: bytesMax } = feedLimits;
  const endIndex = Math.min(throughIndex, log.stableIndex, fromIndex + pageEntriesMax - 1) + 1;
  const isStored = (): boolean =>
    fromIndex > log.compactedIndex && fromIndex < endIndex && endIndex <= log.stableIndex + 1;
  try {
    if (isStored()) return await replicas.wal.read({ partitionId, fromIndex, endIndex, bytesMax });
  } catch (error) {
    if (isStored()) throw error;
  }
  throw notCopiedError(partitionId, `its entry ${fromIndex} is not stored on this node`);
}

/** The answers of this node and its peers, as far as their releases have the call. */
async function askAll<Request, Response>(
  work: BackupWork,
  topic: Topic<Request, Response, Api>,
  request: Request,
): Promise<Response[]> {
  const call = { topic, request, limits: callLimitsOf(work) };
  return [...(await askPeers(work.api.peers, nodeIdsOf(work.api), call)).values()];
}

function nodeIdsOf({ settings, peers }: Api): NodeId[] {
  return [settings.nodeId, ...connectedIds(peers)];
}

function callLimitsOf(work: BackupWork): WaitLimits {
  return roundTripLimits({ control: work.api.control, limits: backupCallLimits(work) });
}
