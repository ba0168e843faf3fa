// `demo --grow`: four nodes join the first one, then the two oldest are removed. It uses only what
// an operator has: `serve --join` and the HTTP API.

import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../base/assert.ts';
import { textOf } from '../remote/requests.ts';
import { targetAt } from '../remote/target.ts';
import { waitUntil } from '../remote/waiting.ts';
import type { Availability } from './availability.ts';
import type { Cluster } from './cluster.ts';
import type { NodeProcess } from './node-process.ts';

/** In the order in which they start. */
export const growingIds = ['a', 'b', 'c', 'd', 'e'] as const;
const removedCount = 2;
/** Milliseconds of load after each change, so that a pause that it causes is counted for it. */
const steadyMs = 1_000;
const changeMsMax = 120_000;
const pollMs = 50;

interface Growth {
  readonly cluster: Cluster;
  readonly availability: Availability;
  readonly print: (text: string) => void;
  /** Ends the run early. */
  readonly signal: AbortSignal;
}

/**
 * Makes the changes one after the other, and says what each has cost.
 *
 * @throws Error a change was refused, or did not end in time
 */
export async function growAndShrink(growth: Growth): Promise<void> {
  const { cluster, signal } = growth;
  try {
    await report(growth, `${growingIds[0]} runs alone`);
    for (const node of cluster.nodes.slice(1))
      await report(growth, `${node.nodeId} joined in ${await timeOf(join(growth, node))}`);
    for (const node of cluster.nodes.slice(0, removedCount))
      await report(growth, `${node.nodeId} left in ${await timeOf(remove(growth, node))}`);
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

/** How long the work takes, as text. */
export async function timeOf(work: Promise<void>): Promise<string> {
  const beganMs = performance.now();
  await work;
  return `${((performance.now() - beganMs) / 1_000).toFixed(1)} s`;
}

async function report(
  { cluster, availability, print, signal }: Growth,
  what: string,
): Promise<void> {
  await pause(steadyMs, undefined, { signal });
  const gapMs = Math.round(availability.takeRecentMs(performance.now()));
  const members = cluster.runningMembers().map(({ nodeId }) => nodeId);
  print(`${what.padEnd(21)}members ${members.join(' ').padEnd(12)}longest gap ${gapMs} ms`);
}

/** Starts the node, and waits until it is a member. */
export async function join(
  { cluster, signal }: Pick<Growth, 'cluster' | 'signal'>,
  node: NodeProcess,
): Promise<void> {
  node.phase = 'joining';
  await node.start();
  await until(signal, `${node.nodeId} has not got its replicas; see ${node.logFile}`, () => {
    const member = cluster.viewOf(node)?.roster.find((each) => each.node === node.nodeId);
    return member?.phase === 'member';
  });
  node.phase = 'member';
}

async function remove({ cluster, signal }: Growth, node: NodeProcess): Promise<void> {
  node.phase = 'leaving';
  const { url } = must(cluster.nodes.at(-1), 'the newest node stays');
  const body = JSON.stringify({ members: { [node.nodeId]: 'removed' }, timeoutMs: changeMsMax });
  await textOf(targetAt(url), '/v1/members', {
    method: 'POST',
    body,
    signal,
  });
  const problem = `${node.nodeId} was removed but still runs; see ${node.logFile}`;
  await until(signal, problem, () => node.phase === 'removed');
}

async function until(signal: AbortSignal, problem: string, isDone: () => boolean): Promise<void> {
  if (!(await waitUntil(isDone, { waitMs: changeMsMax, pollMs, signal })))
    throw new Error(`after ${changeMsMax} ms, ${problem}`);
}
