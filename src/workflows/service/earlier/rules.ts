// What each version of the workflow service does that the one before it does not. Logs replay with
// the version that has written them, and `holdVersions` lets a partition run any version, so no row
// may change. A new behaviour gets a row with a new version.

/** For each rule, the first version that has it. */
const firstVersions = {
  // Version 1 has its own code, in `v1`, so only workers ask for the rules of version 2.
  /** The history has notes, such as `lost` and `unused`. */
  storesNotes: 2,
  /** An error keeps its `fields` and `causes`. */
  storesErrorDetails: 2,
  /** A run has the value of `flow.publish`. */
  storesProgress: 2,
  /** A lease lists the steps that may have begun. */
  listsRunningSteps: 2,
  /** The command `late`. */
  takesLateResults: 2,
  /** A run that has stopped cancels its children before it ends. */
  stopsChildrenFirst: 2,

  /** `save` and `retry` take the kinds and fields of `version3Inputs`. */
  hasVersion3Inputs: 3,
  /** Signals have numbers, and one that a wait has only borrowed returns to the queue in order. */
  requeuesSignals: 3,
  /** The idempotency keys of a child, and after `continueAsNew`, follow from `key-base.ts`. */
  derivesKeys: 3,
  /** A retry keeps nothing that has followed an undone step (`followers.ts`). */
  checksFollowers: 3,
  /** A child whose ancestors have all completed is retried alone. */
  retriesChildAlone: 3,
  /** Notes `reached` say which names a run has come to, for `flow.hasPassed`. */
  notesReached: 3,

  /** Workers learn of a signal that only their code may list, and answer with `relist`. */
  reportsUnlistedSignals: 4,
  /** A changed list of a `waitForAny` is stored beside the first one, and not over it. */
  keepsFirstSignalList: 4,
  /** A wait does not time out for the sake of an older signal or wait. */
  servesDueWaits: 4,
  /** An unread signal refuses a retry only if it came after an undone step, and a wait lists it. */
  ignoresStraySignals: 4,
  /** A retry that drops nothing leaves a note `reached` too. */
  notesEveryRetry: 4,
  /** `continueAsNew` remembers which of the remaining effects have an undo. */
  carriesUnsettled: 4,

  /** A stuck run tries again without end, unless that repeats steps. */
  keepsTryingStuckRuns: 5,
  /** A retry drops more if the function throws again at an outcome that was kept. */
  widensRetries: 5,
  /** A child knows the ancestors that hold a place, so that a deadlock is found. */
  tracksHoldingAncestors: 5,
  /** A restore flags all runs that are under way, and does not count as a recovery. */
  flagsRestoredRuns: 5,

  /** An ended run that needs an administrator moves to a third list when it is displaced. */
  setsRunsAside: 6,
  /** The command `shed` drops ended runs while a node's memory is full. */
  shedsRuns: 6,

  /**
   * The leader tells the room. Runs that have not begun wait for it, and unsettled runs shrink
   * and refuse new ones, but are never dropped.
   */
  keepsWithinRoom: 7,
} as const;

/** Whether this version of the service follows the rule. */
export function hasRule(version: number, rule: keyof typeof firstVersions): boolean {
  return version >= firstVersions[rule];
}
