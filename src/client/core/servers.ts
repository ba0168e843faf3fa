// Which of its URLs a client asks: the leader of a key, as far as earlier answers have told, and
// none that has just failed. Answers name leaders by node id, so a server cannot send the client,
// and its token, to another address.

import { type Hashes, hashEnd, hashOfKey, type KeyRouting } from '../../cluster/hash-ranges.ts';
import type { LeaderHint } from '../protocol/batch.ts';
import { stopwatch } from './runtime.ts';

/** Milliseconds for which a server is avoided: doubled with each failure in a row. */
const avoidedMsMin = 2_000;
export const avoidedMsMax = 60_000;
/**
 * Equal parts of all hashes, with one leader each. Where two partitions share a part, some requests
 * are forwarded.
 */
const slotCount = 16_384;
export const rangePattern: RegExp = /^(key|prefix) (\d{1,10}) (\d{1,10})$/;

export interface Server {
  readonly url: string;
  readonly origin: string;
  /** Grows whenever a part of an answer comes from this server. */
  heardCount: number;
  /** Milliseconds since the server refused a batch. */
  batchRefusalAgeMs?: () => number;
  /** The server has no keys, and so lacks the older path of batches. */
  isKeyless?: true;
  /** Resolves when the next batch may be sent. */
  batchGate?: Promise<void>;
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

/** The hashes that a partition has owned in one version of its range. */
export interface KnownRange extends Hashes {
  readonly version: number;
}

export interface Servers {
  readonly all: readonly Server[];
  /** Node ids by slot. */
  readonly leaders: (string | undefined)[];
  /** Leaders by range: hints that `leaders` agrees with. At most `slotCount`. */
  readonly hints: Map<string, string>;
  /** By slot, as the last answer to a batch has told. */
  readonly ranges: (KnownRange | undefined)[];
  keyRouting: KeyRouting;
  /** The node that leads the partition of the recipes, as the last answer has told. */
  recipesLeader?: string | undefined;
}

/** Stands for the partition of the recipes. No key is empty. */
export const recipesKey = '';

export function serversAt(urls: readonly string[]): Servers {
  const leaders = Array<string | undefined>(slotCount);
  return {
    all: urls.map((url) => ({
      url,
      origin: new URL(url).origin,
      heardCount: 0,
      joining: new Set(),
    })),
    leaders,
    hints: new Map(),
    ranges: Array<KnownRange | undefined>(slotCount),
    keyRouting: 'key',
  };
}

/** All servers, the most promising first. @param key undefined: any node will do */
export function ranked(servers: Servers, key: string | undefined): readonly Server[] {
  const leader =
    key === recipesKey
      ? servers.recipesLeader
      : key && servers.leaders[slotOf(hashOfKey(key, servers.keyRouting))];
  return rankedFor(servers, leader);
}

/** @param leader undefined: any node will do */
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

/** Learns from the answer to a request for a key. */
export function noteHeaders(servers: Servers, server: Server, headers: Pick<Headers, 'get'>): void {
  server.nodeId = headers.get('kommander-node') ?? '';
  const leader = headers.get('kommander-leader');
  if (leader !== null) noteLeader(servers, { leader, range: headers.get('kommander-range') ?? '' });
}

export function noteLeader(servers: Servers, { leader, range }: LeaderHint): void {
  const { leaders, hints } = servers;
  if (hints.get(range) === leader) return;
  const parts = rangePattern.exec(range);
  if (parts === null) return;
  servers.keyRouting = parts[1] as KeyRouting;
  const [first, last] = [slotOf(Number(parts[2])), slotOf(Number(parts[3]) - 1)];
  // The slots at the ends may be shared with neighbours.
  const isChange = leaders.slice(first + 1, last).some((known) => known !== leader);
  if (isChange || hints.size >= slotCount) hints.clear();
  leaders.fill(leader, first, last + 1);
  hints.set(range, leader);
}

export function noteRange({ ranges }: Servers, { range, rangeVersion: version }: LeaderHint): void {
  const parts = typeof version === 'number' ? rangePattern.exec(range) : null;
  if (version === undefined || parts === null) return;
  const [fromHash, endHash] = [Number(parts[2]), Number(parts[3])];
  const known = ranges[slotOf((fromHash + endHash) / 2)];
  if (known?.version === version && known.fromHash === fromHash && known.endHash === endHash)
    return;
  ranges.fill({ fromHash, endHash, version }, slotOf(fromHash), slotOf(endHash - 1) + 1);
}

/** The range of a key, if an answer has told it. It may be outdated. */
export function rangeOf({ ranges, keyRouting }: Servers, key: string): KnownRange | undefined {
  const hash = hashOfKey(key, keyRouting);
  const range = ranges[slotOf(hash)];
  return range !== undefined && hash >= range.fromHash && hash < range.endHash ? range : undefined;
}

/** Until the next answer about the range, its writes go alone. */
export function forgetRange({ ranges }: Servers, range: KnownRange): void {
  for (
    let slot = slotOf(range.fromHash);
    slot <= slotOf(Math.min(range.endHash, hashEnd) - 1);
    slot++
  )
    if (ranges[slot] === range) ranges[slot] = undefined;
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
