// What a node keeps in order to store small states soon after their last writes.

/**
 * The commands of a partition that no snapshot has. Times are on the monotonic clock.
 * @owner replica/snapshots
 */
export interface Unsaved {
  readonly firstMs: number;
  lastMs: number;
  count: number;
}

/** @owner replica/snapshots */
export interface IdleSnapshots<Partition> {
  /** In the order of their first such command. */
  readonly unsaved: Map<Partition, Unsaved>;
  /** One is stored at a time. */
  taking: Partition | undefined;
  notBeforeMs: number;
}

export function newIdleSnapshots<Partition>(): IdleSnapshots<Partition> {
  return { unsaved: new Map(), taking: undefined, notBeforeMs: -Infinity };
}
