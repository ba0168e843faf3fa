// Copies the metadata of a continuous backup (its "memory", see `memory.ts`) between nodes, so that
// any of them can take over as the shipper, the node that writes the backup. The memory is a
// summary, which identifies the last upload, and the cuts (recovery points) that are not uploaded
// yet. Each cut has a rising stamp, so a node asks only for those after the last that it has.
//
// Every node polls the shipper once a second. A new shipper asks all running members
// (`mergeFromPeers`), because its own node may have been down or lost its disk.

import type { Gathered, Memory, Stamp } from '../backup/memory.ts';
import { flag, optional, record, text, whole } from '../base/codec.ts';
import { isKommanderError } from '../base/errors.ts';
import { wakeableSleep } from '../base/sleep.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { roundTripLimits } from '../node/control/index.ts';
import {
  callPeer,
  connectedPeers,
  isQuorumOfNodes,
  isTooOld,
  type Topic,
} from '../node/peers/index.ts';
import { enqueueCommit, partitionOf } from '../node/replica/index.ts';
import { limitsOf, nowMs } from '../node/shared/index.ts';
import type { NodeId } from '../ports/transport.ts';
import { noteDestinationVerified } from './destination-check.ts';
import { compareStamps, mapsOf, mergeMemory, noteSummary, rememberCut } from './memory.ts';
import {
  cutsCodec,
  mapsCodec,
  type PackedCut,
  packCut,
  stampCodec,
  summaryCodec,
  unpackCuts,
} from './memory-format.ts';
import type { Continuous, StampedSummary } from './state.ts';
import { backupsOf } from './state.ts';

/** A response is paged: no further cut is added once it has this many indexes. */
export const answerLimits = { indexesMax: 16_384 } as const;
/** The longest wait for the disk, because a full or slow disk must not stop the backup. */
const syncMsMax = 1_000;

interface ProgressRequest {
  /** The caller wants the cuts after this stamp (the term and counter that order the cuts). */
  readonly after: Stamp;
  /** The caller has this map. */
  readonly mapVersion: number | undefined;
  /** The caller's destination does not have the backup, for this reason. */
  readonly difference: string | undefined;
}

interface ProgressResponse {
  /** The destination of the backup, as the answering node names it. */
  readonly place: string;
  readonly summary: StampedSummary;
  readonly maps: readonly PartitionMap[];
  readonly cuts: readonly PackedCut[];
  readonly hasMore: boolean;
}

/**
 * The peer RPC that fetches this metadata (the "memory"). A node without the option `backup`
 * answers with undefined.
 */
export const memoryTopic: Topic<ProgressRequest, ProgressResponse | undefined, Api> = {
  name: 'backup-memory',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: record<ProgressRequest>({
    after: stampCodec,
    mapVersion: optional(whole),
    difference: optional(text),
  }),
  response: optional(
    record<ProgressResponse>({
      place: text,
      summary: summaryCodec,
      maps: mapsCodec,
      cuts: cutsCodec,
      hasMore: flag,
    }),
  ),
  answer(api, { after, mapVersion, difference }, from) {
    const { continuousBackup } = backupsOf(api);
    if (continuousBackup === undefined) return undefined;
    if (difference === undefined) continuousBackup.destinationMismatches.delete(from);
    else
      continuousBackup.destinationMismatches.set(from, {
        reason: difference,
        reportedMs: nowMs(api),
      });
    const { summary, cuts } = continuousBackup.localState;
    const later = cuts.slice(cuts.findLastIndex((cut) => compareStamps(cut.stamp, after) <= 0) + 1);
    let indexCount = 0;
    const sent = later.filter(({ indexes }) => {
      const fits = indexCount < answerLimits.indexesMax;
      indexCount += Math.max(1, indexes.size);
      return fits;
    });
    return {
      place: continuousBackup.settings.title,
      summary,
      maps: mapsOf(sent).filter(({ version }) => version !== mapVersion),
      cuts: sent.map(packCut),
      hasMore: sent.length < later.length,
    };
  },
};

interface FetchResult {
  readonly destination: string;
  /** The stamp of the last cut that the peer has sent, or else the stamp that was passed in. */
  readonly lastStamp: Stamp;
}

/**
 * Adds what a peer remembers. The number of calls is bounded, because that memory is.
 *
 * @returns undefined if the peer lacks the option `backup`
 * @throws as a call of a peer
 */
export async function fetchPeerMemory(
  api: Api,
  continuous: Continuous,
  { peer, after }: { readonly peer: NodeId; readonly after: Stamp },
): Promise<FetchResult | undefined> {
  const { watch } = continuous;
  for (let last = after; ;) {
    const knownMaps = continuous.localState.maps.slice(-1);
    const difference = watch.isRefused ? watch.failure : undefined;
    const answer = await callPeer(api.peers, peer, {
      topic: memoryTopic,
      request: { after: last, mapVersion: knownMaps[0]?.version, difference },
      limits: roundTripLimits({ control: api.control, limits: limitsOf(api, {}) }),
    });
    if (answer === undefined) return undefined;
    const cuts = unpackCuts(answer.cuts, [...knownMaps, ...answer.maps]);
    mergeMemory(api, continuous, { summary: answer.summary, cuts });
    last = cuts.at(-1)?.stamp ?? last;
    if (!answer.hasMore) return { destination: answer.place, lastStamp: last };
  }
}

/** The shipper's interface to this node's copy of the metadata. */
export function shipperMemory(api: Api, continuous: Continuous): Memory {
  const { replicas, settings } = api;
  const system = partitionOf(replicas, 0);
  const term = system.raft.currentTerm;
  const lastStampByPeer = new Map<NodeId, Stamp>();
  let syncing: Promise<void> | undefined;
  return {
    summary: () => continuous.localState.summary,
    updateSummary(changes) {
      noteSummary(api, continuous, changes, term);
      // `marks[0]` identifies the backup's last record. The shipper has just found that record in
      // its destination, which counts as a check of the destination.
      if (changes.marks !== undefined)
        noteDestinationVerified(continuous.watch, changes.marks[0], nowMs(api));
    },
    cuts: () => continuous.localState.cuts,
    addCut: (cut) => rememberCut(api, continuous, cut, term),
    // Waits until the memory is on this node's disk, for at most `syncMsMax`.
    async sync(signal) {
      if (api.node.state !== 'running') return;
      const durable =
        syncing ?? enqueueCommit(replicas, system).finally(() => (syncing = undefined));
      syncing = durable;
      await wakeableSleep(settings.clock, syncMsMax, {
        signal,
        onWakeable: (end) => void durable.then(end),
      });
    },
    mergeFromPeers: () => gather(api, continuous, lastStampByPeer),
  };
}

/**
 * Merges the memories of all connected peers into this node's. Also returns the destination that
 * each peer is configured with, and whether a majority has answered: only then is an earlier backup
 * known, unless it began so recently that no majority has polled its shipper.
 *
 * @param lastStampByPeer the stamp of the last cut that each peer has sent to this shipper
 */
async function gather(
  api: Api,
  continuous: Continuous,
  lastStampByPeer: Map<NodeId, Stamp>,
): Promise<Gathered> {
  const { peers, replicas, settings } = api;
  const destinations = new Map<NodeId, string | undefined>();
  const answered = new Set([settings.nodeId]);
  const ask = async (peer: NodeId): Promise<void> => {
    destinations.set(peer, undefined);
    const after = lastStampByPeer.get(peer) ?? continuous.localState.summary.storedStamp;
    const fetched = await fetchPeerMemory(api, continuous, { peer, after });
    if (fetched === undefined) destinations.delete(peer);
    else destinations.set(peer, fetched.destination);
    lastStampByPeer.set(peer, fetched?.lastStamp ?? after);
    answered.add(peer);
  };
  // A peer that is too old can neither answer nor become the shipper, so it counts as down.
  const running = connectedPeers(peers).filter((peer) => !isTooOld(peer));
  const outcomes = await Promise.allSettled(running.map(({ nodeId }) => ask(nodeId)));
  for (const outcome of outcomes)
    if (outcome.status === 'rejected' && !isKommanderError(outcome.reason)) throw outcome.reason;
  const { confState } = partitionOf(replicas, 0).raft;
  return { destinations, isMajority: isQuorumOfNodes(peers, confState, (id) => answered.has(id)) };
}
