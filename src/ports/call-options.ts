// The options of waits and reads. They are defined here because the recipes (locks, queues and the
// like) also take them in a client, which knows nothing of a node.

/** How recent the state of a read must be, strongest first (docs/build/reads.md). */
export const consistencies = ['linearizable', 'lease', 'bounded', 'local'] as const;
/** Which acknowledged writes a read is sure to see. `ReadOptions` explains each level. */
export type Consistency = (typeof consistencies)[number];

/** How long a call waits before it fails. */
export interface WaitOptions {
  /** Ends the wait with ABORTED. A write that was already submitted may still commit. */
  readonly signal?: AbortSignal;
  /** Milliseconds, 1 … 2^31 - 1. Default: `proposalTimeoutMs` of the node. */
  readonly timeoutMs?: number;
}

/** How current the state has to be that a read sees. */
export interface ReadOptions extends WaitOptions {
  /**
   * `linearizable` (default): the read sees every write acknowledged before the call (ReadIndex,
   * thesis 6.4). `lease`: the same without asking a quorum each time, provided that no node's clock
   * is fast or slow by more than 5 %. `bounded`: the read sees every write acknowledged more than
   * `maxStalenessMs` before the call. `local`: the read sees what this node has applied so far.
   */
  readonly consistency?: Consistency;
  /** Milliseconds, 0 … 2^31 - 1. Required with `bounded`, and refused with any other level. */
  readonly maxStalenessMs?: number | undefined;
  /** As in `replicate`. */
  readonly forward?: boolean;
  /** As in `replicate`. */
  readonly key?: string | Uint8Array;
}

/**
 * Private: whether a write passes those that wait because of overload. With `true` it does so only
 * within the bound on such writes. `always` is for the renewals of leases, and for writers that
 * have a bound of their own.
 */
export type Urgency = boolean | 'always';
