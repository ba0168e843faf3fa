// Reports a node's memory use, the sizes and problems of its replicas' states, its clock jumps and
// its zone, for diagnosis.

import {
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { thresholds } from '../../../base/thresholds.ts';
import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import { stateSizes, troubledReplicas, verdictFields } from '../../replica/index.ts';
import type {
  BugReport,
  MemoryStatus,
  StateReport,
  StateSize,
  Verdict,
} from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

/** Partitions in each list of a report. */
export const reportedPartitionsMax = 100;

/** @param sizesMax how many of the largest states are listed */
export function stateReport(api: Api, sizesMax: number = reportedPartitionsMax): StateReport {
  const { replicas } = api;
  const troubled = troubledReplicas(replicas);
  const bugs = [...api.history.bugs].flatMap(([partitionId, { count, index, message, atMs }]) => {
    const agoMs = Math.round(nowMs(api) - atMs);
    return agoMs < thresholds.bugMs ? { partitionId, count, index, message, agoMs } : [];
  });
  const failures = troubled.flatMap(([{ id: partitionId }, { failure: message }]) =>
    message === undefined ? [] : { partitionId, message },
  );
  return {
    memory: replicas.memoryWatch.status,
    largestStates: stateSizes(replicas).slice(0, sizesMax),
    differences: withinLimit(troubled.flatMap(([, { difference }]) => difference ?? [])),
    digestFailures: withinLimit(failures),
    bugs: withinLimit(bugs),
    clockJump: recentJump(api),
    zone: api.settings.zone,
  };
}

function recentJump(api: Api): StateReport['clockJump'] {
  const { jump } = api.time;
  if (jump === undefined) return undefined;
  const agoMs = Math.round(nowMs(api) - jump.atMs);
  const byMs = Math.abs(jump.byMs);
  if (agoMs >= thresholds.clockJumpMs || byMs <= thresholds.clockOffMs) return undefined;
  return { byMs, isForward: jump.byMs > 0, agoMs };
}

function withinLimit<Item>(items: readonly Item[]): readonly Item[] {
  return items.slice(0, reportedPartitionsMax);
}

/** A number with three decimal places. */
export const thousandths: Codec<number> = {
  write: (writer, value) => whole.write(writer, Math.round(value * 1_000)),
  read: (reader) => whole.read(reader) / 1_000,
};

const memory = record<MemoryStatus>({
  process: optional(
    record<MemoryReading>({
      heapBytes: whole,
      heapLimitBytes: whole,
      residentBytes: whole,
      residentLimitBytes: whole,
    }),
  ),
  spareHeapBytes: whole,
  stateBytes: whole,
  quotaBytes: optional(whole),
  nearestLimit: optional(choice(['heap', 'resident', 'quota'])),
  fullness: thousandths,
  isRefusing: flag,
});

export const stateReportCodec: Codec<StateReport> = record<StateReport>({
  memory,
  largestStates: list(record<StateSize>({ partitionId: whole, stateBytes: whole }), 1_048_576),
  differences: list(record<Verdict>(verdictFields), reportedPartitionsMax),
  digestFailures: list(record({ partitionId: whole, message: text }), reportedPartitionsMax),
  bugs: list(
    record<BugReport>({
      partitionId: whole,
      count: whole,
      index: whole,
      message: text,
      agoMs: whole,
    }),
    reportedPartitionsMax,
  ),
  clockJump: optional(record({ byMs: whole, isForward: flag, agoMs: whole })),
  zone: optional(text),
});
