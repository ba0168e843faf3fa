// The recipes in a cluster under the virtual clock, and their state machine alone.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { openRecipes, type Recipes, recipeMachine } from '../../src/recipes/index.ts';
import type { Log } from '../../src/recipes/operation.ts';
import { emptyState, type State } from '../../src/recipes/state.ts';
import { timestampAt } from '../../src/time/timestamp.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

/** In a cluster of one node, `b` and `c` are `a`. */
export interface Stage extends Readonly<Record<'a' | 'b' | 'c', Recipes>> {
  readonly cluster: NodeCluster;
  readonly sleep: (ms: number) => Promise<void>;
  /** Opens further recipes on a node, as another process would. */
  readonly open: (nodeId: string, clock?: Partial<Clock>) => Recipes;
}

/** Virtual time passes while `body` runs. Node a leads. */
export function recipeTest(
  name: string,
  body: (stage: Stage) => Promise<void>,
  options: NodeClusterOptions = {},
): void {
  test(name, async () => {
    const settings = { stateMachine: recipeMachine, ...options.settings };
    await using cluster = nodeCluster({ ...options, settings });
    await cluster.openAll();
    await cluster.makeLeader('a');
    const open: Stage['open'] = (nodeId, changes) => {
      const clock = must(cluster.seat(nodeId).clock, 'it runs');
      return openRecipes(cluster.node(nodeId), { clock: { ...clock, ...changes } });
    };
    const sleep = (ms: number) =>
      new Promise<void>((resolve) => cluster.time.setTimer(ms, resolve));
    const a = open('a');
    const [b = a, c = a] = cluster.nodeIds.slice(1).map((nodeId) => open(nodeId));
    const playing = body({ a, b, c, cluster, sleep, open });
    const ended: unknown[] = [];
    void Promise.allSettled([playing]).then((outcome) => ended.push(outcome));
    // `cluster.drive` would stop at every millisecond.
    for (let ms = 0; ended.length === 0; ms += 100) {
      assert.ok(ms < 60_000, 'the test ends within a minute');
      await cluster.run(100);
    }
    await playing;
  });
}

export function abortOf(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener('abort', resolve));
}

interface SwitchedMachine {
  readonly state: State;
  /** When each timer is due. None fires by itself. */
  readonly timers: ReadonlyMap<string, number>;
  readonly run: (kind: string, fields: object) => unknown;
  /** Sets the timestamps. The time of timers does not go back with them. */
  readonly moveTo: (ms: number) => void;
}

/** The commands of the last version without a node. */
export function switchedMachine(startMs: number): SwitchedMachine {
  const state = emptyState();
  const timers = new Map<string, number>();
  let [index, stampMs, timeMs] = [0, startMs, startMs];
  return {
    state,
    timers,
    run(kind, fields) {
      const entry = { partitionId: 1, index: ++index, term: 1, timestamp: timestampAt(stampMs) };
      const log: Log = {
        entry,
        timeMs,
        setTimer: (id, { atMs }) => timers.set(id, atMs),
        cancelTimer: (id) => timers.delete(id),
      };
      const given = [state, { kind, ...fields }, entry, log];
      return Reflect.apply(recipeMachine.definition.apply, {}, given) as unknown;
    },
    moveTo(ms) {
      stampMs = ms;
      timeMs = Math.max(timeMs, ms);
    },
  };
}
