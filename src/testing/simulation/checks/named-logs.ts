// The safety rules of named logs: a name has one partition, and no replica lacks an entry at the
// start of its log that has never passed a limit. They run after every step, in a run whose model
// creates such logs.
//
// An entry has passed a limit only by limits that were committed at that time, and by a clock that
// counts (`countedTimeMs`). Two exceptions follow docs/internals/named-logs.md: former limits last
// for as long as a node may take to confirm them, and a node with a full disk uses its own map.

import { must } from '../../../base/assert.ts';
import { partOf } from '../../../base/parts.ts';
import { areSameLimits, type RetentionLimits } from '../../../cluster/named-logs.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { Replicas } from '../../../node/replica/state/context.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import { isDiskFull } from '../../../node/replica/storage/queue.ts';
import { applicationEntries } from '../../../node/shared/formats/session-entries.ts';
import { termAt } from '../../../raft/log.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { noteApplied } from '../records/applied-order.ts';
import {
  firstPromised,
  hasPassed,
  type LogRecord,
  type NamedLogs,
  newLogRecord,
} from '../records/named-logs.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import type { NodeProcess, World } from '../world.ts';

/** Election timeouts that a node waits for the leader of partition 0 to confirm its map. */
const confirmationElections = 2;
/** How far a node's time may be ahead of the wall clocks that it follows. */
const leadMsMax = 60_000;

/** A replica at its last check. */
interface Seen {
  readonly compactedIndex: LogIndex;
  readonly keep: RetentionLimits;
}

const newSeenReplicas = (): WeakMap<Partition, Seen> => new WeakMap();

/** @throws ViolationError */
export function checkNamedLogs(world: World, logs: NamedLogs, nodeProcess: NodeProcess): void {
  const { layers } = nodeProcess;
  if (layers === undefined) return;
  const { replicas } = layers;
  followMap(world, logs, layers.control.system.state.map);
  followMap(world, logs, layers.cluster.map);
  const timeMs = countedTimeMs(world, logs, replicas);
  const endedMs = world.time.monotonicMs() - confirmationElections * world.settings.electionMs;
  for (const record of logs.records.values()) {
    const partition = replicas.partitions.get(record.partitionId);
    if (partition === undefined) continue;
    recordEntries(world, record, partition);
    const keep = layers.cluster.map.entries.get(partition.id)?.log?.keep;
    if (record.isRemoved || keep === undefined) continue;
    for (const period of record.periods)
      if (period.endMs >= endedMs) notePassed(record, period.keep, timeMs);
    if (isDiskFull(replicas)) notePassed(record, keep, timeMs);
    checkKept(nodeProcess, record, partition);
    checkOwnLimits(world, nodeProcess, { record, partition, keep, timeMs });
  }
}

function followMap(world: World, logs: NamedLogs, map: PartitionMap): void {
  if (map.version <= (logs.map?.version ?? 0)) return;
  logs.map = map;
  const names = new Set<string>();
  for (const { partitionId, log } of map.entries.values()) {
    if (log === undefined) continue;
    const record = logs.records.get(partitionId) ?? newLogRecord(partitionId, log.name);
    logs.records.set(partitionId, record);
    if (names.has(log.name) || record.name !== log.name)
      throw new ViolationError(
        'A name has one partition, and a partition one name',
        `version ${map.version} of the map breaks this for "${log.name}"`,
        partitionId,
      );
    names.add(log.name);
    const last = record.periods.at(-1);
    if (last !== undefined && areSameLimits(last.keep, log.keep)) continue;
    if (last !== undefined) last.endMs = world.time.monotonicMs();
    record.periods.push({ keep: log.keep, endMs: Infinity });
    world.log.record('limits', { partitionId }, { name: log.name, ...log.keep });
  }
  for (const record of logs.records.values())
    record.isRemoved = !map.entries.has(record.partitionId);
}

/**
 * A node's time, unless no peer has agreed with it. So that a wrong agreement is noticed too, it
 * must not be far ahead of the second fastest wall clock.
 */
function countedTimeMs(
  world: World,
  logs: NamedLogs,
  { time, peers }: Replicas,
): number | undefined {
  // Reading the time itself would change when the node notices a jump.
  const { lastMs } = time.steadyClock;
  const trueMs = world.time.wallMs();
  const [, secondLeadMs = 0] = [...world.hosts.values()]
    .map(({ nodeProcess }) => (nodeProcess?.clock.wallMs() ?? trueMs) - trueMs)
    .sort((a, b) => b - a);
  logs.sharedLeadMs = Math.max(logs.sharedLeadMs, secondLeadMs);
  if (peers.replicaIds.size === 1) return lastMs;
  const isPlausible = lastMs - trueMs <= logs.sharedLeadMs + leadMsMax;
  return time.start === undefined && isPlausible ? lastMs : undefined;
}

/** Notes entries while they are in memory, and adds them to the record once they are committed. */
function recordEntries(world: World, record: LogRecord, { raft: { log } }: Partition): void {
  const { partitionId, appended, entries } = record;
  for (const entry of log.tail) {
    if (entry.index <= record.commitIndex || appended.has(`${entry.index} ${entry.term}`)) continue;
    const commands = applicationEntries(entry).map((command) => ({
      ...command,
      data: Uint8Array.from(command.data),
      partitionId,
      restored: false,
    }));
    appended.set(`${entry.index} ${entry.term}`, commands);
  }
  const { order } = partitionRecord(world.safety, partitionId);
  while (record.commitIndex < log.commitIndex) {
    record.commitIndex += 1;
    const key = `${record.commitIndex} ${termAt(log, record.commitIndex)}`;
    // Only a node that is still opening can have appended an entry unseen, and that is no command.
    for (const command of appended.get(key) ?? []) {
      record.position = noteApplied(order, record.position, command, world.nextLogicalTime++);
      const totalBytes = (entries.at(-1)?.totalBytes ?? 0) + (command.data.byteLength || 1);
      entries.push({ ...command, storedIndex: record.commitIndex, totalBytes });
    }
    appended.delete(key);
  }
}

function notePassed(record: LogRecord, keep: RetentionLimits, timeMs: number | undefined): void {
  for (let entry = firstPromised(record); entry; entry = firstPromised(record)) {
    if (!hasPassed(record, entry, keep, timeMs)) return;
    record.passedCount += 1;
  }
}

/** Also catches a replica that begins too late because of a leader's snapshot or a restart. */
function checkKept({ host }: NodeProcess, record: LogRecord, { raft }: Partition): void {
  const { compactedIndex } = raft.log;
  const index = firstPromised(record)?.index ?? Infinity;
  if (compactedIndex < index) return;
  const { keep } = must(record.periods.at(-1), 'a log has limits');
  throw new ViolationError(
    'No replica of a named log lacks an entry that is within its limits',
    `the log of ${host.nodeId} begins after ${compactedIndex}, and ${index} is within ${JSON.stringify(keep)}`,
    record.partitionId,
  );
}

interface Replica {
  readonly record: LogRecord;
  readonly partition: Partition;
  /** The limits in the map of its node, and the time of that node if it counts. */
  readonly keep: RetentionLimits;
  readonly timeMs: number | undefined;
}

/** An entry that has passed a limit is safe again on a node that has learnt of a higher one. */
function checkOwnLimits(world: World, nodeProcess: NodeProcess, replica: Replica): void {
  const { record, partition, keep, timeMs } = replica;
  const { compactedIndex } = partition.raft.log;
  const seenReplicas = partOf(world, newSeenReplicas);
  const seen = seenReplicas.get(partition);
  seenReplicas.set(partition, { compactedIndex, keep });
  if (seen === undefined || compactedIndex <= seen.compactedIndex) return;
  if (compactedIndex === nodeProcess.restoredIndexes.get(partition.id)) return;
  const entry = record.entries.findLast(({ index }) => index <= compactedIndex);
  if (entry === undefined || entry.index <= seen.compactedIndex) return;
  if ([keep, seen.keep].some((each) => hasPassed(record, entry, each, timeMs))) return;
  throw new ViolationError(
    'A replica of a named log drops no entry that is within the limits which its node knows',
    `${nodeProcess.host.nodeId} has dropped entry ${entry.index}, which is within ${JSON.stringify(keep)}`,
    partition.id,
  );
}
