// The facts about the states that a node holds: its memory, their sizes, what is wrong with them, and its clock. They travel in
// a call of their own, because the format of the other facts is that of a release.

import { choice, flag, list, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import { type Host, nowMs } from '../../host.ts';
import type { Topic } from '../../peers/calls.ts';
import { troubledReplicas, verdictFields } from '../../replica/comparison/verdicts.ts';
import { stateSizes } from '../../replica/memory/state-sizes.ts';
import type { Verdict } from '../../shared/api/comparison.ts';
import type { BugReport, StateReport } from '../../shared/api/diagnosis.ts';
import type { MemoryStatus, StateSize } from '../../shared/api/memory.ts';
import { thresholds } from './thresholds.ts';

/** Partitions in each list of a report. */
export const reportedPartitionsMax = 100;

/** @param sizesMax so many of the largest states are listed */
export function stateReport(host: Host, sizesMax: number = reportedPartitionsMax): StateReport {
  const troubled = troubledReplicas(host);
  const bugs = [...host.history.bugs].flatMap(([partitionId, { count, index, message, atMs }]) => {
    const agoMs = Math.round(nowMs(host) - atMs);
    return agoMs < thresholds.bugMs ? { partitionId, count, index, message, agoMs } : [];
  });
  const failures = troubled.flatMap(([{ id: partitionId }, { failure: message }]) =>
    message === undefined ? [] : { partitionId, message },
  );
  return {
    memory: host.memory.status,
    largestStates: stateSizes(host).slice(0, sizesMax),
    differences: few(troubled.flatMap(([, { difference }]) => difference ?? [])),
    digestFailures: few(failures),
    bugs: few(bugs),
    clockJump: recentJump(host),
  };
}

function recentJump(host: Host): StateReport['clockJump'] {
  const { jump } = host.time;
  if (jump === undefined) return undefined;
  const agoMs = Math.round(nowMs(host) - jump.atMs);
  const byMs = Math.abs(jump.byMs);
  if (agoMs >= thresholds.clockJumpMs || byMs <= thresholds.clockOffMs) return undefined;
  return { byMs, isForward: jump.byMs > 0, agoMs };
}

function few<Item>(items: readonly Item[]): readonly Item[] {
  return items.slice(0, reportedPartitionsMax);
}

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
  fullness: {
    write: (writer, share) => whole.write(writer, Math.round(share * 1_000)),
    read: (reader) => whole.read(reader) / 1_000,
  },
  isRefusing: flag,
});

/** Its list of states is complete. */
export const stateTopic: Topic<void, StateReport> = {
  name: 'diagnosis.states',
  request: nothing,
  response: record<StateReport>({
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
  }),
  isReadOnly: true,
  answer: (host) => stateReport(host, Number.POSITIVE_INFINITY),
};
