// Asks a peer for facts about itself, where no answer is an answer too.

import { isKommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { type Host, nowMs } from '../host.ts';
import { callPeer, type PeerCall, takesCalls } from './calls.ts';
import { peerHas, peerLacks } from './features.ts';

/** The answer of a slow node is the one that matters. */
const inquiryTimeoutMs = 3_000;

/** Why a peer cannot be asked. */
export function inquiryObstacle(
  host: Host,
  peer: NodeId,
): 'earlier-release' | 'not-connected' | undefined {
  const isOpen = host.state === 'running' && host.reachable.has(peer);
  if (isOpen && peerLacks(host, peer, 'reports')) return 'earlier-release';
  return isOpen && peerHas(host, peer, 'reports') && takesCalls(host, peer)
    ? undefined
    : 'not-connected';
}

/** Resolves with undefined if the peer cannot be asked, or does not answer in time. */
export async function tryInquire<Request, Response>(
  host: Host,
  peer: NodeId,
  call: Omit<PeerCall<Request, Response>, 'limits'>,
): Promise<Response | undefined> {
  if (inquiryObstacle(host, peer) !== undefined) return undefined;
  const limits = { deadlineMs: nowMs(host) + inquiryTimeoutMs, signal: undefined };
  try {
    return await callPeer(host, peer, { ...call, limits });
  } catch (error) {
    if (isKommanderError(error)) return undefined;
    throw error;
  }
}
