// Decides whether an item fits into a frame to a peer. A transport drops an item that exceeds its
// own `frameBytesMax`, and ends the connection at a frame that does, so the smaller limit of the
// two nodes counts. Peers tell theirs in their gossip; one that tells none is taken to have this
// node's. Different limits are no reason to refuse a connection, or they could not be changed node
// by node.

import { KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Peers } from './context.ts';

/**
 * What a node's frames must have beyond its `entryBytesMax` and `appendBytesMax`: space for types,
 * timestamps, lengths and the frame's own fields.
 */
export const frameOverheadBytes = 65_536;
/** Space in a frame for the other fields of an item. */
const itemOverheadBytes = 1_024;
/** The lowest `appendBytesMax` that the options allow. */
const appendBytesMin = 1_024;
/** So much fits into one item on every node that has started. */
export const alwaysFittingBytes: number = appendBytesMin + frameOverheadBytes - itemOverheadBytes;

/** The limit of one node. */
export interface FrameLimit {
  readonly nodeId: NodeId;
  readonly frameBytesMax: number;
}

/** The smallest limit among this node and `nodeIds`; infinite if none has one. */
export function smallestFrameLimit(
  { settings, transport, table }: Peers,
  nodeIds: Iterable<NodeId>,
): FrameLimit {
  let smallest = { nodeId: settings.nodeId, frameBytesMax: transport.frameBytesMax ?? Infinity };
  for (const nodeId of nodeIds) {
    const frameBytesMax = table.get(nodeId)?.frameBytesMax ?? Infinity;
    if (frameBytesMax < smallest.frameBytesMax) smallest = { nodeId, frameBytesMax };
  }
  return smallest;
}

/** The most bytes that one item can carry. */
export function itemBytesMax({ frameBytesMax }: FrameLimit): number {
  return Math.max(alwaysFittingBytes, frameBytesMax - itemOverheadBytes);
}

/** The limit that keeps an item with `bytes` from reaching `peer`; undefined if it fits. */
export function exceededFrameLimit(
  peers: Peers,
  peer: NodeId,
  bytes: number,
): FrameLimit | undefined {
  if (bytes <= alwaysFittingBytes) return undefined;
  const limit = smallestFrameLimit(peers, [peer]);
  return bytes > itemBytesMax(limit) ? limit : undefined;
}

/** A clause that says why `bytes` cannot be sent. */
export function tooManyBytesText(bytes: number, { nodeId, frameBytesMax }: FrameLimit): string {
  return `has ${bytes} bytes, too many for the frameBytesMax of "${nodeId}", which is ${frameBytesMax}`;
}

/** The error for a write that does not fit into a frame. */
export function writeExceedsFrame(bytes: number, limit: FrameLimit): KommanderError {
  const bytesMax = itemBytesMax(limit);
  return new KommanderError(
    `the write ${tooManyBytesText(bytes, limit)}; split it, or raise frameBytesMax on all nodes`,
    { code: 'ENTRY_TOO_LARGE', details: { bytes, bytesMax, entryBytesMax: bytesMax } },
  );
}
