// The two kinds of cluster that `scale.ts` measures: nodes on virtual cores in one process, and
// real processes.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { sleep } from '../../src/base/sleep.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { freeEndpoints, NodeProcess } from './cluster-processes.ts';
import type { OpenRequest } from './node-requests.ts';
import { type Counts, type Load, type Member, openMember } from './scale-member.ts';
import type { Prices } from './scale-prices.ts';
import { type Core, VirtualCores } from './virtual-cores.ts';
import { watchedTransport } from './watched-transport.ts';

export interface Size {
  readonly nodes: number;
  readonly partitions: number;
  /** How many virtual clusters of this size share the process. */
  readonly copies: number;
}

/** What each node of each copy has done in one round. */
export type Round = Counts[][];

export interface ScaleCluster {
  readonly name: string;
  /** Runs the load for a while. */
  round(load: Load): Promise<Round>;
}

type Opening = Pick<OpenRequest, 'nodeId' | 'listen' | 'members' | 'partitions' | 'path'>;

/** What `scale-node.ts` answers. */
export interface ScaleRequests {
  open: { readonly request: Opening; readonly reply: unknown };
  openVirtual: { readonly request: { size: Size; prices: Prices }; readonly reply: unknown };
  round: { readonly request: Load; readonly reply: Round };
  settle: { readonly request: undefined; readonly reply: unknown };
  start: { readonly request: Load; readonly reply: unknown };
  stop: { readonly request: undefined; readonly reply: unknown };
  counts: { readonly request: undefined; readonly reply: Counts };
}

/** Virtual milliseconds of a round, and of the time before it in which the callers spread out. */
const [roundMs, leadMs] = [60, 20];
const realRoundMs = 2_000;

/** Each size has a process of its own, so that it does not pay for another's heap. */
export async function separateCluster(
  size: Size,
  prices: Prices,
  stack: AsyncDisposableStack,
): Promise<ScaleCluster> {
  const child = startProcess(`${size.nodes}`, stack);
  await child.ask('openVirtual', { size, prices });
  return { name: child.nodeId, round: (load) => child.ask('round', load) };
}

function startProcess(name: string, stack: AsyncDisposableStack): NodeProcess<ScaleRequests> {
  const child = new NodeProcess<ScaleRequests>(
    name,
    false,
    join(import.meta.dirname, 'scale-node.ts'),
  );
  child.answerMsMax = 600_000;
  stack.defer(() => child.kill());
  return child;
}

/** Its nodes hold nothing but memory, and need not be closed. */
export async function virtualCluster(
  { nodes, partitions, copies }: Size,
  prices: Prices,
): Promise<ScaleCluster> {
  const cores = new VirtualCores();
  const members = membersAt(Array.from({ length: nodes }, (_, at) => `127.0.0.1:${at + 1}`));
  const drive = async <Result>(work: Promise<Result>): Promise<Result> => {
    let isOver = false;
    void Promise.allSettled([work]).then(() => {
      isOver = true;
    });
    while (!isOver) await cores.time.run(1);
    return work;
  };
  const openCopy = async (_: unknown, copy: number): Promise<{ core: Core; member: Member }[]> => {
    const network = memoryNetwork({ encode: true });
    const opening = Object.entries(members).map(async ([nodeId, listen], at) => {
      const core = cores.add();
      const transport = watchedTransport(network.transport(), () =>
        cores.charge(prices.frameMicros / 2),
      );
      const adapters = { transport, wal: pricedWal(cores, core, prices), clock: core.clock };
      const seed = copy * nodes + at;
      const member = await openMember({ nodeId, listen, members, partitions, seed, ...adapters });
      return { core, member };
    });
    const opened = await Promise.all(opening);
    await must(opened[0], 'a cluster has a node').member.settle();
    return opened;
  };
  const hosts = (await drive(Promise.all(Array.from({ length: copies }, openCopy)))).flat();
  cores.isCharging = true;
  const counts = (): Counts[] =>
    hosts.map(({ core, member }) => ({
      ...member.counts,
      micros: core.micros + cores.sharedMicros / hosts.length,
    }));
  return {
    name: `${nodes}`,
    async round(load) {
      for (const { core, member } of hosts) core.clock.defer(member.prepare(load));
      await cores.time.run(leadMs);
      const before = counts();
      await cores.time.run(roundMs);
      const done = differences(before, counts());
      await drive(Promise.all(hosts.map(({ member }) => member.stop())));
      return Array.from({ length: copies }, () => done.splice(0, nodes));
    },
  };
}

function pricedWal(cores: VirtualCores, { clock }: Core, prices: Prices): Wal {
  const wal = memoryWal();
  const store = wal.write.bind(wal);
  const write: Wal['write'] = async (batch) => {
    await store(batch);
    if (!batch.sync) return;
    cores.charge(prices.syncMicros);
    await sleep(clock, prices.syncMs);
  };
  // Only a leader with a durable log saves its followers syncs.
  return Object.assign(wal, { write, durable: true });
}

/** `stack` ends the processes. */
export async function realCluster(
  { nodes, partitions }: Size,
  root: string,
  stack: AsyncDisposableStack,
): Promise<ScaleCluster> {
  const members = membersAt(await freeEndpoints(nodes));
  const opening = Object.entries(members).map(async ([nodeId, listen]) => {
    const child = startProcess(nodeId, stack);
    await child.ask('open', { nodeId, listen, members, partitions, path: join(root, nodeId) });
    return child;
  });
  const children = await Promise.all(opening);
  await children[0]?.ask('settle');
  const counts = (): Promise<Counts[]> => Promise.all(children.map((each) => each.ask('counts')));
  return {
    name: `${nodes} processes`,
    async round(load) {
      await Promise.all(children.map((each) => each.ask('start', load)));
      const before = await counts();
      await pause(realRoundMs);
      const done = differences(before, await counts());
      await Promise.all(children.map((each) => each.ask('stop')));
      return [done];
    },
  };
}

function membersAt(endpoints: readonly string[]): Record<string, string> {
  return Object.fromEntries(endpoints.map((at, number) => [`n${100 + number}`, at]));
}

function differences(before: readonly Counts[], after: readonly Counts[]): Counts[] {
  return after.map((counts, at) => {
    const of = (name: keyof Counts): number => counts[name] - (before[at]?.[name] ?? 0);
    return {
      commands: of('commands'),
      frames: of('frames'),
      syncs: of('syncs'),
      micros: of('micros'),
    };
  });
}
