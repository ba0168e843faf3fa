// The leader of a partition of the workflows tells it, by a step, how much memory its runs may
// take: its part of the least room that a node with a replica offers (`memory/workflow-room.ts`).

import type { Agenda, Room } from '../../../../ports/service-steps.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import { timestampWallMs } from '../../../../time/timestamp.ts';
import { callInBackground, nodesOf, takesCalls } from '../../../peers/index.ts';
import { limitsIn } from '../../../shared/index.ts';
import {
  isQuotaTaken,
  ownRoomOf,
  ownUnsettledShareOf,
  roomTopic,
} from '../../memory/workflow-room.ts';
import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';
import type { PeerRoom } from '../../state/services/steps.ts';
import { mayAppendSteps, noteStepFailed, submitStep } from './steps.ts';

/** A room that differs by less than this share is not worth a step. */
const changeShareMin = 1 / 8;
/** A run that has shrunk cannot be retried any more, so a shorter lack of heap shrinks none. */
const shortageMsMin = 30_000;
/** A peer may have died of its full memory, so its room counts only this long without an answer. */
const silenceMsMax = 30_000;

/** A partition that has its first run is told at once, because a worker may fill it in a moment. */
export function noteRoomFacts({ serviceSteps }: Replicas, { _memory }: Agenda): void {
  if (_memory?.room !== undefined && _memory.room.room === undefined) serviceSteps.roomAtTick = 0;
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
    ({ id, versionState }) => versionState?.facts._memory && cluster.map.entries.has(id),
  );
  for (const nodeId of serviceSteps.peerRooms.keys())
    if (!peers.table.has(nodeId)) serviceSteps.peerRooms.delete(nodeId);
  if (partitions.length === 0) return;
  noteUnsettledShare(replicas);
  const ownRoom = ownRoomOf(replicas);
  for (const partition of partitions) {
    const facts = partition.versionState?.facts._memory?.room;
    if (facts === undefined || !mayAppendSteps(replicas, partition)) continue;
    const offers = nodesOf(peers, [...partition.raft.progress.keys()]).map((nodeId) =>
      nodeId === settings.nodeId ? ownRoom : roomOfPeer(replicas, nodeId, ownRoom),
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
    const hasWork = facts.workAtMs <= timestampWallMs(replicas.time.hybridClock.now());
    if (hasWork || !isSame) void tell(replicas, partition, { runBytes, unsettledBytes });
  }
}

function noteUnsettledShare(replicas: Replicas): void {
  const { serviceSteps, node, settings } = replicas;
  const share = ownUnsettledShareOf(replicas);
  const [earlier, present] = serviceSteps.unsettledShares;
  // Unlike a heap, a quota has no peaks of garbage, and other services are refused meanwhile. The
  // first round is for dropping ended runs.
  const wasTaken = serviceSteps.isQuotaTaken;
  serviceSteps.isQuotaTaken = isQuotaTaken(replicas);
  if (wasTaken && serviceSteps.isQuotaTaken) serviceSteps.unsettledShares = [share, share];
  else if (node.tickCount < serviceSteps.sharesUntilTick)
    serviceSteps.unsettledShares = [earlier, Math.max(present, share)];
  else {
    serviceSteps.unsettledShares = [present, share];
    serviceSteps.sharesUntilTick = node.tickCount + shortageMsMin / settings.tickMs;
  }
}

/** The peer's last answer, or `ownRoom` after a long silence. It is asked once in each round. */
function roomOfPeer(replicas: Replicas, nodeId: NodeId, ownRoom: Room): Room | undefined {
  const { serviceSteps, node, settings, peers } = replicas;
  const known = serviceSteps.peerRooms.get(nodeId) ?? { askAtTick: 0 };
  serviceSteps.peerRooms.set(nodeId, known);
  if (node.tickCount >= known.askAtTick) {
    known.askAtTick = node.tickCount + settings.electionTicks;
    known.silentSinceTick ??= node.tickCount;
    if (takesCalls(peers, nodeId)) void askForRoom(replicas, nodeId, known);
  }
  const silentTicks = node.tickCount - (known.silentSinceTick ?? Infinity);
  return silentTicks * settings.tickMs >= silenceMsMax ? ownRoom : known.room;
}

async function askForRoom(replicas: Replicas, nodeId: NodeId, known: PeerRoom): Promise<void> {
  const limits = limitsIn(replicas, replicas.settings.electionMs);
  const call = { topic: roomTopic, request: undefined, limits };
  const room = await callInBackground(replicas.peers, nodeId, call);
  if (room === undefined) return;
  // A smaller room must not wait for the next round.
  if (room.runBytes < (known.room?.runBytes ?? Infinity)) replicas.serviceSteps.roomAtTick = 0;
  known.room = room;
  known.silentSinceTick = undefined;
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
