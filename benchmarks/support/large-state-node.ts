// One node of the benchmark `large-state`. Its service keeps rows of one page each in SQLite, and
// the callers of the load run in the leader's process.

import {
  command,
  defineMachine,
  type KommanderNode,
  type NodeOptions,
  openNode,
} from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { upkeepLimits } from '../../src/sqlite/upkeep.ts';
import { answerParent } from './answering.ts';
import { CallRecord } from './call-record.ts';
import { quantileMs } from './latencies.ts';
import { OpenLoop } from './open-loop.ts';

type Request<Body, Reply = undefined> = { readonly request: Body; readonly reply: Reply };

/** What has happened on a node since it was last asked. */
export interface Incidents {
  readonly longestWriteMs: number;
  readonly restoreCount: number;
  /** The codes of failed calls and the names of warnings, each with its count. */
  readonly problems: readonly string[];
}

export interface LargeStateRequests {
  open: Request<
    Pick<NodeOptions, 'members' | 'join' | 'trailingEntries'> &
      Record<'nodeId' | 'listen' | 'data', string>
  >;
  position: Request<undefined, { term: number; lastApplied: number; leader: string | undefined }>;
  fill: Request<{ readonly byteCount: number }>;
  /** Updates so many random rows as fast as it can. */
  update: Request<{ readonly count: number }>;
  checkpoint: Request<undefined>;
  startLoad: Request<{ readonly perSecond: number }>;
  stopLoad: Request<undefined>;
  /** Reads a backup, and stores it nowhere. */
  backup: Request<undefined>;
  incidents: Request<undefined, Incidents>;
  /** The outcome of a comparison of the replicas. */
  verify: Request<undefined, string>;
  /** Takes the leadership back, if it has moved. */
  lead: Request<undefined>;
}

const pageBytes = 4_096;
const rowsPerCommand = 100;
const notes = Buffer.alloc(4_000, 'notes ');
const patient = { timeoutMs: 120_000 };

const accounts = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER, notes BLOB)',
  }),
  commands: {
    fill: command({}, (db, from: number) => {
      for (let id = from; id < from + rowsPerCommand; id++)
        db.run('INSERT INTO accounts VALUES (?, 0, ?)', id, notes);
    }),
    add: command({}, (db, id: number) => {
      db.run('UPDATE accounts SET balance = balance + 1 WHERE id = ?', id);
    }),
  },
});

// The scan for damage would add its two reads of the state to whichever operation it meets.
upkeepLimits.firstScanMs = Number.POSITIVE_INFINITY;

const record = new CallRecord();
const warnings = new Map<string, number>();
let node: KommanderNode;
let load: OpenLoop | undefined;
let rowCount = 0;
let restoreCount = 0;

answerParent<LargeStateRequests>({
  async open(options) {
    node = await openNode({
      ...options,
      stateMachine: accounts,
      logger({ level, name }) {
        if (level === 'warn' || level === 'error')
          warnings.set(name, (warnings.get(name) ?? 0) + 1);
      },
      listeners: {
        snapshotRestored({ partitionId }) {
          if (partitionId === 1) restoreCount += 1;
        },
      },
    });
  },
  position() {
    const status = node.status().partitions.find(({ partitionId }) => partitionId === 1);
    const { term = 0, lastApplied = 0, leader } = status ?? {};
    return { term, lastApplied, leader };
  },
  async fill({ byteCount }) {
    const count = Math.ceil(byteCount / pageBytes / rowsPerCommand);
    rowCount = count * rowsPerCommand;
    await inParallel(2, count, (at) => node.service(accounts).fill(at * rowsPerCommand, patient));
  },
  update: ({ count }) =>
    inParallel(64, count, () => node.service(accounts).add(randomRow(), patient)),
  checkpoint: async () => {
    await node.checkpoint(1, patient);
  },
  startLoad({ perSecond }) {
    load = new OpenLoop(record, { perSecond }, () => node.service(accounts).add(randomRow()));
  },
  async stopLoad() {
    await load?.stop();
  },
  async backup() {
    for await (const _ of node.backup());
  },
  incidents() {
    const problems = [...record.failures, ...warnings].map(([name, count]) => `${count} ${name}`);
    const longestWriteMs = quantileMs(record.takeLatencies(), 1);
    const incidents = { longestWriteMs, restoreCount, problems };
    record.failures.clear();
    warnings.clear();
    restoreCount = 0;
    return incidents;
  },
  verify: async () => (await node.verify(1, patient)).outcome,
  async lead() {
    if (!node.isLeader(1)) await node.transferLeadership(1, node.status().nodeId, patient);
  },
});

function randomRow(): number {
  return Math.floor(Math.random() * rowCount);
}

async function inParallel(
  callerCount: number,
  count: number,
  call: (at: number) => Promise<unknown>,
): Promise<undefined> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await call(next++);
  };
  await Promise.all(Array.from({ length: callerCount }, caller));
}
