// The leader of a partition of the workflows tells it, by a step, how much memory its runs may
// take: its part of the least room that a node with a replica offers (`memory/workflow-room.ts`).

import type { Agenda, Room } from '../../../../ports/service-steps.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import { callInBackground, nodesOf, takesCalls } from '../../../peers/index.ts';
import { limitsIn } from '../../../shared/index.ts';
import { ownRoomOf, roomTopic } from '../../memory/workflow-room.ts';
import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';
import { mayAppendSteps, noteStepFailed, submitStep } from './steps.ts';

/** A room that differs by less than this share is not worth a step. */
const changeShareMin = 1 / 8;

/** A partition that has its first run is told at once, because a worker may fill it in a moment. */
export function noteRoomFacts({ serviceSteps }: Replicas, { _room }: Agenda): void {
  if (_room !== undefined && _room.room === undefined) serviceSteps.roomAtTick = 0;
}

/** Called at every tick. */
export function tickRoom(replicas: Replicas): void {
  const { serviceSteps, node, settings, cluster, peers, memoryWatch } = replicas;
  // A heap that has just filled has only a small reserve, so its room must not wait for a round.
  if (memoryWatch.shortages.size > serviceSteps.shortageCount) {
    serviceSteps.roomAtTick = 0;
    for (const known of serviceSteps.peerRooms.values()) known.askAtTick = 0;
  }
  serviceSteps.shortageCount = memoryWatch.shortages.size;
  if (node.tickCount < serviceSteps.roomAtTick || cluster.genesis.isReadOnly) return;
  serviceSteps.roomAtTick = node.tickCount + settings.electionTicks;
  const partitions = [...replicas.partitions.values()].filter(
    ({ id, versionState }) => versionState?.facts.isWorkflows && cluster.map.entries.has(id),
  );
  for (const nodeId of serviceSteps.peerRooms.keys())
    if (!peers.table.has(nodeId)) serviceSteps.peerRooms.delete(nodeId);
  let ownRoom: Room | undefined;
  for (const partition of partitions) {
    const facts = partition.versionState?.facts._room;
    if (facts === undefined || !mayAppendSteps(replicas, partition)) continue;
    ownRoom ??= ownRoomOf(replicas);
    const offers = nodesOf(peers, [...partition.raft.progress.keys()]).map((nodeId) =>
      nodeId === settings.nodeId ? ownRoom : roomOfPeer(replicas, nodeId),
    );
    // Shards fall unevenly to partitions, but a partition knows only those that have had a run.
    const share = Math.max(facts.shardShare, 1 / partitions.length);
    const partOf = (name: keyof Room): number => {
      const leastBytes = Math.min(...offers.map((offer) => offer?.[name] ?? Infinity));
      const bytes = Math.ceil(leastBytes * share);
      const toldBytes = facts.room?.[name];
      if (toldBytes === undefined) return bytes;
      // A replica that has not answered may be the reason for the smaller room.
      if (bytes > toldBytes && offers.includes(undefined)) return toldBytes;
      return Math.abs(bytes - toldBytes) < changeShareMin * toldBytes ? toldBytes : bytes;
    };
    const [runBytes, unsettledBytes] = [partOf('runBytes'), partOf('unsettledBytes')];
    const isSame =
      runBytes === facts.room?.runBytes && unsettledBytes === facts.room.unsettledBytes;
    if (facts.hasWork || !isSame) void tell(replicas, partition, { runBytes, unsettledBytes });
  }
}

/** The peer's last answer. It is asked again once per election timeout. */
function roomOfPeer(replicas: Replicas, nodeId: NodeId): Room | undefined {
  const { serviceSteps, node, settings, peers } = replicas;
  const known = serviceSteps.peerRooms.get(nodeId) ?? { room: undefined, askAtTick: 0 };
  serviceSteps.peerRooms.set(nodeId, known);
  if (node.tickCount < known.askAtTick || !takesCalls(peers, nodeId)) return known.room;
  known.askAtTick = node.tickCount + settings.electionTicks;
  const limits = limitsIn(replicas, settings.electionMs);
  void callInBackground(peers, nodeId, { topic: roomTopic, request: undefined, limits }).then(
    (room) => {
      // A smaller room must not wait for the next round.
      if (room !== undefined && room.runBytes < (known.room?.runBytes ?? Infinity))
        serviceSteps.roomAtTick = 0;
      known.room = room ?? known.room;
    },
  );
  return known.room;
}

/** Never rejects: the next round tries again. */
async function tell(replicas: Replicas, partition: Partition, room: Room): Promise<void> {
  const { tellingRoom } = replicas.serviceSteps;
  if (tellingRoom.has(partition)) return;
  tellingRoom.add(partition);
  try {
    await submitStep(replicas, partition, { kind: 'room', ...room });
  } catch (error) {
    noteStepFailed(replicas, partition, error);
  }
  tellingRoom.delete(partition);
}
