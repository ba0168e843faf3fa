// The table of features that earlier releases lack, and what keeps a cluster from using one. Releases are counted in
// generations. `upgrade/releases.ts` learns those of the peers.

import type { NodeId } from '../../ports/transport.ts';
import type { FeatureName, FeatureObstacle } from '../shared/api/upgrade.ts';
import type { Peers } from './context.ts';
import type { Release } from './releases.ts';
import type { PeerTable } from './table.ts';
import { connectedIds } from './table.ts';

interface Feature {
  /** The first that has it. */
  readonly generation: number;
  /** For people. */
  readonly title: string;
  /** Present if earlier releases stop at what it writes, or misread it. Its first use then needs all members; other features need two. */
  readonly stored?: {
    /** Absent if what it writes does not last. */
    readonly isUsed?: (peers: Peers) => boolean;
    /** Only a new cluster can begin to use it, so every node knows whether it is in use. */
    readonly isSetAtGenesis?: true;
    /** Whether a member that was not heard since this node's start is known to have it. */
    readonly isRemembered: (peers: Peers, peer: NodeId) => boolean;
  };
}

/** By ascending generation. */
export const features: Readonly<Record<FeatureName, Feature>> = {
  roster: {
    generation: 2,
    title: 'joins, removals and moves',
    stored: {
      isUsed: ({ cluster: { roster } }) => roster.version > 0,
      isRemembered: ({ table }, peer) => table.get(peer)?.start !== undefined,
    },
  },
  map: {
    generation: 3,
    title: 'splits, merges and placement',
    stored: {
      // A restored cluster may balance at version 0.
      isUsed: ({ cluster: { map } }) =>
        map.version > 0 || map.keyRouting !== 'key' || map.policy.isBalancing !== undefined,
      isRemembered: () => false,
    },
  },
  sleep: { generation: 3, title: 'idle partitions without heartbeats' },
  sessions: {
    generation: 4,
    title: 'sessions and tickets',
    stored: {
      isUsed: ({ releases }) => releases.hasLedger,
      isRemembered: ({ releases }) => releases.clusterLevel >= 1,
    },
  },
  leases: { generation: 4, title: 'lease reads and bounded reads' },
  feeds: { generation: 4, title: 'change feeds and watches' },
  reports: { generation: 5, title: 'reports about other nodes' },
  loans: {
    generation: 5,
    title: 'splits and merges in memory',
    stored: { isRemembered: ({ releases }) => releases.clusterLevel >= 2 },
  },
  fingerprints: {
    generation: 6,
    title: 'repeated writes with their properties in another order',
    stored: { isRemembered: ({ releases }) => releases.clusterLevel >= 3 },
  },
  gaps: {
    generation: 6,
    title: 'new indexes after a restore',
    stored: {
      isSetAtGenesis: true,
      isUsed: ({ cluster: { genesis } }) => genesis.gaps !== undefined,
      isRemembered: ({ releases, cluster: { genesis } }) =>
        genesis.gaps !== undefined || releases.clusterLevel >= 3,
    },
  },
};

export const featureNames: readonly FeatureName[] = Object.keys(features) as FeatureName[];

/** The release of a member, which may be this node; undefined if it was not heard since this node's start. */
export function releaseOf(peers: Peers, nodeId: NodeId): Release | undefined {
  return nodeId === peers.settings.nodeId ? peers.releases.own : peers.table.get(nodeId)?.told;
}

/** The generation that a peer ran when it was last heard; undefined if it was not heard since this node's start. */
function peerGeneration(peers: PeerTable, peer: NodeId): number | undefined {
  return peers.table.get(peer)?.told?.generation;
}

/** Whether the peer was heard to have the feature. */
export function peerHas(peers: PeerTable, peer: NodeId, name: FeatureName): boolean {
  return (peerGeneration(peers, peer) ?? 0) >= features[name].generation;
}

/** Whether the peer was heard to lack the feature. */
export function peerLacks(peers: PeerTable, peer: NodeId, name: FeatureName): boolean {
  return (peerGeneration(peers, peer) ?? Infinity) < features[name].generation;
}

/** The stored features that the cluster has used, as far as this node knows. */
export function usedFeatures(peers: Peers): FeatureName[] {
  return featureNames.filter((name) => features[name].stored?.isUsed?.(peers));
}

/** The earliest generation that can run in the cluster. */
export function neededGeneration(peers: Peers): number {
  return Math.max(1, ...usedFeatures(peers).map((name) => features[name].generation));
}

/** The members that are in the way of a feature, this node included. */
export function obstaclesOf(peers: Peers, name: FeatureName): FeatureObstacle[] {
  const obstacles: FeatureObstacle[] = [];
  for (const nodeId of peers.replicaIds.keys()) {
    const reason = reasonAgainst(peers, nodeId, features[name]);
    if (reason !== undefined) obstacles.push({ nodeId, reason });
  }
  return obstacles;
}

/** Whether all members have the feature, and none holds it off. */
export function isAvailable(peers: Peers, name: FeatureName): boolean {
  return obstaclesOf(peers, name).length === 0;
}

function reasonAgainst(
  peers: Peers,
  nodeId: NodeId,
  { generation, stored }: Feature,
): FeatureObstacle['reason'] | undefined {
  const release = releaseOf(peers, nodeId);
  if (release !== undefined && release.generation < generation) return 'earlierRelease';
  if (stored === undefined) return undefined;
  if (release === undefined) return stored.isRemembered(peers, nodeId) ? undefined : 'unheard';
  // A hold protects nothing once the way back is gone.
  const isHeld = release.holdGeneration < generation && neededGeneration(peers) < generation;
  return isHeld ? 'hold' : undefined;
}

/** Why a feature is refused, if a member holds it off. */
export function holdRefusal(peers: Peers, name: FeatureName): string | undefined {
  const holder = obstaclesOf(peers, name).find(({ reason }) => reason === 'hold');
  return (
    holder &&
    `"${holder.nodeId}" keeps the way back to an earlier version: restart all nodes without holdGeneration (--hold-generation) first`
  );
}

/** Why a node must get no replicas, if they would stop at what the cluster has written. */
export function releaseRefusal(
  peers: Peers,
  nodeId: NodeId,
  generation: number | undefined = peerGeneration(peers, nodeId),
): string | undefined {
  const lacked = usedFeatures(peers).findLast(
    (name) => (generation ?? Infinity) < features[name].generation,
  );
  return (
    lacked &&
    `"${nodeId}" runs an earlier version, and the cluster uses ${features[lacked].title}: upgrade this node`
  );
}

/** A connected member whose release keeps the map from changing. */
export function earlierMember(peers: Peers): NodeId | undefined {
  if (peers.cluster.map.version > 0) return undefined;
  return connectedIds(peers).find((peer) => peerLacks(peers, peer, 'map'));
}
