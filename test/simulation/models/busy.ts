// A service is called in bursts, without options, on its leader and on followers. So its commands
// and queries take the direct path, and the leader holds appends and heartbeats back from the
// followers that it does not need.

import { command, defineMachine, query } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { answerOf } from './support/model-run.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  streak: 'a caller has had 100 commands answered within half a second',
  followerStreak: 'the same on a follower',
  read: 'queries that were answered',
  sqlite: 'runs with the state in SQLite',
} as const;

const byKey = { key: (key: string) => key };

function inMemory() {
  return defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: {
      add: command(byKey, (state, key) => state.set(key, (state.get(key) ?? 0) + 1).get(key) ?? 0),
    },
    queries: { count: query(byKey, (state, key) => state.get(key) ?? 0) },
  });
}

function inSqlite() {
  const count = (db: Database, key: string): number =>
    Number(db.all('SELECT count FROM counts WHERE key = ?', key)[0]?.count ?? 0);
  return defineMachine({
    initial: sqlite({
      schema: 'CREATE TABLE counts (key TEXT PRIMARY KEY, count INTEGER) WITHOUT ROWID',
      keys: { counts: 'key' },
    }),
    commands: {
      add: command(byKey, (db, key) => {
        db.run('REPLACE INTO counts VALUES (?, ?)', key, count(db, key) + 1);
        return count(db, key);
      }),
    },
    queries: { count: query(byKey, count) },
  });
}

/** What the callers know of one key. */
interface Known {
  readonly key: string;
  calledCount: number;
  readonly results: Set<number>;
  /** The highest count that any command or query has returned. */
  highest: number;
}

interface Story {
  readonly run: ModelRun<keyof typeof counters>;
  readonly service: ReturnType<typeof inMemory>;
  readonly keys: readonly Known[];
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['moments', 'quick', 'membership', 'snapshots', 'disk', 'pauses', 'leases', 'ranges'],
  counters,
  // Nothing is held with a shorter election timeout.
  cluster: () => ({ partitions: 1, settings: { tickMs: 25, electionTicks: 10 } }),
  begin(run) {
    const isInSqlite = run.settings.seed % 4 === 0;
    if (isInSqlite) run.count('sqlite');
    const service = isInSqlite ? (inSqlite() as unknown as Story['service']) : inMemory();
    const keys = [0, 1, 2].map(
      (number): Known => ({ key: run.key(number), calledCount: 0, results: new Set(), highest: 0 }),
    );
    const story: Story = { run, service, keys };
    return {
      ...serviceParts(() => service),
      async actor(process) {
        const { random } = process;
        while (!run.isOver) {
          await Promise.race([process.sleep(random.below(400)), process.over]);
          const known = oneOf(random, keys);
          // Nothing is held back from a follower with callers, so most have none at a time.
          if (isLeader(process)) {
            if (random.below(2) === 0)
              await Promise.all([0, 1].map(() => burst(story, process, known)));
          } else if (random.below(8) === 0) await burst(story, process, known);
          else if (random.below(10) === 0) await add(story, process, known);
          else if (random.below(5) === 0) await read(story, process, known, 'linearizable');
        }
      },
      async finish(processes) {
        for (const process of processes)
          for (const known of keys)
            await within(process, () => read(story, process, known, 'linearizable'));
      },
    };
  },
};

async function burst(story: Story, process: ModelProcess, known: Known): Promise<void> {
  const { run } = story;
  const { random } = process;
  const endMs = run.nowMs() + 500;
  for (let count = 0; count < 100; count++) {
    if (run.isOver || run.nowMs() > endMs) return;
    await add(story, process, known);
    if (random.below(4) > 0) continue;
    // A lease is sure only where no clock jumps.
    const mayLease = run.settings.profile.hasUnevenClocks === true && random.below(2) === 0;
    await read(story, process, known, mayLease ? 'lease' : 'linearizable');
  }
  run.count(isLeader(process) ? 'streak' : 'followerStreak');
}

function isLeader({ node }: ModelProcess): boolean {
  return node.partitionIds().some((id) => id > 0 && node.isLeader(id));
}

async function add({ run, service }: Story, { node }: ModelProcess, known: Known): Promise<void> {
  const { key, highest, results } = known;
  known.calledCount += 1;
  const answer = await answerOf(() => node.service(service).add(key));
  if (answer.kind !== 'done') return;
  const count = answer.value;
  const holds = count > highest && count <= known.calledCount && !results.has(count);
  const what = (): string =>
    `${key} became ${count} after ${highest}, in ${known.calledCount} calls`;
  run.check(holds, 'A command runs once, after all that were answered', what);
  results.add(count);
  known.highest = Math.max(known.highest, count);
}

async function read(
  { run, service }: Story,
  { node }: ModelProcess,
  known: Known,
  consistency: 'linearizable' | 'lease',
): Promise<void> {
  const { key, highest } = known;
  const answer = await answerOf(() => node.service(service).count(key, { consistency }));
  if (answer.kind !== 'done') return;
  const count = answer.value;
  const what = (): string => `${node.nodeId} read ${count} for ${key} after ${highest}`;
  run.check(count >= highest && count <= known.calledCount, 'A query is linearizable', what);
  known.highest = Math.max(known.highest, count);
  run.count('read');
}
