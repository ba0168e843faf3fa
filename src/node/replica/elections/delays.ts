// By how much a delay lengthens an election timeout, and for how long it is remembered. A delay is
// a stall of this node (`own-stalls.ts`), or a quorum that was slow to answer (`timeouts.ts`).

import type { Delay } from '../state/elections.ts';

export const timeoutLimits = {
  /** The largest multiple of the configured timeout. */
  scaleMax: 32,
  /**
   * A stall is remembered for so many of the timeouts that it asks for. That spans several slow
   * writes, whose times vary widely.
   */
  memoryTimeouts: 4,
} as const;

/** The time of a node, in ticks. */
export interface Ticks {
  readonly settings: { readonly electionTicks: number };
  readonly node: { readonly tickCount: number };
}

/**
 * Notes that something has just taken `ticks`. Among delays that follow each other closely, a short
 * one only halves the scale.
 */
export function noteDelay(time: Ticks, delay: Delay, ticks: number): void {
  const { settings, node } = time;
  if (2 * ticks <= settings.electionTicks) return;
  const doublings = Math.ceil(Math.log2((2 * ticks) / settings.electionTicks));
  const scaleMin = scaleAt(time, delay, node.tickCount) / 2;
  delay.scale = Math.max(scaleMin, Math.min(2 ** doublings, timeoutLimits.scaleMax));
  delay.endTick = node.tickCount;
}

/** The scale of a delay that ended at most one election timeout before `tick`; otherwise 1. */
export function scaleAt({ settings }: Ticks, delay: Delay, tick: number): number {
  return tick - delay.endTick <= settings.electionTicks ? delay.scale : 1;
}

/** The scale of a delay for as long as it is likely to recur; otherwise 1. */
export function rememberedScale({ settings, node }: Ticks, { scale, endTick }: Delay): number {
  const memoryTicks = timeoutLimits.memoryTimeouts * scale * settings.electionTicks;
  return node.tickCount - endTick <= memoryTicks ? scale : 1;
}
