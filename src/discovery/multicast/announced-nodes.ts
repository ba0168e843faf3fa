// The table of announced nodes: which are present, which have expired, and which claim an id that
// another process has. A stamp is the sender's timestamp, and a start id identifies one start of
// its process. Time is an argument; `multicast.ts` sends and reports.

import type { DiscoveredNode } from '../../ports/discovery.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { Announcement } from './announcement.ts';

/**
 * The highest number of nodes in the table, as in a cluster. It bounds the cost of forged
 * announcements.
 */
export const announcedNodesMax = 1_024;

/**
 * The highest difference between our clock and the stamp of a signed announcement: an older one is
 * a replay.
 */
export const replayWindowMs = 30_000;

/** A process that claims the id of another process. */
interface Rival {
  readonly startId: string;
  stamp: number;
  /** The process that holds the id has announced itself after the rival, so both are alive. */
  isKnownAlive: boolean;
  isReported: boolean;
}

interface HeardNode {
  readonly startId: string;
  endpoint: Endpoint;
  /** The stamp of the node's latest announcement. Invariant: the stamp only increases. */
  stamp: number;
  /** When it was last heard, on our monotonic clock. */
  lastSeenMs: number;
  /**
   * The node has left or expired. Its row is kept for a while, so that its old announcements cannot
   * be replayed.
   */
  isGone: boolean;
  rival: Rival | undefined;
}

export interface AnnouncedNodes {
  readonly expiryMs: number;
  /** Announcements are signed, so their stamps can be compared with our clock. */
  readonly isSigned: boolean;
  readonly nodes: Map<NodeId, HeardNode>;
}

/** Two live processes claim one id. The first one keeps it. */
export interface Conflict {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint;
  readonly claimedBy: Endpoint;
}

/**
 * `changed`: the present nodes have changed. `same`: they have not. Rejected: `clock` (signed, and
 * too far from our time), `repeated` (old, or received twice), `tableFull`, and `taken` (the id
 * belongs to another process that is present).
 */
export type Heard =
  | { readonly outcome: 'changed' | 'same' | 'clock' | 'repeated' | 'tableFull' }
  | { readonly outcome: 'taken'; readonly conflict: Conflict | undefined };

export interface NowMs {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export function newAnnouncedNodes(options: {
  readonly expiryMs: number;
  readonly isSigned: boolean;
}): AnnouncedNodes {
  return { ...options, nodes: new Map() };
}

/** The nodes that are present, ascending by id. */
export function presentNodes({ nodes }: AnnouncedNodes): DiscoveredNode[] {
  return [...nodes]
    .filter(([, { isGone }]) => !isGone)
    .map(([nodeId, { endpoint }]) => ({ nodeId, endpoint }))
    .sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
}

/** Handles an announcement of another process, or one that this process is sending. */
export function hear(table: AnnouncedNodes, announcement: Announcement, now: NowMs): Heard {
  const { nodeId, startId, stamp } = announcement;
  const isInTime = Math.abs(now.wallMs - stamp) <= replayWindowMs;
  if (table.isSigned && !isInTime) return { outcome: 'clock' };
  const known = table.nodes.get(nodeId);
  if (known === undefined) return hearNew(table, announcement, now);
  if (known.startId === startId) return hearAgain(known, announcement, now);
  if (!known.isGone) {
    return { outcome: 'taken', conflict: hearRival(known, announcement) };
  }
  // The node has restarted. A replayed announcement of an earlier start has an older stamp.
  if (stamp <= known.stamp) return { outcome: 'repeated' };
  table.nodes.delete(nodeId);
  return hearNew(table, announcement, now);
}

/**
 * Marks silent nodes as gone, and removes them later.
 * @returns whether the present nodes have changed
 */
export function expire(table: AnnouncedNodes, now: NowMs): boolean {
  // A row must outlive every announcement that could be replayed. A signed stamp may be one
  // `replayWindowMs` ahead of our time, and is accepted until it is one window behind.
  const forgetMs = table.expiryMs + (table.isSigned ? 2 * replayWindowMs : 0);
  let isChanged = false;
  for (const [nodeId, node] of table.nodes) {
    const silentMs = now.monotonicMs - node.lastSeenMs;
    if (!node.isGone && silentMs >= table.expiryMs) {
      node.isGone = true;
      isChanged = true;
    }
    if (node.isGone && silentMs >= forgetMs) table.nodes.delete(nodeId);
  }
  return isChanged;
}

function hearNew(table: AnnouncedNodes, announcement: Announcement, now: NowMs): Heard {
  const { kind, nodeId, startId, endpoint, stamp } = announcement;
  if (table.nodes.size >= announcedNodesMax) return { outcome: 'tableFull' };
  table.nodes.set(nodeId, {
    startId,
    endpoint,
    stamp,
    lastSeenMs: now.monotonicMs,
    isGone: kind === 'goodbye',
    rival: undefined,
  });
  return { outcome: kind === 'goodbye' ? 'same' : 'changed' };
}

function hearAgain(known: HeardNode, announcement: Announcement, now: NowMs): Heard {
  const { kind, endpoint, stamp } = announcement;
  if (stamp <= known.stamp) return { outcome: 'repeated' };
  const isGone = kind === 'goodbye';
  const isChanged = known.isGone !== isGone || known.endpoint !== endpoint;
  known.stamp = stamp;
  known.lastSeenMs = now.monotonicMs;
  known.isGone = isGone;
  known.endpoint = endpoint;
  if (known.rival !== undefined) known.rival.isKnownAlive = true;
  return { outcome: isChanged ? 'changed' : 'same' };
}

/**
 * Most rivals are the same node, restarted after it was killed: such a node must wait until its
 * previous start has expired. There are two live processes only if each has announced itself after
 * the other.
 */
function hearRival(known: HeardNode, announcement: Announcement): Conflict | undefined {
  const { nodeId, startId, endpoint, stamp } = announcement;
  const { rival } = known;
  if (rival?.startId !== startId) {
    known.rival = { startId, stamp, isKnownAlive: false, isReported: false };
    return undefined;
  }
  const isNew = stamp > rival.stamp;
  rival.stamp = Math.max(rival.stamp, stamp);
  if (!isNew || !rival.isKnownAlive || rival.isReported) return undefined;
  rival.isReported = true;
  return { nodeId, endpoint: known.endpoint, claimedBy: endpoint };
}
