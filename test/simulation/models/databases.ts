// A service in SQLite whose database, on one node, gets damaged pages or runs out of room. The
// callers of all nodes must not notice, and that node must heal without a restart. The databases
// are real files, but temporary: a crash loses them, and no scan in the background reads them.
// They postpone their commits as busy ones do, so a full disk also undoes answered entries.

import { closeSync, openSync, writeSync } from 'node:fs';
import { command, defineMachine, query } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { instanceOf } from '../../../src/services/machine.ts';
import type { DatabaseFile, Opened } from '../../../src/sqlite/database-file.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';
import { answerOf } from './support/model-run.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  damaged: 'a node reported a damaged database',
  full: 'a node reported a database without room',
  led: 'the replica led when its database was harmed',
  uncommitted: 'a database ran out of room while answered entries waited for their commit',
  undone: 'such entries were undone, and had to wait for room to run again',
  readThere: 'a read was answered through the node whose database was harmed',
} as const;
type Run = ModelRun<keyof typeof counters>;

interface Order {
  readonly key: string;
  /** Unique in a run. */
  readonly serial: number;
}

/** A row fills half a page, so that most commands need room, but has no overflow page. */
const orders = defineMachine({
  initial: sqlite({
    schema:
      'CREATE TABLE orders (key TEXT, serial INTEGER, note TEXT); CREATE INDEX keys ON orders (key)',
    keys: { orders: 'key' },
  }),
  commands: {
    add: command({ key: ({ key }: Order) => key }, (db, { key, serial }, { emit }) => {
      db.run('INSERT INTO orders VALUES (?, ?, ?)', key, serial, '.'.repeat(1_900));
      emit('added', serial);
    }),
  },
  queries: {
    serials: query({ key: (key: string) => key }, (db, key) =>
      db.all<Order>('SELECT serial FROM orders WHERE key = ?', key).map(({ serial }) => serial),
    ),
  },
});

interface Story {
  readonly run: Run;
  /** The node whose databases are harmed. */
  readonly victimId: string;
  readonly acknowledged: Order[];
  serial: number;
}

const keyCount = 6;
/** A node gives up on a replica that is damaged again and again. */
const damagesMax = 3;
const healingMsMax = 60_000;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['pauses', 'quick', 'snapshots', 'ranges'],
  counters,
  begin(run) {
    const victimId = oneOf(run.random, run.settings.nodeIds);
    const story: Story = { run, victimId, acknowledged: [], serial: 0 };
    return {
      ...serviceParts(() => orders),
      client: (client) => oneOf(client.random, [add, add, read])(story, client),
      async actor(process) {
        if (process.node.nodeId === victimId) await keepHarming(story, process);
      },
      async finish(processes) {
        for (const process of processes) await checkHealed(story, process);
      },
    };
  },
};

async function add(story: Story, client: ModelClient): Promise<void> {
  const order = { key: story.run.key(client.random.below(keyCount)), serial: ++story.serial };
  const answer = await client.call(({ node }) => node.service(orders).add(order));
  if (answer.kind === 'done') story.acknowledged.push(order);
  story.run.check(
    answer.kind !== 'failed' || answer.error.code !== 'COMMAND_FAILED',
    'The error of a disk is not the result of a command',
    () => `${order.serial}: ${answer.kind === 'failed' && answer.error.message}`,
  );
}

async function read(story: Story, client: ModelClient): Promise<void> {
  const key = story.run.key(client.random.below(keyCount));
  await client.call((process) => checkRead(story, process, key));
}

async function checkRead(story: Story, { node }: ModelProcess, key: string): Promise<void> {
  const { run, acknowledged, victimId } = story;
  const expected = acknowledged.filter((order) => order.key === key);
  const serials = await node.service(orders).serials(key);
  const what = (): string => `${node.nodeId} has ${serials.join()} for ${key}`;
  const missing = expected.find(({ serial }) => !serials.includes(serial));
  run.check(
    missing === undefined,
    'No read lacks an acknowledged write',
    () => `${what()}, without ${missing?.serial}`,
  );
  run.check(new Set(serials).size === serials.length, 'No write takes effect twice', what);
  if (node.nodeId === victimId) run.count('readThere');
}

async function keepHarming({ run }: Story, process: ModelProcess): Promise<void> {
  const { node, random } = process;
  for (let damageCount = 0; !run.isOver;) {
    await process.sleep(1 + random.below(600));
    if (run.isOver || !isRunning(process)) return;
    const partitionId = node.partitionOf(run.key(random.below(keyCount)));
    const [status] = node.status({ fromPartition: partitionId, limit: 1 }).partitions;
    const file = instanceOf(process.machine(partitionId))?.store as DatabaseFile | undefined;
    if (file === undefined) continue;
    const database = file.found();
    // The only voter has no peer to heal from.
    if ((status?.confState.voters.length ?? 0) < 3 || !isSound(database)) continue;
    if (node.isLeader(partitionId)) run.count('led');
    const isDamage = damageCount < damagesMax && random.below(2) === 0;
    run.note(isDamage ? 'damage' : 'fill', { nodeId: node.nodeId, partitionId });
    if (isDamage) {
      damageCount += 1;
      damage(database, random.below(1_000_000));
    } else if (database.transaction.isOpen) {
      run.count('uncommitted');
      if (random.below(2) === 0) limitPages(database, 1);
      else if (undoInRead(database, file)) run.count('undone');
    } else limitPages(database, 1);
    for (let count = random.below(10); count >= 0; count--) {
      await process.sleep(100);
      if (isRunning(process)) for (const cause of causesAt(process)) run.count(cause);
    }
    limitPages(database, 1_000_000);
  }
}

function isRunning({ node }: ModelProcess): boolean {
  return node.status({ limit: 1 }).state === 'running';
}

/** The only transaction that may be open is that of answered entries. */
function isSound(database: Opened | undefined): database is Opened {
  if (database === undefined) return false;
  const { connection, log, transaction } = database;
  if (connection.failure !== undefined || log.writePause !== undefined) return false;
  return (
    transaction.diskFullWait === undefined && connection.raw.isTransaction === transaction.isOpen
  );
}

/**
 * Does what SQLite may do when a read meets a full disk. The pages of the undone entries are gone
 * too. @returns whether these entries have to wait for room
 */
function undoInRead(database: Opened, file: DatabaseFile): boolean {
  database.connection.raw.exec('ROLLBACK');
  limitPages(database, 1);
  file.noteFailure(database.connection);
  return database.transaction.diskFullWait !== undefined;
}

/** Overwrites a page of the file, and makes the connection forget its copies of that page. */
function damage({ connection: { raw }, files, log, transaction }: Opened, draw: number): void {
  // No checkpoint is possible within a transaction.
  if (!transaction.tryCommit()) return;
  const pageCount = log.pragma('page_count');
  raw.exec('PRAGMA wal_checkpoint(PASSIVE); PRAGMA shrink_memory');
  const file = openSync(files.path, 'r+');
  writeSync(file, Buffer.alloc(4_096), 0, 4_096, 4_096 * (1 + (draw % (pageCount - 1))));
  closeSync(file);
}

function limitPages({ connection: { raw } }: Opened, count: number): void {
  if (raw.isOpen) raw.exec(`PRAGMA max_page_count = ${count}`);
}

function causesAt({ node }: ModelProcess): ('damaged' | 'full')[] {
  const { points = [] } = node.metrics().find(({ name }) => name === 'kommander.findings') ?? {};
  const causes = points.flatMap(({ attributes: { cause, subject } }) =>
    subject === node.nodeId ? cause : [],
  );
  return [
    ...(causes.includes('database-damaged') ? (['damaged'] as const) : []),
    ...(causes.includes('disk-full') ? (['full'] as const) : []),
  ];
}

async function checkHealed(story: Story, process: ModelProcess): Promise<void> {
  const { run } = story;
  const endMs = run.nowMs() + healingMsMax;
  let problem = await problemAt(story, process);
  for (; problem !== undefined && run.nowMs() < endMs; problem = await problemAt(story, process))
    await run.sleep(run.settings.electionMs);
  run.check(
    problem === undefined,
    'A replica whose database was damaged or full heals without a restart',
    () => `${process.node.nodeId} has not: ${problem}`,
  );
}

/** The snapshot of a checkpoint reads every page, and so finds the damage that is left. */
async function problemAt(story: Story, process: ModelProcess): Promise<string | undefined> {
  const { run, victimId } = story;
  const { node } = process;
  const answer = await answerOf(async () => {
    for (let number = 0; number < keyCount; number++)
      await checkRead(story, process, run.key(number));
    if (node.nodeId !== victimId) return;
    for (const { partitionId, hasReplica } of node.status().partitions)
      if (hasReplica) await node.checkpoint(partitionId);
    await run.sleep(2 * run.settings.electionMs);
  });
  return answer.kind === 'failed' ? answer.error.message : causesAt(process)[0];
}
