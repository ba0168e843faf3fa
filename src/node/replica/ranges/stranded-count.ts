// Counts the rows of a replica whose keys belong to another partition. A migration of an earlier
// release may have left them there. A merge would delete them, so it asks first, and
// `kommander explain` names them. A count reads every key, so it is made only on demand, and kept
// in `keyRange.stranded`. It changes nothing that a replica stores.

import { assert } from '../../../base/assert.ts';
import {
  type Codec,
  extensible,
  list,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { messageOf } from '../../../base/thrown.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import { partitionBusy } from '../../../cluster/map-commands.ts';
import type { StrandedRows } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { nowMs } from '../../shared/index.ts';
import { isRestoring } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import type { StrandedCount } from '../state/ranges.ts';
import { ownRangeOf } from './own-range.ts';

/** A count keeps the tables with the most stranded rows. */
const tablesMax = 16;
/** For `explain`, a replica rests this many times as long as its last count took. */
const restFactor = 10;

export const strandedAdvice =
  'In SQLite, read them with `kommander sql` and `--partition`, insert those that you need again, which puts them where they belong, and delete them with `--partition`. A state in memory needs a version whose migrate deletes them, and commands that write them again';

export const strandedRowsCodec: Codec<readonly StrandedRows[]> = list(
  record<StrandedRows>({ table: text, count: whole }),
  tablesMax,
);

interface CountRequest {
  readonly partitionId: PartitionId;
  /** For how long the caller has been asking. A count that has begun since then will do. */
  readonly waitedMs: number;
}

interface CountResponse {
  /** Undefined while there is no count yet. The caller then asks again. */
  readonly tables: readonly StrandedRows[] | undefined;
}

export const strandedTopic: Topic<CountRequest, CountResponse, Replicas> = {
  name: 'stranded-rows',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: extensible<CountRequest>(
    { partitionId: whole, waitedMs: whole },
    { partitionId: 0, waitedMs: 0 },
  ),
  response: extensible<CountResponse>(
    { tables: optional(strandedRowsCodec) },
    { tables: undefined },
  ),
  async answer(replicas, { partitionId, waitedMs }) {
    const { clock, electionMs } = replicas.settings;
    const partition = replicas.partitions.get(partitionId);
    if (partition === undefined) return { tables: undefined };
    if (!mayHaveStranded(partition)) return { tables: [] };
    const sinceMs = nowMs(replicas) - waitedMs;
    const recentTables = (): CountResponse['tables'] => {
      const count = currentCount(partition);
      const isUnchanged = count?.index === partition.applyState.lastApplied;
      return count !== undefined && (isUnchanged || count.beganMs >= sinceMs)
        ? count.tables
        : undefined;
    };
    if (recentTables() === undefined)
      await waitAtMost(clock, electionMs, countStranded(replicas, partition));
    return { tables: recentTables() };
  },
};

/** The last count, unless the replica has got other keys or another version since. */
export function currentCount({ versionState, keyRange }: Partition): StrandedCount | undefined {
  const count = keyRange.stranded;
  const isCurrent =
    count?.version === versionState?.facts.version &&
    count?.rangeVersion === keyRange.applied.version;
  return isCurrent ? count : undefined;
}

/**
 * Brings the counts of all replicas up to date, one after the other. Only a migration strands rows
 * in bulk, so a replica without any is not counted again in its version. Never rejects.
 */
export function reviewStranded(replicas: Replicas): Promise<void> {
  const { ranges, partitions, node } = replicas;
  const isDue = (partition: Partition): boolean => {
    const count = currentCount(partition);
    if (count === undefined) return mayHaveStranded(partition);
    const restedAtMs = count.beganMs + (1 + restFactor) * count.durationMs;
    const isChanged = count.index !== partition.applyState.lastApplied;
    return count.tables.length > 0 && isChanged && nowMs(replicas) >= restedAtMs;
  };
  const review = async (): Promise<void> => {
    for (const partition of [...partitions.values()])
      if (node.state === 'running' && isDue(partition))
        // A replica that cannot be read has a finding of its own, and is asked again next time.
        await Promise.allSettled([countStranded(replicas, partition)]);
  };
  ranges.strandedReview ??= review().finally(() => {
    ranges.strandedReview = undefined;
  });
  return ranges.strandedReview;
}

/** The services that come with Kommander never change keys. */
function mayHaveStranded({ machine, versionState }: Partition): boolean {
  const { version = 0, isBuiltIn, _comesWithRelease } = versionState?.facts ?? {};
  return version > 0 && machine?._strandedRows !== undefined && !isBuiltIn && !_comesWithRelease;
}

/**
 * Makes a count, or waits for the one that is under way. It leaves no result if the replica has no
 * state to read, or changes its range or version meanwhile.
 * @throws PARTITION_BUSY the state could not be read
 */
function countStranded(replicas: Replicas, partition: Partition): Promise<void> {
  const { id, machine, versionState, applyState, keyRange: ranging } = partition;
  assert(versionState !== undefined, 'only a service is counted');
  const count = async (): Promise<void> => {
    const own = ownRangeOf(replicas, partition);
    const hasState = hasReplica(partition) && !ranging.applied.isEmptied;
    if (own === undefined || !hasState || partition.stopError || isRestoring(applyState)) return;
    const [version, rangeVersion] = [versionState.facts.version, ranging.applied.version];
    const [index, beganMs] = [applyState.lastApplied, nowMs(replicas)];
    const isOvertaken = (): boolean =>
      ranging.isChanging ||
      ranging.applied.version !== rangeVersion ||
      versionState.facts.version !== version;
    try {
      const found = (own.range && (await machine?._strandedRows?.(own.range))) ?? [];
      if (isOvertaken()) return;
      const tables = found
        .toSorted((one, other) => other.count - one.count)
        .slice(0, tablesMax)
        .map((each) => ({ ...each, table: each.table.toWellFormed() }));
      const durationMs = nowMs(replicas) - beganMs;
      ranging.stranded = { tables, version, rangeVersion, index, beganMs, durationMs };
    } catch (error) {
      if (!isOvertaken()) throw partitionBusy(id, `its keys cannot be read: ${messageOf(error)}`);
    }
  };
  ranging.pendingCount ??= count().finally(() => {
    ranging.pendingCount = undefined;
  });
  return ranging.pendingCount;
}
