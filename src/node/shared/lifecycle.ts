// The stages of a node between its start and its end, and the counters of one run.

import { assert } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import type { Timestamp } from '../../ports/clock.ts';

/**
 * `forming`: the node waits for its cluster. `refused`: the cluster knows it by another data
 * directory, and it waits to be readmitted.
 */
export type NodeState = 'forming' | 'refused' | 'running' | 'closing' | 'closed' | 'failed';

/** One run of a node, from its start to its end. @owner wiring */
export interface Lifecycle {
  state: NodeState;
  /** The reason for the states `refused` and `failed`. */
  failure: KommanderError | undefined;
  /**
   * The node is starting, and applies its stored entries. It has no timer and no peers yet.
   * @owner replica/loop
   */
  isReplaying: boolean;
  /** Set near the end of closing: state machines get no more entries. */
  isDrained: boolean;
  /** The number of starts of this node. */
  readonly incarnation: number;
  /** Random for each start. It tells apart two processes that use copies of one directory. */
  readonly startId: string;
  /**
   * A timestamp above the time watermarks that all earlier starts have stored (`time/marks.ts`).
   */
  readonly startedAt: Timestamp;
  /** Starts at `startedAt`, so that the numbers of earlier starts are not used again. */
  nextRequestId: number;
  tickCount: number;
  /** When the running timer is due, on the monotonic clock. */
  timerDueMs: number;
  timerLatenessMsMax: number;
}

/** The states that may follow each state. A node whose start fails is closed at once. */
const nextStates: Readonly<Record<NodeState, readonly NodeState[]>> = {
  forming: ['running', 'refused', 'closing', 'failed', 'closed'],
  refused: ['running', 'closing', 'failed', 'closed'],
  running: ['closing', 'failed', 'closed'],
  closing: ['failed', 'closed'],
  failed: ['closed'],
  closed: [],
};

export function newLifecycle(
  start: Pick<Lifecycle, 'incarnation' | 'startId' | 'startedAt'>,
): Lifecycle {
  return {
    ...start,
    state: 'forming',
    failure: undefined,
    isReplaying: false,
    isDrained: false,
    nextRequestId: start.startedAt,
    tickCount: 0,
    timerDueMs: 0,
    timerLatenessMsMax: 0,
  };
}

/** @param failure the reason for `refused` and `failed`; closing keeps an earlier reason */
export function enterState(node: Lifecycle, state: NodeState, failure?: KommanderError): void {
  assert(nextStates[node.state].includes(state), `a ${node.state} node can become ${state}`);
  node.state = state;
  if (failure !== undefined || state === 'running') node.failure = failure;
}

/** A number that no request of this node has had, in this run or an earlier one. */
export function takeRequestId(node: Lifecycle): number {
  return node.nextRequestId++;
}
