// What the routes of the key-value store keep for one node.

import type { Served } from '../../../http/group.ts';
import { Leaders } from '../../../http/leaders.ts';
import type { KommanderNode, PartitionId } from '../../../index.ts';
import type { KeyValueMachine } from '../store/machine.ts';
import type { Watches } from '../watch/watches.ts';

/** The parts of the store that exist before its routes. */
export interface KeyStore {
  /** The state machine of each of the node's partitions 1 … n. */
  readonly machines: ReadonlyMap<PartitionId, KeyValueMachine>;
  readonly watches: Watches;
}

/** What the writes through one node share. */
export interface KeyWriter {
  readonly node: KommanderNode;
  readonly leaders: Leaders;
  /**
   * The keys whose other writes wait for a write of several steps (`withKeyHeld`). Each promise
   * resolves when the last such write of its key is done.
   */
  readonly heldKeys: Map<string, Promise<unknown>>;
  /**
   * The partitions that are known to be at version 2 of the state machine (`extended-writes.ts`).
   */
  readonly switched: Set<PartitionId>;
  /** The server's own sessions that no write uses now. */
  readonly idleSessions: { idempotencyKey: string; sequence: number }[];
}

export type ServedKeys = Served & KeyStore & KeyWriter;

export function newKeyWriter(node: KommanderNode): KeyWriter {
  const leaders = new Leaders(node);
  return { node, leaders, heldKeys: new Map(), switched: new Set(), idleSessions: [] };
}
