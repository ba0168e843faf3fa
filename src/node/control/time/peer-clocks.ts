// Reads the wall clocks of the peers. The timestamps of frames would not do: they show the time that the nodes have agreed on.

import { nothing, whole } from '../../../base/codec.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { type Host, nowMs } from '../../host.ts';
import type { Topic } from '../../peers/calls.ts';
import { tryInquire } from '../../peers/inquiries.ts';

export const clockTopic: Topic<void, number> = {
  name: 'diagnosis.clock',
  isUpkeep: true,
  request: nothing,
  response: whole,
  isReadOnly: true,
  answer: (host) => Math.max(0, host.settings.clock.wallMs()),
};

/** Renews `peerClocks`. Each peer is asked once at a time. */
export async function readPeerClocks(host: Host): Promise<void> {
  const { askings } = host.time;
  for (const peer of host.replicaIds.keys()) {
    if (peer === host.settings.nodeId || askings.has(peer)) continue;
    askings.set(
      peer,
      readClock(host, peer).finally(() => askings.delete(peer)),
    );
  }
  await Promise.all(askings.values());
}

/** A peer that comes back may have another clock. */
export function forgetAbsentClocks({ time, reachable }: Host): void {
  for (const peer of time.peerClocks.keys()) if (!reachable.has(peer)) time.peerClocks.delete(peer);
}

async function readClock(host: Host, peer: NodeId): Promise<void> {
  const { peerClocks } = host.time;
  const askedAtMs = nowMs(host);
  const wallMs = await tryInquire(host, peer, { topic: clockTopic, request: undefined });
  const errorMs = Math.ceil((nowMs(host) - askedAtMs) / 2);
  if (wallMs === undefined) peerClocks.delete(peer);
  else peerClocks.set(peer, { originMs: wallMs - askedAtMs - errorMs, errorMs });
}
