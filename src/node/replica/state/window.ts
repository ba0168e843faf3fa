// What admission control has measured of a partition, and the window that follows from it
// (`proposals/next-window.ts`). Both are values, which are replaced and never changed.

/** What a sample has shown. */
export interface Measurement {
  readonly latencyMs: number;
  /** The entries up to the sampled one that were waiting, and those that came from this node. */
  readonly count: number;
  readonly ownCount: number;
  readonly ownBytes: number;
  /** What the entries before the sampled one have needed in the state machine. */
  readonly applyMs: number;
  /** What was spent at any load: on the smallest sync, or on timers and messages. */
  readonly fixedMs: number;
  /** The time for which entries of this partition may wait behind others. */
  readonly delayMs: number;
  readonly isHolding: boolean;
}

export interface Window {
  /** In entries; infinite until a latency is too high, and again once the load has fallen. */
  readonly limit: number;
  /** The part of the latency that does not depend on this partition's load. */
  readonly baseMs: number;
  /** The lowest latency of late. It does not age while writes are held. */
  readonly lowestMs: number;
  /** How much of the partition's recent work has come from this node, up to 1. */
  readonly share: number;
  readonly last: Measurement | undefined;
}

export const firstWindow: Window = {
  limit: Infinity,
  baseMs: 0,
  lowestMs: Infinity,
  share: 1,
  last: undefined,
};
