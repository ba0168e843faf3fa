// What the leader's step `room` does. It tells the shards how much memory their partition's runs
// may take, has the oldest unsettled runs shrink if they exceed their part, and offers held runs to
// the workers. The leader appends it when the room changes, and when it has work to do.

import { heldLevelsOf, heldRunsOf, overtake, overtakingMsOf, planOvertaking } from './held-runs.ts';
import { setUnsettledAside, shrinkOldest } from './retention.ts';
import { begunSizeOf, listSizeOf, obstacleToBegin, periodEndMsOf, roomOf } from './room.ts';
import { firstKeysOf, indexedRun } from './shard-runs.ts';
import { shrunkCopyOf } from './shrinking.ts';
import {
  type AnyShard,
  type Level,
  limits,
  type Overtaking,
  type Room,
  type Shards,
  shardKeys,
  shardOf,
  type Turn,
} from './state.ts';

/** One shard's part of the step. */
export interface RoomTask {
  readonly key: string;
  readonly room: Room;
  /** How many of its oldest unsettled runs shrink. */
  readonly shrinkCount: number;
  /** The levels whose held runs have room now. */
  readonly admitted: readonly Level[];
  readonly overtaking?: Overtaking | undefined;
}

/** For the agenda. Undefined without a shard, because only a shard can store the room. */
export function roomFactsOf(
  state: Shards,
  timeMs: number,
):
  | { room: Room | undefined; shardShare: number; begunBytes: number; workAtMs: number }
  | undefined {
  if (state.size === 0) return undefined;
  const room = roomOf(state);
  const shards = [...state.values()];
  const hasWork =
    shards.some((shard) => shard.room === undefined) ||
    (listSizeOf(state, 'setAside') > 0 && excessOf(state, room) > 0);
  let workAtMs = hasWork ? 0 : Infinity;
  for (const level of heldLevelsOf(shards))
    workAtMs = Math.min(workAtMs, offerMsOf(state, level, timeMs));
  return {
    room,
    shardShare: state.size / shardKeys.length,
    begunBytes: begunSizeOf(state),
    workAtMs,
  };
}

/** When the step can offer held runs of a level to the workers, unless the state changes before. */
function offerMsOf(state: Shards, level: Level, timeMs: number): number {
  const obstacle = obstacleToBegin(state, level, timeMs);
  if (obstacle === 'unsettled') return Infinity;
  if (obstacle === undefined)
    return [...state.values()].some((shard) => isUnannounced(shard, level)) ? 0 : Infinity;
  const laterMs = periodEndMsOf(timeMs);
  const roomMs = obstacleToBegin(state, level, laterMs) === undefined ? laterMs : Infinity;
  return Math.min(roomMs, overtakingMsOf(state, level.workflow, timeMs));
}

function isUnannounced(shard: AnyShard, level: Level): boolean {
  return heldRunsOf(shard, level)?.isAnnounced === false;
}

function excessOf(state: Shards, room: Room | undefined): number {
  const size = listSizeOf(state, 'setAside') + listSizeOf(state, 'shrunk');
  return size - (room?.unsettledBytes ?? Infinity);
}

/** The tasks of the shards that have something to do. */
export function planRoom(state: Shards, room: Room, timeMs: number): RoomTask[] {
  // The order of the shards depends on the partition's splits and merges.
  const shards = new Map([...state].sort(([one], [other]) => (one < other ? -1 : 1)));
  const shrinkCounts = planShrinking(shards, excessOf(state, room));
  const held = heldLevelsOf(shards.values());
  const byObstacle = Map.groupBy(held, (level) => obstacleToBegin(state, level, timeMs));
  const isChanged = [...state.values()].some(
    (shard) => shard.room !== undefined && !isSameRoom(shard.room, room),
  );
  const waiting = byObstacle.get('begun') ?? [];
  const overtaking = isChanged ? undefined : planOvertaking(shards, waiting, timeMs);
  return [...shards].flatMap(([key, shard]) => {
    const isTold = shard.room !== undefined && !isChanged;
    // With another room, the workers find out whether a run may begin.
    const levels = isTold ? (byObstacle.get(undefined) ?? []) : held;
    const admitted = levels.filter((level) => isUnannounced(shard, level));
    const shrinkCount = shrinkCounts.get(key) ?? 0;
    const own = isTold && overtaking && shardOf(overtaking.key) === key && { overtaking };
    const isIdle = isTold && shrinkCount + admitted.length === 0 && !own;
    return isIdle ? [] : { key, room, shrinkCount, admitted, ...own };
  });
}

function isSameRoom(one: Room, other: Room): boolean {
  return one.runBytes === other.runBytes && one.unsettledBytes === other.unsettledBytes;
}

/** Selects the oldest runs of the partition that free `excessSize`. @returns counts by shard */
function planShrinking(shards: Shards, excessSize: number): Map<string, number> {
  const counts = new Map<string, number>();
  if (excessSize <= 0) return counts;
  const runs = [...shards].flatMap(([key, shard]) =>
    firstKeysOf(shard.setAside, limits.shrunkCountMax).map((runKey) => ({
      key,
      run: indexedRun(shard, runKey),
    })),
  );
  let restSize = excessSize;
  for (const { key, run } of runs.sort((one, other) => one.run.sinceMs - other.run.sinceMs)) {
    if (restSize <= 0) break;
    restSize -= run.size - (shrunkCopyOf(run) ?? run).size;
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  return counts;
}

/** Runs from the timer that the step has set. */
export function makeRoom(turn: Turn, { room, shrinkCount, admitted, overtaking }: RoomTask): void {
  const { shard, context } = turn;
  if (shard.room === undefined) setUnsettledAside(turn);
  shard.room = room;
  shrinkOldest(turn, shrinkCount);
  for (const level of admitted) {
    const queue = heldRunsOf(shard, level);
    if (queue === undefined) continue;
    queue.isAnnounced = true;
    context.emit('ready', level.workflow);
  }
  if (overtaking !== undefined) overtake(turn, overtaking);
}
