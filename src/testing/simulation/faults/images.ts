// Restores a node from an older image of its disk, with log, snapshots and the stores of state
// machines. Such a node has forgotten votes and acknowledged entries, and its peers must notice
// before it takes part.

import { isMetaStored } from '../../../node/replica/storage/queue.ts';
import { copyMachineStore } from '../platform/machine-store.ts';
import { beginLater, endLife } from '../processes/lives.ts';
import type { Seat, World } from '../world.ts';
import { isExpendable } from './rot.ts';

/** Milliseconds between two checks whether all other nodes know a later start. */
const lookMs = 50;
const looksMax = 400;

/** A copy of everything that is stored on a seat. */
interface MachineImage {
  readonly seat: Seat;
  readonly mount: () => void;
  /** After a readmission the node is another replica, to which the image does not belong. */
  readonly replicaId: number;
}

/** @param seat must have no running process */
export function takeImage(seat: Seat): MachineImage {
  const { replicaId, machineStores } = seat;
  const mountDisk = seat.disk.image();
  const partitions = new Map(seat.durable.partitions);
  const stores = [...machineStores].map(([id, store]) => [id, copyMachineStore(store)] as const);
  const mount = (): void => {
    mountDisk();
    seat.durable = { partitions, unsynced: [] };
    machineStores.clear();
    for (const [id, store] of stores) machineStores.set(id, store);
  };
  return { seat, replicaId, mount };
}

/** Replaces the disk by the image as soon as all other nodes know a later start of this node. */
export function restoreWhenKnown(
  world: World,
  image: MachineImage,
  pauseMs: number,
  looksLeft: number = looksMax,
): void {
  const { seat, replicaId, mount } = image;
  if (world.isOver || looksLeft === 0 || seat.replicaId !== replicaId) return;
  const { life } = seat;
  if (life === undefined || !isExpendable(world, seat) || !isStartKnown(world, seat)) {
    world.time.setTimer(lookMs, () => restoreWhenKnown(world, image, pauseMs, looksLeft - 1));
    return;
  }
  endLife(world, life, 'power');
  seat.durableBefore = { replicaId, view: seat.durable };
  mount();
  seat.expected = 'outdated';
  world.log.note('rolled-back', { nodeId: seat.nodeId }, {});
  beginLater(world, seat, pauseMs);
}

/** Whether all other nodes would remember this node's present start after a power failure. */
function isStartKnown(world: World, { nodeId, life }: Seat): boolean {
  const startId = life?.host?.node.startId;
  if (startId === undefined) return false;
  return [...world.seats.values()].every((other) => {
    if (other.isLost || other.nodeId === nodeId) return true;
    const host = other.life?.host;
    if (host?.peers.table.get(nodeId)?.start?.startId !== startId) return false;
    return isMetaStored(host.replicas);
  });
}
