// Ranks the servers of a client for a call: first the leader of the key, as far as earlier answers
// have reported it, and last those that have just failed. Answers name leaders by node id, so a
// server cannot send the client, and its token, to another address.

import { doubled } from '../../base/backoff.ts';
import type { KeyLeaders } from './key-leaders.ts';
import { stopwatch } from './runtime.ts';
import type { ClockOffset } from './server-clock.ts';
import type { ClientSocket } from './socket.ts';

/** Milliseconds for which a server is avoided: doubled with each failure in a row. */
const avoidedMsMin = 2_000;
export const avoidedMsMax = 60_000;
/** Milliseconds without batches for a server that has refused one: it may be upgraded meanwhile. */
export const unbatchedMs = 60_000;

/** Milliseconds after a refusal for overload in which silence is no sign of a dead connection. */
const overloadedMs = 2_000;

export interface Server {
  readonly url: string;
  readonly origin: string;
  readonly clockOffset: ClockOffset;
  /** Grows whenever a part of an answer comes from this server. */
  heardCount: number;
  /** Milliseconds that its last attempt took. Infinity if that was refused for overload. */
  answerMs: number;
  /** The running attempts with `isDuplicate`, of all calls. */
  duplicateCount: number;
  /** The open connections may be dead, or lead to a sick node behind a load balancer. */
  needsNewConnection: boolean;
  readonly sockets: ServerSockets;
  /** Milliseconds since the server refused a write because its partition is overloaded. */
  overloadAgeMs?: () => number;
  /** Milliseconds since the server refused a batch. */
  batchRefusalAgeMs?: () => number;
  /** The server has no key-value store, and so lacks `/v1/kv`, its route for batches. */
  isKeyless?: true;
  /** Resolves when the next batch may be sent. */
  batchGate?: Promise<void>;
  /** Its last batch had more than a single call. */
  wasBatched?: boolean;
  /** What is to be called before the next batch is sent. */
  readonly joining: Set<() => void>;
  /**
   * Empty if the server does not name its node; undefined until the server has answered for a key.
   */
  nodeId?: string;
  /** The server's last failure was that it did not answer. */
  wasSilent?: boolean;
  failure?: { readonly ageMs: () => number; readonly avoidedMs: number } | undefined;
}

/** What a client knows of the sockets of a server. @see takeOffer */
interface ServerSockets {
  /** The WebSocket that carries all requests to this server. */
  shared?: ClientSocket;
  openedAgeMs?: () => number;
  /** Answers over HTTP that have offered a socket. */
  offerCount: number;
  /** The node offered a socket for calls, but its greeting allowed only one stream per socket. */
  isForStreams?: true;
  refusal?: { readonly ageMs: () => number; readonly forMs: number } | undefined;
}

export interface Servers {
  readonly all: readonly Server[];
  /** Absent in a client that has no keys. */
  readonly keyLeaders: KeyLeaders | undefined;
  /**
   * A URL is only a path, and there is no web page to resolve it against. No call can be made then.
   */
  readonly lacksPage?: boolean;
}

export function serverAt(url: string, cluster: ClockOffset['cluster'] = {}): Server {
  return {
    url,
    origin: URL.canParse(url) ? new URL(url).origin : '',
    clockOffset: { cluster },
    heardCount: 0,
    answerMs: 0,
    duplicateCount: 0,
    needsNewConnection: false,
    sockets: { offerCount: 0 },
    joining: new Set(),
  };
}

/** All servers, the most promising first. @param leader undefined: any node will do */
export function rankedFor(servers: Servers, leader: string | undefined): readonly Server[] {
  const rankOf = (server: Server): number => {
    if (isAvoided(server)) return server.wasSilent ? 4 : 3;
    if (leader === undefined || server.nodeId === leader) return 0;
    return server.nodeId === undefined ? 1 : 2;
  };
  // Several times faster than a sort.
  const sorted: Server[] = [];
  const ranks = servers.all.map(rankOf);
  for (let rank = 0; sorted.length < ranks.length; rank++)
    for (let at = 0; at < ranks.length; at++)
      if (ranks[at] === rank) sorted.push(servers.all[at] as Server);
  return sorted;
}

export function takesBatches({ batchRefusalAgeMs }: Server): boolean {
  return (batchRefusalAgeMs?.() ?? unbatchedMs) >= unbatchedMs;
}

/** @param isBusy the load may explain the failure */
export function noteFailure(server: Server, wasSilent = true, isBusy = false): void {
  server.wasSilent = wasSilent;
  // A busy event loop accepts connections slowly, so requests on new ones would wait unseen.
  if (!isBusy && (server.overloadAgeMs?.() ?? overloadedMs) >= overloadedMs) {
    server.needsNewConnection = true;
    server.sockets.shared?.retire();
  }
  // Calls that fail together count once.
  if (isAvoided(server)) return;
  const { failure } = server;
  const avoidedMs = failure ? doubled(failure.avoidedMs, 1, avoidedMsMax) : avoidedMsMin;
  server.failure = { ageMs: stopwatch(), avoidedMs };
}

/** Each socket closes after its last answer. */
export function closeSockets({ all }: Servers): void {
  for (const { sockets } of all) sockets.shared?.retire();
}

function isAvoided({ failure }: Server): boolean {
  return failure !== undefined && failure.ageMs() < failure.avoidedMs;
}
