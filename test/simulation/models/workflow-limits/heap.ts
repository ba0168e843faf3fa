// The memory of the nodes of the model `workflow-limits`. It follows the runs in their states, so a
// cluster that is full stays so until it frees itself.

import { memoryShares } from '../../../../src/base/thresholds.ts';
import type { MemoryGauge } from '../../../../src/ports/memory-gauge.ts';
import { indexedRun } from '../../../../src/workflows/service/shard-runs.ts';
import { isEnd, type Shard, type State } from '../../../../src/workflows/service/state.ts';
import { storeOf } from '../../../support/journal-probe.ts';
import type { ModelProcess } from '../support/model.ts';
import { lowConcurrency, memory, orderBytesMax, type Story } from './story.ts';

/** A full node has read its gauge, told its peers, and applied what was under way by then. */
const settlingElections = 3;
/** From here on the writes of workers are refused too. */
const reserveEndBytes = 1.06 * memoryShares.heapFull * memory.limitBytes;
/** Timers and cancellations always pass, and add small entries. */
const slackBytes = 10_000;

export function gaugeOf({ plan, processes }: Story, nodeId: string): MemoryGauge {
  const { limitBytes } = memory;
  return {
    read: () => ({
      heapBytes: plan.hasQuota ? memory.baseBytes : heapBytesOf(processes.get(nodeId)),
      heapLimitBytes: limitBytes,
      residentBytes: limitBytes,
      residentLimitBytes: 4 * limitBytes,
    }),
  };
}

/** How many runs have not ended, by the node that knows of most. */
export function openCountOf({ processes }: Story): number {
  const countOf = (process: ModelProcess): number =>
    shardsOf(process)
      .flatMap(({ lines }) => lines.get('order')?.counts ?? [])
      .reduce(
        (sum, { ready, running, waiting, stuck }) => sum + ready + running + waiting + stuck,
        0,
      );
  return Math.max(0, ...[...processes.values()].map(countOf));
}

/** Checks in the healed cluster that a heap beyond its reserve does not grow. */
export async function watchHeap(story: Story, process: ModelProcess, signal: AbortSignal) {
  const { run, plan } = story;
  let beyond: { readonly sinceMs: number; bytesMax: number } | undefined;
  let isUsedUp = false;
  while (!signal.aborted && !plan.hasQuota) {
    await run.sleep(50);
    const bytes = heapBytesOf(process);
    beyond =
      bytes < reserveEndBytes ? undefined : (beyond ?? { sinceMs: run.nowMs(), bytesMax: 0 });
    if (beyond === undefined) continue;
    isUsedUp = true;
    if (run.nowMs() - beyond.sinceMs <= settlingElections * run.settings.electionMs)
      beyond.bytesMax = bytes + slackBytes;
    const { bytesMax } = beyond;
    run.check(
      bytes <= bytesMax,
      'A heap passes its reserve by no more than what was under way',
      () => `it has ${bytes} bytes instead of at most ${bytesMax}`,
    );
  }
  if (isUsedUp) run.count('reserveUsed');
}

/** Checks in the healed cluster that the runs which have begun keep within the quota. */
export async function watchBegun({ run, plan }: Story, process: ModelProcess, signal: AbortSignal) {
  const bytesMax = memory.quotaBytes + 3 * lowConcurrency * orderBytesMax;
  let hasHeld = false;
  while (!signal.aborted && plan.filling === 'begun') {
    await run.sleep(200);
    const shards = shardsOf(process);
    hasHeld ||= shards.some(({ held }) => held?.size);
    const bytes = shards
      .flatMap((shard) => Array.from(shard.runs.keys(), (key) => indexedRun(shard, key)))
      .reduce((sum, { status, size }) => (isEnd(status) ? sum : sum + size), 0);
    run.check(
      bytes <= bytesMax,
      'Accepted runs pass a quota by no more than what the workers held',
      () => `they have ${bytes} bytes instead of at most ${bytesMax}`,
    );
  }
  if (hasHeld) run.count('held');
}

function heapBytesOf(process: ModelProcess | undefined): number {
  let bytes = memory.baseBytes;
  for (const { runs, ids } of process === undefined ? [] : shardsOf(process)) {
    bytes += ids?.size ?? 0;
    for (const run of runs.values()) bytes += typeof run === 'string' ? run.length : run.size;
  }
  return bytes;
}

/** A shard that a split or merge has in two partitions counts once. */
function shardsOf(process: ModelProcess): Shard[] {
  const states = process.node.partitionIds().flatMap((id) => {
    const machine = process.machine(id);
    return [...((machine && (storeOf(machine).state as State | undefined)) ?? [])];
  });
  return [...new Map(states).values()];
}
