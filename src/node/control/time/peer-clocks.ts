// Reads the wall clocks of the peers. The timestamps of frames would not do: they show the time that the nodes have agreed on.

import { nothing, whole } from '../../../base/codec.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Topic } from '../../peers/calls.ts';
import { tryInquire } from '../../peers/inquiries.ts';
import { nowMs } from '../../shared/context.ts';
import type { Control } from '../state/context.ts';

export const clockTopic: Topic<void, number, Control> = {
  name: 'diagnosis.clock',
  isUpkeep: true,
  request: nothing,
  response: whole,
  isReadOnly: true,
  answer: (control) => Math.max(0, control.settings.clock.wallMs()),
};

/** Renews `peerClocks`. Each peer is asked once at a time. */
export async function readPeerClocks(control: Control): Promise<void> {
  const { askings } = control.time;
  for (const peer of control.peers.replicaIds.keys()) {
    if (peer === control.settings.nodeId || askings.has(peer)) continue;
    askings.set(
      peer,
      readClock(control, peer).finally(() => askings.delete(peer)),
    );
  }
  await Promise.all(askings.values());
}

/** A peer that comes back may have another clock. */
export function forgetAbsentClocks({ time, peers: { reachable } }: Control): void {
  for (const peer of time.peerClocks.keys()) if (!reachable.has(peer)) time.peerClocks.delete(peer);
}

async function readClock(control: Control, peer: NodeId): Promise<void> {
  const { peerClocks } = control.time;
  const askedAtMs = nowMs(control);
  const wallMs = await tryInquire(control.peers, peer, { topic: clockTopic, request: undefined });
  const errorMs = Math.ceil((nowMs(control) - askedAtMs) / 2);
  if (wallMs === undefined) peerClocks.delete(peer);
  else peerClocks.set(peer, { originMs: wallMs - askedAtMs - errorMs, errorMs });
}
