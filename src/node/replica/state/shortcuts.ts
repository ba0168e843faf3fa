// The shortcuts that a node takes around its Raft cores, and the thresholds that switch them on.
// Nothing but speed may depend on a threshold, so the simulator draws them for each run.
// docs/internals/raft.md#shortcuts-and-their-premises has what each shortcut relies on.

export type Shortcut =
  | 'appendHeld'
  | 'appendsJoined'
  | 'appendShortened'
  | 'noticeHeld'
  | 'roundHeld'
  | 'heartbeatOmitted'
  | 'ackOmitted'
  | 'commitStoredLazily'
  | 'applyDeferred'
  | 'turnHurried'
  | 'readHurried'
  | 'preVoteHurried';

export interface Thresholds {
  /**
   * After this many appends, each within `streakGapTicks` of the one before, another is expected.
   */
  readonly streakMin: number;
  readonly streakGapTicks: number;
  /**
   * From this `recentAppendCount` on, a node is busy: 40 appends a second with the default ticks.
   */
  readonly busyAppendsMin: number;
  /** With more partitions awake, each sends fewer heartbeats. */
  readonly denseAwakeMax: number;
  /** Appends that are further apart, or take longer to commit, are not held. */
  readonly gapMsMax: number;
  /**
   * Batching begins after this many "close" appends, each within `gapMsMax` of the one before. A
   * longer pause only halves their count, so a single pause in a long burst does not end batching.
   */
  readonly closeAppendsMin: number;
  /**
   * From this many entries on, a follower on which no caller waits applies them after the running
   * write, or at the next tick. So it acknowledges first, and applies while the leader does.
   */
  readonly heldEntriesMin: number;
  /** From this many entries on, all replicas wait for a later turn before they apply them. */
  readonly postponedEntriesMin: number;
  /**
   * After so many writes of a single entry in a row, a node assumes that writes come one by one.
   */
  readonly loneWritesMin: number;
  /**
   * Storing a session table with more sessions takes more than a few milliseconds, so entries are
   * applied meanwhile. A merge adds an eighth of this number in each turn of the event loop.
   */
  readonly quickSessionsMax: number;
  /** A limit on the window of admission control, beside those that are measured. */
  readonly windowMax?: number;
}

export const usualThresholds: Thresholds = {
  streakMin: 4,
  streakGapTicks: 4,
  busyAppendsMin: 4,
  denseAwakeMax: 64,
  gapMsMax: 10,
  closeAppendsMin: 32,
  heldEntriesMin: 16,
  postponedEntriesMin: 128,
  loneWritesMin: 8,
  quickSessionsMax: 8_192,
};
