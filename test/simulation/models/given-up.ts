// Some splits and merges stop every replica, until the operator gives them up. The simulator's own
// rules check that every key keeps one owner and all its writes.

import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { randomStreamOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model } from './support/model.ts';

const counters = { stopped: 'a replica stopped in a split or merge' } as const;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['ranges'],
  counters,
  begin: (run) => ({
    failsAt(partitionId, { fromHash, endHash }) {
      // A replica that leaves deletes all hashes.
      if (endHash - fromHash === 2 ** 32) return false;
      const isFatal =
        randomStreamOf(run.settings.seed, `${partitionId} ${fromHash}`).below(4) === 0;
      if (isFatal) run.count('stopped');
      return isFatal;
    },
  }),
};
