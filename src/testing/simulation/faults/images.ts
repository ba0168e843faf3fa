// A simulated fault: restores a node from an older image of its disk, with log, snapshots and the
// stores of state machines. Such a node has forgotten votes and acknowledged entries, and its peers
// must notice before it takes part.

import { isMetaStored } from '../../../node/replica/storage/queue.ts';
import { copyMachineStore } from '../platform/machine-store.ts';
import { endProcess, startLater } from '../processes/node-processes.ts';
import type { Host, World } from '../world.ts';
import { isExpendable } from './rot.ts';

/** Milliseconds between two checks whether all other nodes know a later start. */
const pollMs = 50;
const pollsMax = 400;

/** A copy of everything that is stored on a host. */
interface HostImage {
  readonly host: Host;
  readonly mount: () => void;
  /** After a readmission the node is another replica, to which the image does not belong. */
  readonly replicaId: number;
}

/** @param host must have no running process */
export function takeImage(host: Host): HostImage {
  const { replicaId, machineStores } = host;
  const mountDisk = host.disk.image();
  const partitions = new Map(host.durableView.partitions);
  const stores = [...machineStores].map(([id, store]) => [id, copyMachineStore(store)] as const);
  const mount = (): void => {
    mountDisk();
    host.durableView = { partitions, unsynced: [] };
    machineStores.clear();
    for (const [id, store] of stores) machineStores.set(id, store);
  };
  return { host, replicaId, mount };
}

/**
 * Replaces the disk by the image as soon as all other nodes have recorded a later start of this
 * node, by which they can detect the rollback.
 */
export function restoreWhenKnown(
  world: World,
  image: HostImage,
  pauseMs: number,
  pollsLeft: number = pollsMax,
): void {
  const { host, replicaId, mount } = image;
  if (world.isFinished || pollsLeft === 0 || host.replicaId !== replicaId) return;
  const { nodeProcess } = host;
  if (nodeProcess === undefined || !isExpendable(world, host) || !isStartKnown(world, host)) {
    world.time.setTimer(pollMs, () => restoreWhenKnown(world, image, pauseMs, pollsLeft - 1));
    return;
  }
  endProcess(world, nodeProcess, 'power');
  host.durableBefore = { replicaId, view: host.durableView };
  mount();
  host.expectedLoss = 'outdated';
  world.log.record('rolled-back', { nodeId: host.nodeId }, {});
  startLater(world, host, pauseMs);
}

/** Whether all other nodes would remember this node's present start after a power failure. */
function isStartKnown(world: World, { nodeId, nodeProcess }: Host): boolean {
  const startId = nodeProcess?.layers?.node.startId;
  if (startId === undefined) return false;
  return [...world.hosts.values()].every((other) => {
    if (other.isLost || other.nodeId === nodeId) return true;
    const layers = other.nodeProcess?.layers;
    if (layers?.peers.table.get(nodeId)?.start?.startId !== startId) return false;
    return isMetaStored(layers.replicas);
  });
}
