// Reads the wall clocks of the peers. The timestamps of frames would not do: they show the time
// that the nodes have agreed on.

import { nothing, whole } from '../../base/codec.ts';
import type { Shared } from '../shared/index.ts';
import { nowMs } from '../shared/index.ts';
import type { Topic } from './calls.ts';
import type { Peers } from './context.ts';
import { tryInquire } from './inquiries.ts';
import type { PeerRecord } from './table.ts';

export const clockTopic: Topic<void, number, Shared> = {
  name: 'diagnosis.clock',
  callLimit: 'upkeep',
  request: nothing,
  response: whole,
  isReadOnly: true,
  answer: ({ settings }) => Math.max(0, settings.clock.wallMs()),
};

/** Renews the `clock` of every peer. Callers share a reading that is under way. */
export async function readPeerClocks(peers: Peers): Promise<void> {
  const readings = [...peers.table.values()].map((peer) => {
    peer.clockReading ??= readClock(peers, peer).finally(() => {
      peer.clockReading = undefined;
    });
    return peer.clockReading;
  });
  await Promise.all(readings);
}

async function readClock(peers: Peers, peer: PeerRecord): Promise<void> {
  const askedAtMs = nowMs(peers);
  const wallMs = await tryInquire(peers, peer.nodeId, { topic: clockTopic, request: undefined });
  const errorMs = Math.ceil((nowMs(peers) - askedAtMs) / 2);
  const isRead = wallMs !== undefined && peer.isConnected;
  peer.clock = isRead ? { originMs: wallMs - askedAtMs - errorMs, errorMs } : undefined;
}
