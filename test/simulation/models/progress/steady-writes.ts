// The writes among which a follower must catch up. `faults/trials/catch-up.ts` has the rule.

import type { CatchUpView } from '../../../../src/testing/simulation/records/trial.ts';
import type { ModelProcess } from '../support/model.ts';
import { inside, type ProgressRun, put } from './calls.ts';

/** Keys that are tried. A partition with a narrow range may own none of them. */
const keysMax = 200;

export async function writeSteadily(
  run: ProgressRun,
  trial: CatchUpView,
  processes: readonly ModelProcess[],
): Promise<void> {
  const leader = processes.find(({ node }) => node.nodeId === trial.nodeId);
  if (leader === undefined) return;
  const keys = Array.from({ length: keysMax }, (_, number) => run.key(number));
  const key = keys.find((each) => leader.node.partitionOf(each) === trial.partitionId);
  const writes: Promise<unknown>[] = [];
  while (key !== undefined && trial.isActive) {
    const write = { key, bytes: trial.entryBytes };
    writes.push(inside(leader, () => put(leader.node, write, { timeoutMs: 1_000 })));
    await run.sleep(trial.gapMs);
  }
  await Promise.all(writes);
}
