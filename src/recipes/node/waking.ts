// Decides when the calls that wait on a node look at the state again. A command wakes those that
// wait for its recipe's name, as soon as this node's replica applies it. Polling covers the rest:
// what no command announces, and a node whose queries another node answers.

import type { PartitionId, Timer } from '../../index.ts';
import { pollMs } from '../calls/context.ts';
import { wakeAll, wakeNamed, wakePolled } from '../calls/waiting-lines.ts';
import { sleep } from '../library.ts';
import { type AppliedCommand, appliedCommands } from './machine.ts';
import { isReadHere } from './own-methods.ts';
import { type NodeContext, partitionIdOf } from './partition.ts';

/**
 * As a safety net, all calls look again after so long, and one millisecond more for each line,
 * which bounds the cost at 1,000 reads a second.
 */
export const wakeLimits = { sweepMs: 1_000 };

/**
 * Resolves when the recipes are closed.
 * @param pauseMsPerLine after waking some lines, the next ones wait so long for each of them
 */
export async function keepWaking(context: NodeContext, pauseMsPerLine: number): Promise<void> {
  const { node, clock, closeSignal } = context;
  const changedNames = new Set<string>();
  let quietUntilMs = -Infinity;
  let timer: Timer | undefined;
  const wakeChanged = (): void => {
    let count = 0;
    for (const name of changedNames) count += wakeNamed(context, name);
    changedNames.clear();
    quietUntilMs = clock.monotonicMs() + count * pauseMsPerLine;
  };
  // Wakes the calls once for all the entries that are applied together.
  const onCommand = (message: unknown): void => {
    const { partitionId, name } = message as AppliedCommand;
    if (!context.linesByName.has(name) || partitionId !== partitionIdOf(context)) return;
    const isDue = changedNames.size > 0;
    changedNames.add(name);
    if (isDue) return;
    const restMs = quietUntilMs - clock.monotonicMs();
    if (restMs < 1) queueMicrotask(wakeChanged);
    else timer = clock.setTimer(restMs, wakeChanged);
  };
  const onChangeOfAll = ({ partitionId }: { readonly partitionId: PartitionId }): void => {
    if (partitionId === partitionIdOf(context)) wakeAll(context);
  };
  appliedCommands.subscribe(onCommand);
  node.on('leaderChanged', onChangeOfAll);
  node.on('snapshotRestored', onChangeOfAll);

  let sweptMs = clock.monotonicMs();
  for (let count = 0; !closeSignal.aborted;) {
    await sleep(clock, pollMs + 4 * count * pauseMsPerLine, closeSignal);
    const { size } = context.lines;
    const isSweepDue = clock.monotonicMs() - sweptMs >= wakeLimits.sweepMs + size;
    if (isSweepDue) sweptMs = clock.monotonicMs();
    const wakesAll = isSweepDue || (size > 0 && !(await isReadHere(node, partitionIdOf(context))));
    count = wakesAll ? wakeAll(context) : wakePolled(context);
  }

  timer?.cancel();
  appliedCommands.unsubscribe(onCommand);
  node.off('leaderChanged', onChangeOfAll);
  node.off('snapshotRestored', onChangeOfAll);
}
