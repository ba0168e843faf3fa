// Lets a long time pass in a test cluster. The time in which nothing is due is skipped, and the
// nodes run whenever a timer of a service is due, so that timers can set further timers.

import { invalidArgument } from '../../base/errors.ts';
import type { Layers } from '../../node/layers.ts';
import { excuseLateness } from '../../node/ticker.ts';
import { isRelaying } from '../../node-services/messages/relay.ts';
import { Role } from '../../raft/types.ts';
import type { PacedTime } from './paced-time.ts';

/**
 * Milliseconds that are not skipped at the beginning and at the end: enough for an election. It is
 * also the longest that a continuous stream of due timers can delay a skip.
 */
const unskippedMs = 1_000;
/**
 * The most stops for timers. Further timers fire late, so that a rapidly repeating timer cannot
 * prolong the call without end.
 */
const stopsMax = 500;

/** Milliseconds without a write after which nothing more is expected in answer to a timer. */
const quietMs = 15;
/**
 * The longest wait for that quiet period at each stop. Under a steady load of writes it never
 * comes.
 */
const answerMsMax = 200;

/** @throws INVALID_ARGUMENT */
export async function advance(
  time: PacedTime,
  hosts: () => readonly Layers[],
  ms: number,
): Promise<void> {
  if (!Number.isSafeInteger(ms) || ms < 0)
    throw invalidArgument('ms', `ms is ${ms}; give a whole number of milliseconds, 0 or more`);
  const now = (): number => time.clock.monotonicMs();
  const endMs = now() + ms;
  const runUntil = async (untilMs: number): Promise<void> => {
    while (now() < untilMs) await time.step(untilMs - now());
  };
  await runUntil(Math.min(endMs, now() + unskippedMs));
  for (let stopCount = 0; now() < endMs - unskippedMs; stopCount++) {
    const idleMs = stopCount < stopsMax ? await untilQuiet(time, hosts) : endMs;
    const skippedMs = Math.max(0, Math.min(idleMs, endMs - unskippedMs - now()));
    // Tell the nodes that their timers will be late on purpose.
    for (const host of hosts()) excuseLateness(host, skippedMs);
    time.skip(skippedMs);
  }
  await runUntil(endMs);
  await fireDueTimers(time, hosts);
}

/** @returns the milliseconds until the next timer is due; infinite if there is none to stop for */
async function fireDueTimers(time: PacedTime, hosts: () => readonly Layers[]): Promise<number> {
  let idleMs = 0;
  for (let waitedMs = 0; waitedMs < unskippedMs; waitedMs += await time.step()) {
    // Also wait for messages between services that are being relayed, since one may set a timer.
    const isBusy = hosts().some(({ api }) => isRelaying(api));
    idleMs = (await firstDueMs(hosts())) - time.clock.wallMs();
    if (idleMs > 0 && !isBusy) break;
  }
  return idleMs > 0 ? idleMs : Number.POSITIVE_INFINITY;
}

async function firstDueMs(hosts: readonly Layers[]): Promise<number> {
  let firstMs = Number.POSITIVE_INFINITY;
  for (const { replicas } of hosts) {
    for (const { raft, machine, stopError } of replicas.partitions.values()) {
      if (raft.role !== Role.leader || stopError !== undefined) continue;
      firstMs = Math.min(firstMs, (await machine?.agenda?.())?.dueMs ?? firstMs);
    }
  }
  return firstMs;
}

/**
 * As `fireDueTimers`, but also waits until writes have stopped: a worker or consumer may react to a
 * timer, and set further timers.
 */
async function untilQuiet(time: PacedTime, hosts: () => readonly Layers[]): Promise<number> {
  const entryCount = (): number =>
    hosts()
      .flatMap(({ replicas }) => [...replicas.partitions.values()])
      .reduce((sum, { applyState }) => sum + applyState.lastApplied, 0);
  const beganMs = time.clock.monotonicMs();
  const spentMs = (): number => time.clock.monotonicMs() - beganMs;
  const idleMs = await fireDueTimers(time, hosts);
  // Timers that repeat themselves quickly never fall quiet.
  if (idleMs <= 2 * quietMs || spentMs() >= unskippedMs) return idleMs;
  for (let calmMs = 0; calmMs < quietMs && spentMs() < answerMsMax;) {
    const before = entryCount();
    const stepMs = await time.step();
    calmMs = entryCount() === before ? calmMs + stepMs : 0;
  }
  return fireDueTimers(time, hosts);
}
