// The convergence check for named logs: in a healed cluster, every copy of a log comes down to its
// limits, with the excess that the manual allows.

import { must } from '../../../base/assert.ts';
import type { Replicas } from '../../../node/replica/state/context.ts';
import { clockToleranceMs } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { hasPassed, type LoggedEntry, type LogRecord } from '../records/named-logs.ts';
import { type NodeProcess, openProcesses, type Unsettled, type World } from '../world.ts';

/** Entries go in groups, which may exceed a limit by an eighth. */
const excessFactor = 9 / 8;
/** A group that was formed under higher limits may span so much time, whatever its size. */
const formerGroupMs = 1_000;
/** Election timeouts by which a replica may be late for an entry that passes the limit of age. */
const delayElections = 4;

/** Describes the first copy that keeps too much; undefined if there is none. */
export function unsettledNamedLogs(world: World): Unsettled | undefined {
  for (const record of world.namedLogs?.records.values() ?? []) {
    const { partitionId, entries, isRemoved } = record;
    for (const { host, layers } of openProcesses(world)) {
      const log = layers?.replicas.partitions.get(partitionId)?.raft.log;
      if (layers === undefined || log === undefined) continue;
      if (isRemoved) return { partitionId, what: `${host.nodeId} keeps a removed log` };
      // A node from which the log has moved does not learn of later entries.
      const kept = entries.filter(
        ({ index }) => index > log.compactedIndex && index <= log.appliedIndex,
      );
      if (!exceedsLimits({ ...record, entries: kept }, dueTimeMs(world, layers.replicas.time)))
        continue;
      const keep = JSON.stringify(record.periods.at(-1)?.keep);
      return { partitionId, what: `${host.nodeId} keeps entry ${kept[0]?.index} beyond ${keep}` };
    }
  }
  return undefined;
}

/**
 * The time by which a node must have dropped entries. There is none while no peer has agreed with
 * its clock, provided that the times really differ: four clocks can lie too far apart for any two.
 */
function dueTimeMs(world: World, { start, steadyClock }: Replicas['time']): number | undefined {
  const differs = ({ layers }: NodeProcess): boolean =>
    layers !== undefined &&
    Math.abs(layers.replicas.time.steadyClock.lastMs - steadyClock.lastMs) > clockToleranceMs;
  if (start !== undefined && openProcesses(world).some(differs)) return undefined;
  return steadyClock.lastMs - delayElections * world.settings.electionMs;
}

function exceedsLimits(copy: LogRecord, timeMs: number | undefined): boolean {
  const { entries, periods } = copy;
  const { bytes = Infinity, ms = Infinity } = must(periods.at(-1), 'a log has limits').keep;
  const limits = { bytes: excessFactor * bytes, ms: excessFactor * ms };
  const msOf = ({ timestamp }: LoggedEntry): number => timestampWallMs(timestamp);
  const [first] = entries;
  if (first === undefined) return false;
  const groupEnd = entries.findLast((entry) =>
    periods.length > 1
      ? msOf(entry) - msOf(first) <= formerGroupMs
      : entry.storedIndex === first.storedIndex,
  );
  return hasPassed(copy, groupEnd ?? first, limits, timeMs);
}
