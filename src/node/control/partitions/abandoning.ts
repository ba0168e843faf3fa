// Takes a split out of the map once the replicas of its source have given it up
// (`replica/skips`).

import { isKommanderError } from '../../../base/errors.ts';
import { partitionBusy } from '../../../cluster/map-commands.ts';
import { obstaclesOf } from '../../peers/index.ts';
import { givenUpSplits } from '../../replica/index.ts';
import { commitMap } from '../map/committing.ts';
import { backgroundOperation, roundTripLimits } from '../operation.ts';
import type { Control } from '../state/context.ts';

/** Called once per election timeout. The command may be repeated. Never rejects. */
export async function abandonSplits(control: Control): Promise<void> {
  try {
    for (const split of givenUpSplits(control.replicas)) {
      const [obstacle] = obstaclesOf(control.peers, 'skips');
      if (obstacle !== undefined)
        throw partitionBusy(0, `"${obstacle.nodeId}" may run an earlier version, so upgrade it`);
      const limits = roundTripLimits(backgroundOperation(control));
      await commitMap(control, { kind: 'abandon', ...split }, limits);
    }
  } catch (error) {
    const level = isKommanderError(error) ? 'warn' : 'error';
    control.observe({ level, name: 'range-change-waits', fields: { kind: 'split', error } });
  }
}
