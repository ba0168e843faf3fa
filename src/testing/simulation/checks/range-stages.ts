// Follows each replica, after every step of a simulation, through the stages of splits, merges and
// the dropping of its data. Each stage is counted, and announced to the faults that wait for it
// (`FaultPoint` in `world.ts`). A merge begins with a seal, the entry that freezes its source.

import { partOf } from '../../../base/parts.ts';
import { storedRangeVersion } from '../../../node/replica/ranges/fence.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import type { RangeState } from '../../../node/shared/formats/snapshot-descriptor.ts';
import {
  announceFaultPoint,
  type FaultPoint,
  type NodeProcess,
  rangesOf,
  type World,
} from '../world.ts';

interface Stage {
  readonly applied: RangeState;
  readonly isChanging: boolean;
  readonly stored: number;
}

/** The last stage of each replica in one run. */
const newStages = (): WeakMap<Partition, Stage> => new WeakMap();

export function noteStage(world: World, nodeProcess: NodeProcess, partition: Partition): void {
  const { id: partitionId, keyRange } = partition;
  // `applied` is the key range as of the last applied entry; `stored` is its version on disk.
  const { applied, isChanging, sinceIndex } = keyRange;
  const stored = storedRangeVersion(partition);
  const stages = partOf(world, newStages);
  const former = stages.get(partition);
  if (former?.applied === applied && former.isChanging === isChanging && former.stored === stored)
    return;
  stages.set(partition, { applied, isChanging, stored });
  const where = { nodeId: nodeProcess.host.nodeId, partitionId };
  world.log.record('range', where, { ...applied, sinceIndex, isChanging, stored });
  if (former === undefined) return;
  const announce = (moment: FaultPoint): void =>
    announceFaultPoint(world, moment, partitionId, nodeProcess);
  if (isChanging && !former.isChanging) announce('stepBegun');
  if (stored > former.stored) announce('stepStored');
  if (applied.isEmptied !== former.applied.isEmptied) {
    world.coverage[applied.isEmptied ? 'replicaReleased' : 'releasedCameBack'] += 1;
    announce('released');
  } else if (applied.version > former.applied.version) {
    const isSkipped = nodeProcess.restoredIndexes.get(partitionId) === sinceIndex;
    if (isSkipped) noteSkipped(world, partition);
    announce(applied.sealedFor === undefined ? 'stepApplied' : 'sealed');
  }
}

/** Counts a split or merge that a replica has passed by installing a snapshot. */
function noteSkipped(world: World, { id, keyRange }: Partition): void {
  const change = rangesOf(world).changes.get(keyRange.applied.version);
  if (change?.kind === 'split' && change.sourceId === id) world.coverage.splitBySnapshot += 1;
  if (change?.kind === 'merge' && change.targetId === id) world.coverage.mergeBySnapshot += 1;
}
