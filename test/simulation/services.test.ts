// `simulate` takes the service of a user: its timers fire, also while partitions split and merge.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine } from '../../src/index.ts';
import { simulate } from '../../src/testing/index.ts';

for (const faults of ['swarm', 'ranges'] as const) {
  test(`the commands, refusals and timers of a service run in the profile ${faults}${faults === 'swarm' ? ' (slow)' : ''}`, async () => {
    let releasedCount = 0;
    const halls = defineMachine({
      initial: () => ({ held: new Map<string, number>() }),
      keyed: true,
      commands: {
        hold: command({ key: (hall: string) => hall }, ({ held }, hall, context) => {
          const count = held.get(hall) ?? 0;
          if (count === 3) return context.refuse('SOLD_OUT');
          context.setTimer(context.newId(), { afterMs: 200 }, 'release', hall);
          return held.set(hall, count + 1).get(hall);
        }),
        release: command({ key: (hall: string) => hall }, ({ held }, hall) => {
          releasedCount += 1;
          held.set(hall, (held.get(hall) ?? 0) - 1);
        }),
      },
    });
    const { report } = await simulate({
      ...{ seed: 1, nodes: 3, partitions: 2, clients: 2, durationMs: 2_000, faults },
      stateMachine: halls,
      invariant: ({ state }) =>
        [...state.held.values()].some((count) => count < 0) ? 'a timer fired twice' : undefined,
      workload: {
        next(random) {
          const key = `hall ${random.below(8)}`;
          const entry = halls.encode({ name: 'hold', input: key });
          return { kind: 'write', partitionId: 1, key, input: key, ...entry, output: String };
        },
      },
    });
    assert.equal(report, undefined);
    assert.ok(releasedCount > 0);
  });
}
