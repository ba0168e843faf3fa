// When a queue or a schedule is in trouble. Findings, metrics, the dashboard and the command line
// all judge by these rules; docs/reference/metrics.md#findings states the same figures.

import type { QueueStatus } from '../queues/types.ts';
import type { ScheduleStatus } from '../schedules/schedule.ts';

export const troubleThresholds = {
  /** Milliseconds for which a ready job may wait. */
  waitMs: 300_000,
  /**
   * Milliseconds by which a schedule's run may be late. While an earlier run still goes on,
   * `lateBehindRunMs` applies instead.
   */
  lateMs: 30_000,
  lateBehindRunMs: 3_600_000,
  /** The share of the capacity for jobs that may be in use. */
  fullness: 0.8,
} as const;

export type ScheduleState = 'overdue' | 'failed' | 'running' | 'waiting';

/** For how long the first ready job has waited. */
export function waitMsOf({ readySinceMs }: QueueStatus, nowMs: number): number {
  return Math.max(0, nowMs - (readySinceMs ?? nowMs));
}

export function isStalled(queue: QueueStatus, nowMs: number): boolean {
  return !queue.isPaused && waitMsOf(queue, nowMs) >= troubleThresholds.waitMs;
}

/**
 * How late the next run is. That counts from the end of the last run at the earliest, so a run that
 * makes up for missed times is not late.
 */
export function lateMsOf({ nextMs, last }: ScheduleStatus, nowMs: number): number {
  return Math.max(0, nowMs - Math.max(nextMs ?? nowMs, last?.endedMs ?? 0));
}

export function scheduleStateOf(status: ScheduleStatus, nowMs: number): ScheduleState {
  const { running, last } = status;
  const startedMs = Math.max(0, ...running.map((run) => run.startedMs));
  const isOverdue =
    running.length === 0
      ? lateMsOf(status, nowMs) >= troubleThresholds.lateMs
      : Math.min(lateMsOf(status, nowMs), nowMs - startedMs) >= troubleThresholds.lateBehindRunMs;
  if (isOverdue) return 'overdue';
  if (last?.outcome === 'failed') return 'failed';
  return running.length > 0 ? 'running' : 'waiting';
}
