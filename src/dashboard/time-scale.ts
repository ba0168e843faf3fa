// Maps the timestamps of a workflow run to positions on a time axis. Beside a wait of days, steps
// of milliseconds would be invisible, so the stretches that are far longer than all the rest are
// shortened (folded).

export interface TimeScale {
  /** 0 … 1, for a time between the first and the last. */
  readonly positionOf: (timeMs: number) => number;
  /** The stretches that are not to scale, in their order. */
  readonly collapsedPeriods: readonly { readonly fromMs: number; readonly untilMs: number }[];
}

/**
 * A stretch is folded if it lasts at least `msMin`, and `factor` times as long as all shorter ones
 * together. It is then drawn at most `share` times as long as the unfolded stretches together.
 */
const folding = { msMin: 2_000, factor: 5, share: 0.2 } as const;

/** @param times at least one, in any order */
export function timeScaleOf(times: readonly number[]): TimeScale {
  const sortedTimes = [...new Set(times)].sort((a, b) => a - b);
  const stretches = sortedTimes
    .slice(1)
    .map((untilMs, at) => ({ fromMs: sortedTimes[at] ?? 0, untilMs }));
  const lengths = stretches.map(({ fromMs, untilMs }) => untilMs - fromMs);
  let [keptMs, foldedFromMs] = [0, Infinity];
  for (const ms of lengths.toSorted((a, b) => a - b)) {
    if (keptMs > 0 && ms >= Math.max(folding.msMin, folding.factor * keptMs)) {
      foldedFromMs = ms;
      break;
    }
    keptMs += ms;
  }
  const collapsedPeriods = stretches.filter(
    ({ fromMs, untilMs }) => untilMs - fromMs >= foldedFromMs,
  );
  const foldMs = keptMs * Math.min(folding.share, 1 / collapsedPeriods.length);
  const totalMs = Math.max(1, keptMs + collapsedPeriods.length * foldMs);
  function positionOf(timeMs: number): number {
    let ms = timeMs - (sortedTimes[0] ?? 0);
    for (const { fromMs, untilMs } of collapsedPeriods) {
      const passed = Math.max(0, Math.min(1, (timeMs - fromMs) / (untilMs - fromMs)));
      ms -= passed * (untilMs - fromMs - foldMs);
    }
    return ms / totalMs;
  }
  return { positionOf, collapsedPeriods };
}
