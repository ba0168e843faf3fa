// A follower that was away while the others wrote and compacted their logs, and that gets a
// snapshot when it is back.

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Cluster, NodeProcess } from './cluster-processes.ts';
import type { TableProgress } from './node-requests.ts';

const pollMs = 50;
/** Entries of one `fill`, which must be answered in time. */
const fillEntriesMax = 50_000;
const settleMsMax = 120_000;

export interface Absence {
  readonly leader: NodeProcess;
  readonly away: NodeProcess;
  /** Entries that are written meanwhile. */
  readonly entryCount: number;
  /** Of those, how many no log has any more: the follower can get them only by snapshot. */
  readonly compactedCountMin: number;
}

/**
 * Ends a follower, and has the others write and compact what it would need; gives the seconds of
 * the writing.
 */
export async function leaveBehind(
  cluster: Cluster,
  { leader, away, entryCount, compactedCountMin }: Absence,
): Promise<number> {
  const { lastApplied } = await away.ask('tableProgress');
  await away.ask('close');
  await away.kill();
  const startedMs = performance.now();
  for (let left = entryCount; left > 0; left -= fillEntriesMax)
    await leader.ask('fill', { entryCount: Math.min(left, fillEntriesMax) });
  const seconds = (performance.now() - startedMs) / 1_000;
  await leader.ask('checkpoint');
  const others = cluster.nodes.filter((node) => node !== away);
  await until('the log is not compacted', async () => {
    const progress = await Promise.all(others.map((node) => node.ask('tableProgress')));
    return progress.every(
      ({ compactedIndex }) => compactedIndex >= lastApplied + compactedCountMin,
    );
  });
  return Number(seconds.toPrecision(3));
}

/**
 * Opens the node of a process that was restarted; resolves when it has applied what the leader had.
 */
export async function comeBack(
  cluster: Cluster,
  { leader, back }: { readonly leader: NodeProcess; readonly back: NodeProcess },
): Promise<TableProgress> {
  await cluster.open(back);
  let progress = await back.ask('tableProgress');
  await until('the follower does not catch up', async () => {
    const { lastApplied } = await leader.ask('tableProgress');
    progress = await back.ask('tableProgress');
    return progress.lastApplied >= lastApplied;
  });
  return progress;
}

/** Without a load all nodes come to the same state. */
export async function checkTables({ nodes }: Cluster): Promise<void> {
  await until('the nodes do not apply the same entries', async () => {
    const progress = await Promise.all(nodes.map((node) => node.ask('tableProgress')));
    return progress.every(({ lastApplied }) => lastApplied === progress[0]?.lastApplied);
  });
  const checksums = await Promise.all(nodes.map((node) => node.ask('tableChecksum')));
  if (checksums.some((checksum) => checksum !== checksums[0]))
    throw new Error(`the nodes have different states: ${checksums.join(', ')}`);
}

/**
 * Writes what the processors of `nodes` did during `work` to `NODE.cpuprofile` below `directory`,
 * if there is one.
 */
export async function profiled<T>(
  nodes: readonly NodeProcess[],
  directory: string | undefined,
  work: () => Promise<T>,
): Promise<T> {
  if (directory === undefined) return work();
  mkdirSync(directory, { recursive: true });
  await Promise.all(nodes.map((node) => node.ask('startProfile')));
  const result = await work();
  for (const node of nodes)
    await node.ask('stopProfile', { file: join(directory, `${node.nodeId}.cpuprofile`) });
  return result;
}

/** @throws Error `what`, when it takes too long */
async function until(what: string, isDone: () => Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + settleMsMax; performance.now() < endMs; ) {
    if (await isDone()) return;
    await pause(pollMs);
  }
  throw new Error(`after ${settleMsMax / 1_000} s: ${what}`);
}
