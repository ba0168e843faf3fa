// Restores the machine of a node from an older image: its log store, snapshots, and what state machines keep there. Such a
// node has forgotten votes and acknowledged entries, and its peers must notice before it takes part.

import { copyMachineStore } from '../platform/machine-store.ts';
import { beginLater, endLife } from '../processes/lives.ts';
import type { Seat, World } from '../world.ts';
import { isExpendable } from './rot.ts';

/** Milliseconds between two looks at whether all others know a later start. */
const lookMs = 50;
const looksMax = 400;

/** Everything that a machine without a process has. */
interface MachineImage {
  readonly seat: Seat;
  readonly mount: () => void;
  /** A readmitted node is another replica, whose directory this is not. */
  readonly replicaId: number;
}

/** @param seat has no process now */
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

/** Puts the image in the place of the disk as soon as all other nodes know a later start of this one. */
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

/** Whether every other node that has its data would remember the present start of this one after a power failure. */
function isStartKnown(world: World, { nodeId, life }: Seat): boolean {
  const startId = life?.host?.node.startId;
  if (startId === undefined) return false;
  return [...world.seats.values()].every((other) => {
    if (other.isLost || other.nodeId === nodeId) return true;
    const host = other.life?.host;
    if (host?.peers.starts.get(nodeId)?.startId !== startId) return false;
    return host.replicas.writer.meta.size === 0 && host.replicas.writer.busySinceMs === undefined;
  });
}
