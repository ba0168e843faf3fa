// One node of the benchmark `checkpoints`, with its callers. It answers each order of its parent
// with the longest waits since the last `start`.

import process from 'node:process';
import { setTimeout } from 'node:timers/promises';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { type CommandContext, command, defineMachine, openNode } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';

export interface CheckpointTask {
  readonly nodeId: string;
  readonly members: Record<string, string>;
  readonly path: string;
  readonly keyCount: number;
  /**
   * `strings`, `records`, `nested` for records with an array, `timers` for records with a timer
   * each, `sqlite`, or `idempotency` for 1,000 strings that are written under `keyCount` keys.
   */
  readonly values: string;
  /** False shows a node that has no memory for a capture. */
  readonly captures: boolean;
}

export type Occasion = 'nothing' | 'checkpoint' | 'comparison' | 'split' | 'merge';
export type Order = 'fill' | 'start' | Occasion | 'stop';

export interface Waits {
  readonly role: string;
  /** What `splitBytes` is compared with. */
  readonly stateBytes: number;
  readonly writeMs: number;
  /** The CPU time of the node's thread between two answers to one caller. */
  readonly writeCpuMs: number;
  /** The same for a caller of another partition. */
  readonly otherCpuMs: number;
}

const callerCount = 4;
const fillKeysMax = 2_000;
/** A pause of the callers, so that their own work adds little to the waits. */
const thinkMs = 10;
const limits = { timeoutMs: 900_000 };
const task = JSON.parse(process.argv[2] as string) as CheckpointTask;
const valueCount = task.values === 'idempotency' ? 1_000 : task.keyCount;

/** Neighbours are scattered, as random ids are in an index. */
const keyAt = (at: number): string => `key-${(Math.imul(at, 0x9e37_79b1) >>> 0).toString(36)}`;
const byKey = { key: keyAt };

/** Goes through JSON, so that strings and objects are laid out as those of commands are. */
function entryAt(at: number): [string, unknown] {
  const record = { name: `customer ${at}`, email: `${keyAt(at)}@example.com`, balance: at };
  const more = task.values === 'nested' ? { seats: [at % 50] } : { city: 'Amsterdam', paid: true };
  const isText = task.values === 'strings' || task.values === 'idempotency';
  const value = isText ? String(at).padEnd(100, 'v') : { ...record, ...more };
  return JSON.parse(JSON.stringify([keyAt(at), value])) as [string, unknown];
}

const inMemory = () =>
  defineMachine({
    initial: () => new Map<string, unknown>(),
    keyed: true,
    commands: {
      put: command(byKey, (values: Map<string, unknown>, at: number, context: CommandContext) => {
        values.set(...entryAt(at));
        if (task.values === 'timers')
          context.setTimer('due', { afterMs: Math.round(1e9 * (1 + context.random())) }, 'put', at);
      }),
    },
  });

const inSqlite = () =>
  defineMachine({
    initial: sqlite({
      schema: `CREATE TABLE customers (id TEXT PRIMARY KEY, name TEXT, email TEXT, city TEXT);
        CREATE INDEX by_email ON customers (email)`,
      keys: { customers: 'id' },
    }),
    commands: {
      put: command(byKey, (db: Database, at: number) => {
        const row = [keyAt(at), `customer ${at}`, `${keyAt(at)}@example.com`, 'Amsterdam'];
        db.run('REPLACE INTO customers VALUES (?, ?, ?, ?)', ...row);
      }),
    },
  });

const large = (task.values === 'sqlite' ? inSqlite() : inMemory()) as ReturnType<typeof inMemory>;
const small = inMemory();

const longest = { writeMs: 0, writeCpuMs: 0, otherCpuMs: 0 };
let startIndex = 0;
let callers: Promise<void>[] = [];
let isWriting = false;

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

/** Too full for a capture, but not for writes. */
const fullHeap = {
  heapBytes: 65e9,
  heapLimitBytes: 1e11,
  residentBytes: 0,
  residentLimitBytes: 1e11,
};
const { nodeId, members, path } = task;
const opening = openNode({
  nodeId,
  listen: members[nodeId] as string,
  discovery: staticDiscovery(members),
  data: path,
  machines: { large, small },
  logger: () => {},
  checkpointEntries: 0,
  checkpointBytes: 0,
  // The log is then compacted as soon as a snapshot is stored.
  trailingEntries: 0,
  sessionsMax: Math.max(task.keyCount, 1_000),
  sessionMs: 86_400_000,
  ...(!task.captures && { memoryGauge: { read: () => fullHeap } }),
});

async function write(machine: typeof large): Promise<void> {
  const service = (await opening).service(machine);
  const figure = machine === large ? 'writeCpuMs' : 'otherCpuMs';
  for (let answeredAtMs = cpuMs(); isWriting; await setTimeout(thinkMs)) {
    const calledAtMs = performance.now();
    await service.put(machine === large ? Math.floor(Math.random() * valueCount) : 0, limits);
    if (machine === large)
      longest.writeMs = Math.max(longest.writeMs, performance.now() - calledAtMs);
    longest[figure] = Math.max(longest[figure], cpuMs() - answeredAtMs);
    answeredAtMs = cpuMs();
  }
}

async function fill(): Promise<void> {
  const service = (await opening).service(large);
  const put = (at: number): Promise<unknown> =>
    service.put(at % valueCount, {
      ...limits,
      ...(task.values === 'idempotency' && { idempotencyKey: `order-of-${keyAt(at)}` }),
    });
  for (let from = 0; from < task.keyCount; from += fillKeysMax) {
    const length = Math.min(fillKeysMax, task.keyCount - from);
    await Promise.all(Array.from({ length }, (_, at) => put(from + at)));
  }
}

async function follow(order: Order): Promise<Waits> {
  const node = await opening;
  // The first call waits until the partitions exist.
  if (order === 'fill') await node.service(large).put(0, limits);
  const [id = 0, otherHalfId = 0] = node
    .partitionMap()
    .partitions.flatMap(({ machine, partitionId }) => (machine === 'large' ? partitionId : []));
  const status = () => node.status().partitions.find(({ partitionId }) => partitionId === id);
  const isLeader = (await node.waitForLeader(id, limits)) === nodeId;
  if (order === 'fill' && isLeader) await fill();
  else if (order === 'start') {
    await node.read(id, limits);
    startIndex = status()?.lastApplied ?? 0;
    isWriting = true;
    callers = [small, ...Array.from({ length: callerCount }, () => large)].map(write);
    await setTimeout(200);
    Object.assign(longest, { writeMs: 0, writeCpuMs: 0, otherCpuMs: 0 });
  } else if (order === 'nothing') await setTimeout(500);
  else if (order === 'checkpoint') {
    if (isLeader) await node.checkpoint(id, limits);
    while ((status()?.compactedIndex ?? 0) < startIndex) await setTimeout(20);
  } else if (order === 'comparison' && isLeader) await node.verify(id, limits);
  else if (order === 'split' && isLeader) await node.splitPartition(id, limits);
  else if (order === 'merge' && isLeader) await node.mergePartitions(id, otherHalfId, limits);
  else if (order === 'stop') {
    isWriting = false;
    await Promise.all(callers);
  }
  return {
    role: isLeader ? 'leader' : 'follower',
    stateBytes: status()?.stateBytes ?? 0,
    ...longest,
  };
}

process.on('message', (order: Order) => void follow(order).then((waits) => process.send?.(waits)));
process.on('disconnect', () => process.exit());
