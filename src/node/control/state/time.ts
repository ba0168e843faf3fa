// What a node keeps to compare its time with the wall clocks of its peers. The time itself is in
// `shared/time`.

/** Times are on the monotonic clock. */
export interface ClockComparison {
  /** When the last comparison began; infinite while it runs. */
  comparedAtMs: number;
  /** Whether a frame has disagreed with this node's time since the last comparison began. */
  isDisputed: boolean;
  /** A correction of the node's time that is made only if it is still needed at `dueMs`. */
  plannedStep: { readonly byMs: number; readonly dueMs: number } | undefined;
  /** The last jump of the wall clock that was logged. */
  loggedJump: object | undefined;
}

export function newClockComparison(comparedAtMs: number): ClockComparison {
  return { comparedAtMs, isDisputed: false, plannedStep: undefined, loggedJump: undefined };
}
