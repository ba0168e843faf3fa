// At the start, gives a machine whose own store is behind the base of the log the entries in
// between. The session table, the members and the range have them already.

import { decode } from '../../../base/codec.ts';
import { serviceStepCodec } from '../../../ports/service-steps.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { Entry } from '../../../raft/types.ts';
import { decodePayload, sessionEntryIn, systemTypes } from '../../shared/index.ts';
import { rangeStepIn } from '../range-versions.ts';
import { replaceRange } from '../snapshots/range-machine.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { specialUnit } from '../units/queue.ts';
import { addCommands, deliverUnskipped, entriesBelowBase } from './delivery.ts';

/**
 * @returns false if an entry needs what the node may no longer have: the source of a merge, or the
 *   code of a service's earlier version
 * @throws APPLY_FAILED, WAL_CORRUPT
 */
export async function tryReplayIntoStore(
  replicas: Replicas,
  partition: Partition,
): Promise<boolean> {
  const { machine, applyState } = partition;
  if (machine?.agenda !== undefined && applyState.machineIndex === 0) return false;
  // Look first, so that a store which is then refused stays as it is.
  for await (const entries of entriesBelowBase(replicas, partition))
    if (!entries.every(isRepeatable)) return false;
  const commands: CommittedEntry[] = [];
  const flush = async (): Promise<void> => {
    while (commands.length > 0) {
      await replicas.turns.budget.pause;
      const batch = commands.splice(0, applyState.countMax);
      await deliverUnskipped(replicas, partition, batch, () => {});
    }
  };
  for await (const entries of entriesBelowBase(replicas, partition)) {
    for (const entry of entries) {
      const step = rangeStepIn(entry);
      if (step?.kind === 'split') {
        await flush();
        await replaceRange(replicas, partition, { ...step, index: entry.index });
      } else if (isServiceStep(entry)) {
        await flush();
        addCommands(commands, partition, entry, undefined);
        await flush();
      } else if (specialUnit(entry) === undefined)
        addCommands(commands, partition, entry, sessionEntryIn(entry));
    }
    await flush();
  }
  return true;
}

function isRepeatable(entry: Entry): boolean {
  if (!isServiceStep(entry)) return rangeStepIn(entry)?.kind !== 'merge';
  return decode(serviceStepCodec, decodePayload(entry).data).kind !== 'switch';
}

function isServiceStep(entry: Entry): boolean {
  const unit = specialUnit(entry);
  return unit?.kind === 'system' && unit.type === systemTypes.service;
}
