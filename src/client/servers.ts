// Which of its URLs a client asks: the leader of a key, as far as earlier answers have told, and none that has just failed.
// Answers name leaders by node id, so a server cannot send the client, and its token, to another address.

import { hashEnd, hashOfKey, type KeyRouting } from '../cluster/hash-ranges.ts';
import { stopwatch } from './runtime.ts';

/** Milliseconds for which a server is avoided: doubled with each failure in a row. */
const avoidedMsMin = 2_000;
export const avoidedMsMax = 60_000;
/** Equal parts of all hashes, with one leader each. Where two partitions share a part, some requests are forwarded. */
const slotCount = 16_384;

export interface Server {
  readonly url: string;
  /** Empty if it does not say; undefined until it has answered for a key. */
  nodeId?: string;
  /** Its last failure was that it did not answer. */
  wasSilent?: boolean;
  failure?: { readonly ageMs: () => number; readonly avoidedMs: number } | undefined;
}

export interface Servers {
  readonly all: readonly Server[];
  /** Node ids by slot. */
  readonly leaders: (string | undefined)[];
  keyRouting: KeyRouting;
}

export function serversAt(urls: readonly string[]): Servers {
  const leaders = Array<string | undefined>(slotCount);
  return { all: urls.map((url) => ({ url })), leaders, keyRouting: 'key' };
}

/** All servers, the most promising first. @param key undefined: any node will do */
export function ranked(servers: Servers, key: string | undefined): readonly Server[] {
  const leader = key && servers.leaders[slotOf(hashOfKey(key, servers.keyRouting))];
  const rankOf = (server: Server): number => {
    if (isAvoided(server)) return server.wasSilent ? 4 : 3;
    if (leader === undefined || server.nodeId === leader) return 0;
    return server.nodeId === undefined ? 1 : 2;
  };
  return servers.all.toSorted((one, other) => rankOf(one) - rankOf(other));
}

/** Learns from the answer to a request for a key. */
export function noteLeader(servers: Servers, server: Server, headers: Headers): void {
  server.nodeId = headers.get('kommander-node') ?? '';
  const leader = headers.get('kommander-leader');
  const range = /^(key|prefix) (\d+) (\d+)$/.exec(headers.get('kommander-range') ?? '');
  if (leader === null || range === null) return;
  servers.keyRouting = range[1] as KeyRouting;
  servers.leaders.fill(leader, slotOf(Number(range[2])), slotOf(Number(range[3]) - 1) + 1);
}

export function noteFailure(server: Server, wasSilent = true): void {
  server.wasSilent = wasSilent;
  // Calls that fail together count once.
  if (isAvoided(server)) return;
  const avoidedMs = server.failure ? 2 * server.failure.avoidedMs : avoidedMsMin;
  server.failure = { ageMs: stopwatch(), avoidedMs: Math.min(avoidedMs, avoidedMsMax) };
}

function isAvoided({ failure }: Server): boolean {
  return failure !== undefined && failure.ageMs() < failure.avoidedMs;
}

function slotOf(hash: number): number {
  return Math.floor((hash / hashEnd) * slotCount);
}
