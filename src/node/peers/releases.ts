// What a node knows about its own release and those of its peers.

import type { Endpoint } from '../../ports/transport.ts';

/** Later generations tell how far they are beyond this one: their level. Earlier ones are known by what they leave out. */
export const generationWithoutLevel = 3;

/** A generation as it is sent and stored. */
export function levelOf(generation: number): number {
  return Math.max(0, generation - generationWithoutLevel);
}

export interface Release {
  readonly generation: number;
  /** The node keeps the way back to this generation. Its own, if it holds nothing off. */
  readonly holdGeneration: number;
}

/** Keys of the metadata. */
export interface StartKeys {
  readonly own: string;
  readonly members: string;
}

export interface Releases {
  readonly own: Release;
  /** The level that all members are known to have. Stored, so that a member may be down later. */
  clusterLevel: number;
  /** Some partition has applied an entry of the ledger, here or on a peer. */
  hasLedger: boolean;
  /** Where this node had moved before its upgrade. */
  readonly inheritedEndpoint: Endpoint | undefined;
  /** Where this directory keeps its starts (`untimed-starts.ts`). */
  readonly startKeys: StartKeys;
}
