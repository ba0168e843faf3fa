// Gives the shipper (the uploader of a continuous backup, in `src/backup`) its view of the cluster,
// the interface `Origin`: consistent cuts (recovery points), copies of partitions, and log entries.
// To "hold" a copy is to pin it on disk until it is freed. A "base" is such a copy, after which the
// backup needs only the partition's log entries.

import { createHash } from 'node:crypto';
import { codePart } from '../backup/format.ts';
import type { HeldBase, Origin, WantedBase } from '../backup/origin.ts';
import { isKommanderError } from '../base/errors.ts';
import { changeOf } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { type BackupWork, isPartitionGoneError, versionOn } from '../node/api/index.ts';
import { connectedIds, poll } from '../node/peers/index.ts';
import { partitionOf, replicaNodes } from '../node/replica/index.ts';
import {
  clusterIdOf,
  gapsOf,
  isWrite,
  noncesOf,
  payloadTimestamp,
  takeRequestId,
} from '../node/shared/index.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { noteDeployment, ownCodeTag, predatesEdit } from './code-changes.ts';
import { takeCut } from './cut.ts';
import { entriesIn } from './entries.ts';
import { isOutdated, longestKeepMs, sourceTag, surveyMembers } from './member-survey.ts';
import { shipperMemory } from './progress-exchange.ts';
import { catchUp, holdOn } from './sources.ts';
import type { Continuous } from './state.ts';
import { backupsOf } from './state.ts';
import { serviceVersions } from './versions.ts';

/** Creates the `Origin` for one shipper. `continuous` is this node's state of the backup. */
export function originOf(api: Api, continuous: Continuous): Origin {
  const { settings, cluster, replicas, time } = api;
  return {
    clock: settings.clock,
    observe: api.observe,
    clusterId: clusterIdOf(cluster.genesis),
    runtime: settings.recordedRuntime,
    // The metadata of the backup that the nodes keep on their own disks.
    localState: shipperMemory(api, continuous),
    uniqueSuffix: () =>
      `${partitionOf(replicas, 0).raft.id}-${takeRequestId(api.node).toString(36)}-${directoryTags(cluster, settings.nodeId)}`,
    isForeignName: (name) => hasForeignTags(cluster, name),
    async surveyMembers() {
      await surveyMembers(api, continuous);
      return longestKeepMs(api, continuous);
    },
    isOutdated(base) {
      noteDeployment(api, continuous, base);
      return isOutdated(api, continuous, base);
    },
    predatesEdit: (base) => predatesEdit(api, base),
    versions: (signal) => serviceVersions(api, signal),
    // The log position of partition 0, the system partition.
    systemPosition() {
      const { applyState, raft, gaps } = partitionOf(replicas, 0);
      const timestamp = time.hybridClock.now();
      return { index: applyState.lastApplied, term: raft.currentTerm, timestamp, gaps };
    },
    takeCut: (known, signal) => takeCut({ api, signal, isContinuous: true }, known),
    async pinCopy(wanted, signal) {
      const isRangeGone = (): boolean =>
        cluster.map.entries.get(wanted.partitionId)?.rangeVersion !== wanted.rangeVersion;
      if (isRangeGone()) return undefined;
      // A partition has no copy to give until it has applied its split or merge, which may be slow.
      const isPausedByRangeChange = (error: unknown): boolean =>
        isKommanderError(error) &&
        error.retryable &&
        changeOf(cluster.map, wanted.partitionId) !== undefined;
      // An attempt gives `{ base }` on success, `{}` if the range is gone, and undefined to make
      // `poll` try again.
      const attempt = (): Promise<{ readonly base?: HeldBase } | undefined> =>
        hold({ api, signal }, continuous, wanted).then(
          (base) => ({ base }),
          (error: unknown) => {
            if (isPartitionGoneError(error) || isRangeGone()) return {};
            if (signal.aborted || !isPausedByRangeChange(error)) throw error;
            return undefined;
          },
        );
      return (await poll(api.peers, { deadlineMs: Infinity, signal }, attempt))?.base;
    },
    entries: (range, signal) => entriesIn({ api, signal }, range),
    timestampOf: (entry) => (isWrite(entry) ? payloadTimestamp(entry) : undefined),
  };
}

/**
 * The end of an object's name, by which a cluster recognizes its own. It identifies the data
 * directories of the shipper and of one other member, because the cluster forgets a lost one.
 */
export function directoryTags({ genesis: { admissions } }: Api['cluster'], nodeId: string): string {
  const otherIds = [...admissions.keys()].filter((id) => id !== nodeId).slice(0, 1);
  return [...otherIds, nodeId].map((id) => tagOf(admissions.get(id)?.nonce ?? '')).join('-');
}

/** Names in the first format have no tag, and do not count as foreign. */
export function hasForeignTags(cluster: Api['cluster'], name: string): boolean {
  const [tags] = /(?:-d[\da-f]{12})+$/.exec(name) ?? [];
  return tags !== undefined && !noncesOf(cluster).some((nonce) => tags.includes(tagOf(nonce)));
}

/** The tag that stands for the nonce of a node's data directory in the names of objects. */
function tagOf(nonce: string): string {
  return `d${createHash('sha256').update(nonce).digest('hex').slice(0, 12)}`;
}

async function hold(
  work: BackupWork,
  continuous: Continuous,
  wanted: WantedBase,
): Promise<HeldBase> {
  const { api, signal } = work;
  const { partitionId, rangeVersion } = wanted;
  signal?.throwIfAborted();
  const caughtUp = await catchUp(work, { partitionId, rangeVersion });
  const nodeId = sourceInMajority(api, partitionId, caughtUp.nodeId);
  // Waits until no one-off backup (`backup.ts`) runs here. A peer holds only one copy of a
  // partition for this node, and would drop the one-off backup's copy.
  if (nodeId !== api.settings.nodeId)
    await poll(api.peers, { deadlineMs: Infinity, signal }, () => !backupsOf(api).isRunning);
  const tag = sourceTag(api, continuous, { partitionId, nodeId });
  const copy = await holdOn(work, nodeId, wanted);
  const { index, term, timestamp, ...content } = copy.facts;
  const machineVersion = await versionOn(work, nodeId, { partitionId, index }).catch(
    (error: unknown) => {
      copy.free();
      throw error;
    },
  );
  const gaps = gapsOf(api.cluster.genesis.gaps, partitionId);
  return {
    index,
    term,
    timestamp,
    gaps,
    content,
    machineVersion,
    sourceTag: tag + codePart(ownCodeTag(api, partitionId, machineVersion)),
    chunks: () => copy.chunks(0),
    release: () => copy.free(),
  };
}

/** Chooses another source if a comparison has found that most replicas differ from this one. */
function sourceInMajority(api: Api, partitionId: PartitionId, nodeId: NodeId): NodeId {
  const { replicas, peers, settings } = api;
  // The largest group of equal replicas comes first.
  const [largest = [], ...others] =
    replicas.comparisons.replicas.get(partitionId)?.difference?.groups ?? [];
  if (!others.flat().includes(nodeId) || largest.length <= others.flat().length) return nodeId;
  const runningIds = [settings.nodeId, ...connectedIds(peers)];
  const holders = replicaNodes(replicas, partitionOf(replicas, partitionId));
  return runningIds.find((id) => largest.includes(id) && holders.includes(id)) ?? nodeId;
}
