// Sides made of processes that answer as `side-process.ts` says, and of the servers that they call.

import { join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import { freeEndpoints, NodeProcess } from './cluster-processes.ts';
import type { Opening, SideRequests } from './side-process.ts';
import { sum } from './statistics.ts';
import { diskBytesOf, writtenBytesOf } from './traffic.ts';
import type { Side } from './turns.ts';

export type SideProcess = NodeProcess<SideRequests>;
export type Start = (id: string) => SideProcess;

/** Programs that are no `SideProcess`, with the counts that Linux has of them since their start. */
export interface Servers {
  cpuMs(): number;
  diskBytes(): number;
  writtenBytes?(): number;
}

/** The warm-up of a slow load, such as single workflows, takes minutes on a slow disk. */
const roundMsMax = 600_000;

/** What starts `support/NAME-process.ts`, until `stack` ends. */
export function starterOf(stack: AsyncDisposableStack, name: string): Start {
  const entry = join(import.meta.dirname, `${name}-process.ts`);
  return (id) => {
    const started = new NodeProcess<SideRequests>(id, false, entry);
    started.answerMsMax = roundMsMax;
    return stack.adopt(started, (each) => each.kill());
  };
}

/** @param processes the callers are in the first */
export function sideOf(name: string, processes: readonly SideProcess[], servers?: Servers): Side {
  const callers = must(processes[0], 'a side has callers');
  return {
    name,
    round: (request) => callers.ask('round', request),
    cpuMs: async () =>
      sum(await Promise.all(processes.map((each) => each.ask('cpuMs')))) + (servers?.cpuMs() ?? 0),
    diskBytes: () =>
      sum(processes.map(({ pid }) => diskBytesOf(pid))) + (servers?.diskBytes() ?? 0),
    writtenBytes: () =>
      sum(processes.map(({ pid }) => writtenBytesOf(pid))) + (servers?.writtenBytes?.() ?? 0),
  };
}

/** Three nodes, and the URLs of their HTTP ports if they have any. */
export async function openNodes(
  start: Start,
  { data, ...opening }: Opening & { readonly data: string },
): Promise<{ readonly nodes: readonly SideProcess[]; readonly urls: readonly string[] }> {
  const nodes = ['a', 'b', 'c'].map(start);
  // The ports are chosen when the processes are ready to take them.
  await Promise.all(nodes.map((each) => each.ask('cpuMs')));
  const endpoints = await freeEndpoints(nodes.length);
  const members = Object.fromEntries(nodes.map(({ nodeId }, at) => [nodeId, `${endpoints[at]}`]));
  const urls = await Promise.all(
    nodes.map((each) => {
      const { nodeId } = each;
      const node = { nodeId, listen: `${members[nodeId]}`, members, data: join(data, nodeId) };
      return each.ask('open', { ...opening, node });
    }),
  );
  return { nodes, urls };
}

/** The same nodes with their leader first. */
export async function byRole(nodes: readonly SideProcess[]): Promise<SideProcess[]> {
  const leaderId = await must(nodes[0], 'a cluster has nodes').ask('leader');
  return nodes.toSorted((a, b) => Number(b.nodeId === leaderId) - Number(a.nodeId === leaderId));
}
