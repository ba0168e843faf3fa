// Stores the endpoints of peers that only discovery knows, so that nodes which restart where they
// were find each other while their registry fails. Another node may have such an endpoint by then,
// so `lookups.ts` asks who is there before any peer is connected.

import { type Codec, decode, encode, list, record, text } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { MemberAddress } from '../../../ports/transport.ts';
import { decodeMetadata, metaKeys } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';

export const lastEndpointsCodec: Codec<readonly Omit<MemberAddress, 'startedAt'>[]> = list(
  record({ nodeId: text, endpoint: text }),
  memberCountMax,
);

/** @throws WAL_CORRUPT */
export function loadLastEndpoints(control: Control, meta: ReadonlyMap<string, Uint8Array>): void {
  const bytes = meta.get(metaKeys.lastEndpoints);
  if (bytes === undefined || !control.settings.hasDiscovery) return;
  const stored = decodeMetadata('the endpoints', () => decode(lastEndpointsCodec, bytes));
  for (const { nodeId, endpoint } of stored) control.gossip.lastEndpoints.set(nodeId, endpoint);
}

/** Writes only if a peer is connected at a new endpoint. */
export function storeLastEndpoints({ cluster, gossip, peers }: Control): void {
  const { lastEndpoints } = gossip;
  let isChanged = false;
  for (const { nodeId, endpoint: committed } of cluster.roster.members) {
    const peer = peers.table.get(nodeId);
    if (peer?.endpoint === undefined || !peer.isConnected) continue;
    if (peer.endpoint === (lastEndpoints.get(nodeId) ?? committed)) continue;
    lastEndpoints.set(nodeId, peer.endpoint);
    isChanged = true;
  }
  if (!isChanged) return;
  for (const nodeId of lastEndpoints.keys())
    if (!peers.replicaIds.has(nodeId)) lastEndpoints.delete(nodeId);
  const all = Array.from(lastEndpoints, ([nodeId, endpoint]) => ({ nodeId, endpoint }));
  peers.storeMeta(metaKeys.lastEndpoints, encode(lastEndpointsCodec, all));
  peers.scheduleFlush();
}
