// What the checks of stored data share: the file that says what an archive holds, the opening of
// its nodes, and the times at which the archives of release 0.3.0 are opened, whatever today's date
// is.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import {
  type Finding,
  type KommanderNode,
  type NodeOptions,
  openNode,
  systemClock,
} from '../../../src/index.ts';
import type { Queue } from '../../../src/recipes/index.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { durableWal } from '../../../src/wal/durable.ts';

export const patient = { timeoutMs: 60_000 } as const;

export function expectedIn(directory: string): unknown {
  return JSON.parse(readFileSync(join(directory, 'expected.json'), 'utf8'));
}

/** A time of day that goes on from `startMs`. */
export function wallFrom(startMs: number): () => number {
  const offsetMs = startMs - Math.round(performance.now());
  return () => Math.round(performance.now()) + offsetMs;
}

/** Opens the directory of each member, with the clocks at `wallMs`. */
export function openStored(
  t: TestContext,
  directory: string,
  wallMs: number,
  options: Pick<Parameters<typeof openNode>[0], 'machines' | 'sessionMs' | 'http'> & {
    members: Record<string, string>;
  },
): Promise<KommanderNode[]> {
  const open = openerOf(t, directory, wallMs);
  return Promise.all(Object.keys(options.members).map((nodeId) => open(nodeId, options)));
}

/** Returns a function that opens the directory of one node. The nodes share a network. */
export function openerOf(
  t: TestContext,
  directory: string,
  wallMs: number,
): (nodeId: string, options: Partial<NodeOptions> & { data?: string }) => Promise<KommanderNode> {
  const clock = { ...systemClock, wallMs: wallFrom(wallMs) };
  const network = memoryNetwork();
  const timing = { clock, tickMs: 20, electionTicks: 50, proposalTimeoutMs: patient.timeoutMs };
  return async (nodeId, options) => {
    const data = options.data ?? join(directory, nodeId);
    const parts = { wal: durableWal({ path: data }), transport: network.transport() };
    const node = await openNode({ data, nodeId, ...options, ...parts, ...timing, logger() {} });
    t.after(() => node.close());
    return node;
  };
}

export async function findingsAt(node: KommanderNode, cause: Finding['cause']): Promise<Finding[]> {
  return (await node.explain()).findings.filter((finding) => finding.cause === cause);
}

/** Names in the archives end with `soon` (half an hour) or `late` (days), if they have an end. */
export interface Opening {
  readonly wallMs: number;
  /** Whether the timer, lifetime or delay with this name has ended. */
  readonly isOver: (name: string) => boolean;
}

const writtenMs = Date.UTC(2027, 0, 4, 12);

export const anHourLater: Opening = {
  wallMs: writtenMs + 3_600_000,
  isOver: (name) => name.endsWith('soon'),
};

export const aMonthLater: Opening = {
  wallMs: writtenMs + 30 * 86_400_000,
  isOver: (name) => /(?:soon|late)$/.test(name),
};

/**
 * Does the jobs that are due, and removes them from `jobs`. The others must be delayed.
 *
 * @param jobs the id of each job, by its value
 */
export async function assertJobs(
  queue: Queue<string>,
  jobs: Record<string, number>,
  { isOver }: Opening,
): Promise<void> {
  const due = Object.entries(jobs).filter(([name]) => isOver(name) || !aMonthLater.isOver(name));
  const taken: Record<string, number> = {};
  for (const [name] of due) {
    const job = await queue.take(patient);
    taken[job.value] = job.id;
    await job.done(patient);
    delete jobs[name];
  }
  assert.deepEqual(taken, Object.fromEntries(due), 'the jobs');
  const left = { ready: 0, taken: 0, delayed: Object.keys(jobs).length };
  assert.partialDeepStrictEqual(await queue.counts(patient), left, 'the jobs that are left');
}
