// Keeps the time of a node at the median of the members' wall clocks. Log entries get their
// timestamps from this time, and timers and expiry depend on those, so one wrong clock must not
// decide it (docs/internals/cluster.md#the-time-of-the-log).
//
// The node's time (`time.steadyClock`) follows the host's wall clock, but ignores its jumps;
// `leadMs` is how far it is ahead of that clock. The node reads its peers' wall clocks once a
// minute, and once per election timeout while they may disagree. If its time is too far from the
// median, it sets the time to the median. Such a correction is called a step.
//
// A node that has just started has only its own clock, which may be hours off. Until a peer
// confirms the time, `time.start` is set, with these fields:
//
// - `check`: `undisputed` at first, `disputed` once the timestamp of a peer's message has
//   disagreed, and `compared` once clocks were read without a majority for this time.
// - `usage`: `unused` at first, `held` while proposals wait for the comparison, and `stamped` once
// an
//   entry has got its timestamp from this time.
// - `floor`: a timestamp that is not below any from before the restart.

import { driftError } from '../../../time/hybrid-clock.ts';
import { type ClockReading, hasMajority, nearestMedianMs } from '../../../time/median-time.ts';
import { clockToleranceMs, isPlausible } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { readPeerClocks } from '../../peers/index.ts';
import { markDirty } from '../../replica/index.ts';
import { confirmStart, driftMsMax, moveTime, noteCompared, nowMs } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';

/** The regular comparison detects a clock that drifts without ever jumping. */
const comparisonIntervalMs = 60_000;
/**
 * A step that no other node confirms, or that moves timestamps backwards, is made only after it has
 * been needed for this long.
 */
const stepDelayMs = 60_000;

/** Called at every tick. */
export function tickTime(control: Control): void {
  const { time, clocks } = control;
  // Reading the time notices a jump of the wall clock.
  time.steadyClock.wallMs();
  if (time.jump !== undefined && time.jump !== clocks.loggedJump) {
    clocks.loggedJump = time.jump;
    control.observe({ level: 'warn', name: 'clock-jumped', fields: { byMs: time.jump.byMs } });
  }
  if (control.node.state !== 'running') return;
  if (time.start?.usage === 'held') retryHeldEntries(control);
  if (nowMs(control) - clocks.comparedAtMs >= intervalMs(control)) void compareClocks(control);
}

/**
 * Ends the phase after startup in which this node's time is unconfirmed (`time.start`), because
 * another node agrees with it. Proposals that were held back for that are retried.
 */
export function confirmStartupTime(control: Control): void {
  if (control.time.start?.heldUntilMs !== undefined) retryHeldEntries(control);
  confirmStart(control.time);
}

/** Moves the time now, in place of any planned step. */
export function stepTime(control: Control, toMs: number): void {
  control.clocks.plannedStep = undefined;
  moveTime(control, toMs);
}

/** The time between two comparisons; none while a disputed start may hold up the first entries. */
function intervalMs({ time: { start, steadyClock }, clocks, settings }: Control): number {
  if (start?.check === 'disputed' && start.usage !== 'stamped') return 0;
  const isInDoubt =
    clocks.isDisputed || steadyClock.leadMs !== 0 || clocks.plannedStep !== undefined;
  return isInDoubt ? settings.electionMs : comparisonIntervalMs;
}

function retryHeldEntries(control: Control): void {
  for (const partition of control.replicas.turns.tickedPartitions)
    if (partition.proposals.queue.length > 0) markDirty(control.replicas, partition);
}

/** Never rejects: the next comparison tries again. */
async function compareClocks(control: Control): Promise<void> {
  const { clocks } = control;
  const beganMs = nowMs(control);
  // Keeps `tickTime` from starting a second comparison meanwhile.
  clocks.comparedAtMs = Number.POSITIVE_INFINITY;
  clocks.isDisputed = false;
  try {
    await readPeerClocks(control.peers);
    if (control.node.state === 'running') correctTime(control);
  } catch (error) {
    control.observe({ level: 'error', name: 'clock-comparison-failed', fields: { error } });
  }
  clocks.comparedAtMs = beganMs;
}

/**
 * Steps the time to the median, if it is too far from it. The step is made at once, unless this
 * node is the only member or timestamps would go back; then it waits for `stepDelayMs`.
 */
function correctTime(control: Control): void {
  const { time, clocks } = control;
  const readings = plausibleReadings(control);
  const isAlone = control.peers.replicaIds.size === 1;
  // If there are other members but none has answered, this node's clock alone decides nothing.
  if (!isAlone && ![...control.peers.table.values()].some(({ clock }) => clock !== undefined))
    return;
  const timeMs = time.steadyClock.wallMs();
  const toMs = targetTimeMs(control, readings, timeMs);
  if (Math.abs(toMs - timeMs) <= clockToleranceMs) clocks.plannedStep = undefined;
  else if (!(isAlone || isBackwards(control, toMs)) || hasStepPersisted(control, toMs - timeMs))
    stepTime(control, toMs);
  if (time.start === undefined || isAlone) return;
  noteCompared(time);
  if (hasMajority(readings, time.steadyClock.lastMs)) confirmStartupTime(control);
}

/**
 * The wall clocks of this node and its peers, without those that cannot be right. Warns of peers
 * that are far ahead.
 */
function plausibleReadings(control: Control): ClockReading[] {
  const { steadyClock } = control.time;
  const timeMs = steadyClock.wallMs();
  const readings = [{ wallMs: timeMs - steadyClock.leadMs, errorMs: 0 }];
  for (const { nodeId: from, clock } of control.peers.table.values()) {
    if (clock === undefined) continue;
    const { originMs, errorMs } = clock;
    const wallMs = Math.round(originMs + nowMs(control));
    readings.push({ wallMs, errorMs });
    if (wallMs - errorMs - timeMs <= driftMsMax) continue;
    const error = driftError(wallMs - timeMs, driftMsMax);
    control.observe({ level: 'warn', name: 'clock-drift', fields: { from, error } });
  }
  return readings.filter(({ wallMs }) => isPlausible(wallMs));
}

function targetTimeMs(
  { time }: Control,
  readings: readonly ClockReading[],
  timeMs: number,
): number {
  const medianMs = nearestMedianMs(readings, timeMs);
  const { start } = time;
  const isJustStarted =
    start !== undefined && start.usage !== 'stamped' && start.check !== 'compared';
  if (!isJustStarted || readings.length !== 2) return medianMs;
  if (hasMajority(readings, medianMs)) return medianMs;
  // There are only two clocks, and they differ, so the median cannot tell which is right. A node
  // that has just started takes the earlier one, by which nothing expires early. It ignores a clock
  // that is behind its timestamps from before the restart.
  const floorMs = timestampWallMs(start.floor) - clockToleranceMs;
  const candidatesMs = readings.map(({ wallMs }) => wallMs).filter((wallMs) => wallMs >= floorMs);
  return candidatesMs.length > 0 ? Math.min(...candidatesMs) : medianMs;
}

/**
 * Whether a step would take the timestamps of the log back, instead of only bringing a starting
 * node to the time of its peers.
 */
function isBackwards({ time }: Control, toMs: number): boolean {
  const { start, hybridClock } = time;
  if (timestampWallMs(hybridClock.now()) - toMs <= driftMsMax) return false;
  if (start === undefined || start.usage === 'stamped') return true;
  // This node has stamped nothing since its start. So timestamps go back only if both its stored
  // ones and those in its peers' disagreeing messages are far ahead of the new time.
  const knownMs = Math.min(timestampWallMs(start.floor), start.disputedMs ?? Infinity);
  return knownMs - toMs > driftMsMax;
}

/** Whether the same step has been called for during `stepDelayMs`. */
function hasStepPersisted(control: Control, byMs: number): boolean {
  const { clocks } = control;
  if (clocks.plannedStep === undefined || Math.abs(clocks.plannedStep.byMs - byMs) > driftMsMax)
    clocks.plannedStep = { byMs, dueMs: nowMs(control) + stepDelayMs };
  return nowMs(control) >= clocks.plannedStep.dueMs;
}
