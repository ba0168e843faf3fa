// One node of the benchmark `checkpoints`, with its callers. It answers each order of its parent
// with the longest waits since the last `start`.

import process from 'node:process';
import { setTimeout } from 'node:timers/promises';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { defineMachine, openNode, type StateMachine } from '../../src/index.ts';

export interface CheckpointTask {
  readonly nodeId: string;
  readonly members: Record<string, string>;
  readonly path: string;
  readonly keyCount: number;
  /** `strings`, `records`, or `nested` for records with an array. */
  readonly values: string;
  /** False shows a node that has no memory for a capture. */
  readonly captures: boolean;
}

export type Order = 'fill' | 'start' | 'nothing' | 'checkpoint' | 'comparison' | 'stop';

export interface Waits {
  readonly role: string;
  readonly writeMs: number;
  readonly gapCpuMs: number;
}

const callerCount = 4;
const fillKeysMax = 5_000;
const limits = { timeoutMs: 120_000 };
const task = JSON.parse(process.argv[2] as string) as CheckpointTask;

/** Goes through JSON, so that strings and objects are laid out as those of commands are. */
function entryAt(at: number): [string, unknown] {
  const record = { name: `customer ${at}`, email: `customer.${at}@example.com`, balance: at };
  const more = task.values === 'nested' ? { seats: [at % 50] } : { city: 'Amsterdam', paid: true };
  const value = task.values === 'strings' ? String(at).padEnd(100, 'v') : { ...record, ...more };
  return JSON.parse(JSON.stringify([`key${at}`, value])) as [string, unknown];
}

const store = defineMachine({
  initial: () => new Map<string, unknown>(),
  apply(values, { from, end }: { from: number; end: number }) {
    for (let at = from; at < end; at++) values.set(...entryAt(at));
  },
});

let [writeMs, gapCpuMs, appliedAtMs, startIndex] = [0, 0, 0, 0];
let callers: Promise<void>[] = [];
let isWriting = false;

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

function stateMachine(): StateMachine {
  const machine = store();
  return {
    ...machine,
    ...(!task.captures && { captureWithin: () => [] }),
    apply(entries) {
      gapCpuMs = Math.max(gapCpuMs, cpuMs() - appliedAtMs);
      const results = machine.apply(entries);
      appliedAtMs = cpuMs();
      return results;
    },
  };
}

const { nodeId, members, path } = task;
const opening = openNode({
  nodeId,
  listen: members[nodeId] as string,
  discovery: staticDiscovery(members),
  data: path,
  stateMachine,
  logger: () => {},
  checkpointEntries: 0,
  // The log is then compacted as soon as a snapshot is stored.
  trailingEntries: 0,
});

async function write(): Promise<void> {
  const partition = (await opening).partition(1, store);
  while (isWriting) {
    const from = Math.floor(Math.random() * task.keyCount);
    const calledAtMs = performance.now();
    await partition.replicate({ from, end: from + 1 }, { ...limits, retry: true });
    writeMs = Math.max(writeMs, performance.now() - calledAtMs);
  }
}

async function follow(order: Order): Promise<Waits> {
  const node = await opening;
  const status = () => node.status().partitions.find(({ partitionId }) => partitionId === 1);
  const isLeader = (await node.waitForLeader(1, limits)) === nodeId;
  if (order === 'fill' && isLeader) {
    for (let from = 0; from < task.keyCount; from += fillKeysMax) {
      const end = Math.min(task.keyCount, from + fillKeysMax);
      await node.partition(1, store).replicate({ from, end }, limits);
    }
  } else if (order === 'start') {
    await node.read(1, limits);
    startIndex = status()?.lastApplied ?? 0;
    isWriting = true;
    callers = Array.from({ length: callerCount }, write);
    await setTimeout(200);
    [writeMs, gapCpuMs] = [0, 0];
  } else if (order === 'nothing') await setTimeout(500);
  else if (order === 'checkpoint') {
    if (isLeader) await node.checkpoint(1, limits);
    while ((status()?.compactedIndex ?? 0) < startIndex) await setTimeout(20);
  } else if (order === 'comparison' && isLeader) await node.verify(1, limits);
  else if (order === 'stop') {
    isWriting = false;
    await Promise.all(callers);
  }
  return { role: isLeader ? 'leader' : 'follower', writeMs, gapCpuMs };
}

process.on('message', (order: Order) => void follow(order).then((waits) => process.send?.(waits)));
process.on('disconnect', () => process.exit());
