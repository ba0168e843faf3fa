// Pauses between the attempts of a request.

import { nowMs } from '../shared/context.ts';
import type { WaitLimits } from '../shared/wait.ts';
import { waited } from '../shared/wait.ts';
import type { Peers } from './context.ts';

/**
 * Pauses after an attempt that has failed. The pause ends early at a new version of the map, when this node has stored the
 * state of a split or merge, and at the deadline.
 *
 * @param attempt counts from 0
 * @throws ABORTED
 */
export async function backOff(peers: Peers, limits: WaitLimits, attempt: number): Promise<void> {
  const { clock, electionMs } = peers.settings;
  const restMs = Math.max(0, limits.deadlineMs - nowMs(peers));
  const pauseMs = Math.min(firstPauseMs * 2 ** attempt, electionMs / 4, restMs);
  await waited<void>(limits, (wait) => {
    const wake = (): void => {
      peers.sleepers.delete(wake);
      timer.cancel();
      wait.succeed();
    };
    const timer = clock.setTimer(pauseMs, wake);
    peers.sleepers.add(wake);
  });
}

/** The first pause between two attempts. It doubles, up to a quarter of an election timeout. */
const firstPauseMs = 2;
