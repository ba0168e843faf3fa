// Rolling deployments of a service under faults: version 2 with a hold, the way back, versions 2
// and 3 permanently, and at last the deletion of the old code as soon as `upgradeStatus` allows it.
// Each version counts in a unit a tenth as large as the one before, so a migration that is missed
// or repeated shows in the counts. The simulator's own rules compare the replicas.
//
// In some runs the last migration also copies rows under other keys, or fails on some rows. Its dry
// runs must then hold it back, or else every copy must be found under its key from then on,
// through all splits and merges.

import { isKommanderError } from '../../../src/base/errors.ts';
import { standstillMsMax } from '../../../src/base/log-time.ts';
import { type CommandContext, command, defineMachine, query } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  deployed: 'a node was restarted with another build',
  switched: 'a command ran in a later version than the first',
  early: 'a new command was refused before the switch',
  deleted: 'a node ran without the code of earlier versions',
  blocked: 'a key stayed in its version, because the node of a replica was lost permanently',
  sqlite: 'runs with the state in SQLite',
  copied: 'a row that a migration had copied under another key was looked up',
  late: 'a key was marked just after the dry runs',
  refused: 'a key stayed in its version, because a dry run had failed',
} as const;
type Run = ModelRun<keyof typeof counters>;

/** What one key holds: its count, and how much of that its timers have yet to take back. */
interface Counts {
  units: number;
  held: number;
}

/**
 * What the migration to version 3 does with the marked keys, besides changing the unit. `copies`
 * gives each a row under another key, its alias, which may belong to another partition. `fails`
 * fails on them. So does `tightens`, but it changes nothing else, not even the unit, so that only
 * the judgement of its one statement can call for a final dry run.
 */
const twists = ['ignores', 'copies', 'fails', 'tightens'] as const;
type Twist = (typeof twists)[number];

/** In `marks`, a key is `marked` by a command, and `copied` by the migration. */
type Table = 'marks' | 'aliases';

interface Keeping<State extends object> {
  definition(twist: Twist): { readonly initial: () => State; readonly keyed?: true };
  migrate(twist: Twist): string | ((state: State) => void);
  get(state: State, key: string): Counts | undefined;
  set(state: State, key: string, counts: Counts): void;
  getText(state: State, table: Table, key: string): string | undefined;
  setMark(state: State, key: string, isMarked: boolean): void;
}

const aliasPrefix = 'alias of ';

type Maps = { readonly counts: Map<string, Counts> } & Record<Table, Map<string, string>>;

const inMemory: Keeping<Maps> = {
  definition: () => ({
    initial: () => ({ counts: new Map(), marks: new Map(), aliases: new Map() }),
    keyed: true,
  }),
  migrate:
    (twist) =>
    ({ counts, marks, aliases }) => {
      for (const [key, { units, held }] of twist === 'tightens' ? [] : counts)
        counts.set(key, { units: 10 * units, held: 10 * held });
      for (const [key, mark] of marks) {
        if (mark !== 'marked' || twist === 'ignores') continue;
        if (twist !== 'copies') throw new Error(`${key} is marked`);
        aliases.set(aliasPrefix + key, key);
        marks.set(key, 'copied');
      }
    },
  get: ({ counts }, key) => counts.get(key),
  set: ({ counts }, key, value) => counts.set(key, value),
  getText: (state, table, key) => state[table].get(key),
  setMark: ({ marks }, key, isMarked) => (isMarked ? marks.set(key, 'marked') : marks.delete(key)),
};

const rescaling = 'UPDATE counts SET units = 10 * units, held = 10 * held';
/** SQLite adds this column to a strict table only while that is empty. */
const misfit = "rank INTEGER DEFAULT 'none'";

const sqlOfTwists: Readonly<Record<Twist, string>> = {
  ignores: rescaling,
  copies: `${rescaling};
    INSERT INTO aliases SELECT '${aliasPrefix}' || key, key FROM marks WHERE text = 'marked';
    UPDATE marks SET text = 'copied' WHERE text = 'marked'`,
  fails: `${rescaling}; UPDATE marks SET text = NULL`,
  tightens: `ALTER TABLE marks ADD ${misfit}`,
};

const inSqlite: Keeping<Database> = {
  definition: (twist) => ({
    initial: sqlite({
      schema: `CREATE TABLE counts (key TEXT PRIMARY KEY, units INT, held INT) WITHOUT ROWID;
        CREATE TABLE marks (key TEXT PRIMARY KEY, text TEXT NOT NULL${twist === 'tightens' ? `, ${misfit}` : ''}) STRICT;
        CREATE TABLE aliases (key TEXT PRIMARY KEY, text TEXT NOT NULL)`,
      keys: { counts: 'key', marks: 'key', aliases: 'key' },
    }),
  }),
  migrate: (twist) => sqlOfTwists[twist],
  get: (db, key) => db.get<Counts>('SELECT units, held FROM counts WHERE key = ?', key),
  set: (db, key, { units, held }) =>
    db.run('REPLACE INTO counts VALUES (?, ?, ?)', key, units, held),
  getText: (db, table, key) =>
    db.get<{ text: string }>(`SELECT text FROM ${table} WHERE key = ?`, key)?.text,
  setMark: (db, key, isMarked) =>
    db.run(
      isMarked
        ? "INSERT INTO marks (key, text) VALUES (?, 'marked')"
        : 'DELETE FROM marks WHERE key = ?',
      key,
    ),
};

const byKey = { key: (key: string) => key };

/** Each version has a command for its timers under another name, whose input is in its unit. */
function versionOf(
  keeping: Keeping<object>,
  version: number,
  { previous, twist = 'ignores' }: { readonly previous?: object; readonly twist?: Twist } = {},
) {
  const scale = twist === 'tightens' ? version - 1 : version;
  const unit = 10 ** (scale - 1);
  const change = (state: object, key: string, added: Counts): number => {
    const { units, held } = keeping.get(state, key) ?? { units: 0, held: 0 };
    keeping.set(state, key, { units: units + added.units, held: held + added.held });
    return version;
  };
  const release = `release${scale}`;
  const add = command(byKey, (state: object, key, context: CommandContext) => {
    context.setTimer(context.newId(), { afterMs: 2_000 * context.random() }, release, unit);
    return change(state, key, { units: unit, held: unit });
  });
  return defineMachine({
    ...keeping.definition(twist),
    version,
    ...(previous && {
      previous: previous as never,
      migrate: keeping.migrate(twist),
    }),
    ...(previous &&
      scale === version && {
        migrateTimer: ({ input }) => ({ command: release, input: 10 * Number(input) }),
      }),
    commands: {
      add,
      toggleMark: command(byKey, (state: object, key) => {
        const mark = keeping.getText(state, 'marks', key);
        // After `tightens`, the table takes no row with the default.
        if (mark !== 'copied' && scale === version) keeping.setMark(state, key, mark === undefined);
      }),
      ...((version > 1 ? { addAnew: add } : {}) as { addAnew: typeof add }),
      ...({
        [release]: command({ key: () => '' }, (state: object, held: number, { key }) =>
          change(state, key, { units: 0, held: -held }),
        ),
      } as object),
    },
    queries: {
      mark: query(byKey, (state: object, key) => keeping.getText(state, 'marks', key)),
      alias: query(byKey, (state: object, key) => keeping.getText(state, 'aliases', key)),
      counts: query(byKey, (state: object, key) => {
        const { units = 0, held = 0 } = keeping.get(state, key) ?? {};
        return { count: units / unit, held, version };
      }),
    },
  });
}

interface Build {
  readonly service: ReturnType<typeof versionOf>;
  readonly version: number;
  readonly heldVersion?: number;
  /** When its deployment begins, as a share of the run. */
  readonly from: number;
}

/** The builds in the order of their deployment, and the one without `previous`. */
function buildsOf(
  keeping: Keeping<object>,
  { random }: Run,
  twist: Twist,
): [readonly Build[], Build] {
  const v1 = versionOf(keeping, 1);
  const v2 = versionOf(keeping, 2, { previous: v1 });
  const v3 = versionOf(keeping, 3, { previous: v2, twist });
  const builds = [
    { service: v1, version: 1, from: 0 },
    { service: v2, version: 2, heldVersion: 1, from: 0.1 },
    { service: v1, version: 1, from: 0.2 },
    { service: v2, version: 2, from: 0.3 },
    { service: v3, version: 3, from: oneOf(random, [0.3, 0.35, 0.5]) },
  ];
  return [builds, { service: versionOf(keeping, 3, { twist }), version: 3, from: 1 }];
}

const keyCount = 12;
/** So few that the migration often passes, and a split or a write then makes a difference. */
const markedCount = 2;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['ranges', 'quick', 'snapshots', 'disk', 'pauses', 'idle', 'elastic', 'everything'],
  counters,
  begin(run) {
    const isInSqlite = run.settings.seed % 2 === 0;
    if (isInSqlite) run.count('sqlite');
    const twist = oneOf(run.random, twists);
    const keeping = (isInSqlite ? inSqlite : inMemory) as Keeping<object>;
    const [builds, alone] = buildsOf(keeping, run, twist);
    // A merge of partitions in different versions has no final dry run, so it is promised nothing
    // about the rows of the last moment.
    const { hasRanges } = run.settings;
    // In such a run, the only mark is written just after the dry runs of all nodes have passed.
    let awaitsLateMark = !hasRanges && twist !== 'ignores' && run.random.below(2) === 0;
    const marksUntil = hasRanges ? 0.2 : Number(!awaitsLateMark);
    let isDeletable = false;
    const share = (): number => run.nowMs() / run.settings.durationMs;
    const wanted = (): Build =>
      isDeletable ? alone : (builds.findLast(({ from }) => from <= share()) as Build);
    const running = new Map<string, Build>();
    const buildOf = (nodeId: string): Build => running.get(nodeId) ?? wanted();
    /** The newest open process of each node, and its build. */
    const opened = new Map<string, { readonly process: ModelProcess; readonly build: Build }>();
    const calls = Array.from({ length: keyCount }, () => ({ begun: 0, done: 0 }));
    const passedIds = new Set<string>();
    const markLate = (nodeId: string): void => {
      const { process, build } = opened.get(nodeId) ?? {};
      const isLast = passedIds.add(nodeId).size >= opened.size;
      if (!awaitsLateMark || !isLast || !process || !build) return;
      awaitsLateMark = false;
      run.count('late');
      // The mark need not succeed.
      void Promise.allSettled([process.node.service(build.service).toggleMark(run.key(0))]);
    };
    return {
      ...serviceParts(
        (nodeId) => () => afterDryRuns(buildOf(nodeId).service(), () => markLate(nodeId)),
      ),
      nodeOptions(nodeId) {
        const { heldVersion } = running.set(nodeId, wanted()).get(nodeId) as Build;
        if (isDeletable) run.count('deleted');
        return heldVersion ? { holdVersions: { stateMachine: heldVersion } } : {};
      },
      async actor(process) {
        const { node, random } = process;
        opened.set(node.nodeId, { process, build: buildOf(node.nodeId) });
        const sleep = (ms: number): Promise<void> => process.sleep(ms);
        // A deployment that has begun is finished, because old code gets no new replicas.
        for (await sleep(random.below(500)); ; await sleep(200 + random.below(800))) {
          if (buildOf(node.nodeId) !== wanted()) {
            run.count('deployed');
            return process.restart(random.below(200));
          }
          if (run.isOver) return;
          if (isDeletable || wanted().version < 3) continue;
          const status = await node.upgradeStatus().catch(() => undefined);
          // The actors of other nodes may have returned, and would not deploy another build.
          isDeletable ||= !run.isOver && status?.machines?.[0]?.neededVersion === 3;
        }
      },
      async client(client) {
        if (twist !== 'ignores' && client.random.below(4) === 0) {
          const key = run.key(client.random.below(markedCount));
          const isWriting = share() < marksUntil && client.random.below(2) === 0;
          await client.call(({ node }) => {
            const { service } = buildOf(node.nodeId);
            return isWriting
              ? node.service(service).toggleMark(key)
              : checkCopy(run, { node, service }, key);
          });
          return;
        }
        const number = client.random.below(keyCount);
        const counted = calls[number] as (typeof calls)[number];
        const isAnew = client.random.below(4) === 0;
        counted.begun += 1;
        const answer = await client.call(({ node }) => {
          const { service, version } = buildOf(node.nodeId);
          const { add, addAnew } = node.service(service);
          return (isAnew && version > 1 ? addAnew : add)(run.key(number));
        });
        if (answer.kind === 'failed' && answer.error.code === 'MACHINE_VERSION') {
          run.count('early');
          if (!answer.error.mayHaveCommitted) counted.begun -= 1;
        }
        if (answer.kind !== 'done') return;
        counted.done += 1;
        if (answer.value > 1) run.count('switched');
        const what = (): string => `a command ran in version ${answer.value}`;
        run.check(answer.value === 1 || share() >= 0.3, 'A hold keeps the version', what);
      },
      async finish(processes) {
        const endMs = run.nowMs() + patienceMs;
        const newest = () => processes.flatMap(({ node }) => opened.get(node.nodeId) ?? []);
        const isDeployed = (): boolean => newest().every(({ build }) => build === wanted());
        while (!isDeployed() && run.nowMs() < endMs) await run.sleep(100);
        run.check(isDeployed(), 'A deployment is finished', () => 'a node keeps an earlier build');
        const { service, version: latest } = wanted();
        const { process } = oneOf(run.random, newest());
        const { counts } = process.node.service(service);
        // Each question may wait for the lost node, so a partition is asked about only once.
        const blockedIds = new Set<number>();
        for (const [number, { begun, done }] of calls.entries()) {
          const key = run.key(number);
          const found = await settled(run, { process, endMs, latest }, () => counts(key));
          const what = (): string => `${key} has ${JSON.stringify(found)}, of ${done} to ${begun}`;
          const { count = done, held = 0, version = latest } = found ?? {};
          const isRight = Number.isInteger(count) && done <= count && count <= begun;
          run.check(isRight, 'Every state is migrated once', what);
          run.check(held === 0, 'Every timer is migrated once, and fires', what);
          await within(process, () => checkCopy(run, { node: process.node, service }, key));
          const partitionId = process.node.partitionOf(key);
          const isBlocked =
            version < latest &&
            (blockedIds.has(partitionId) ||
              (await within(process, () => isBlockedByLoss(run, process, { key, latest }))));
          if (isBlocked) blockedIds.add(partitionId);
          if (isBlocked) run.count('blocked');
          else if (version < latest && (await within(process, () => isRefused(process, twist))))
            run.count('refused');
          else
            run.check(
              version >= latest,
              'A partition reaches the version that all nodes have',
              what,
            );
        }
      },
    };
  },
};

/** Calls `onPassed` whenever a dry run of the migration to version 3 has passed. */
function afterDryRuns(machine: StateMachine, onPassed: () => void): StateMachine {
  const tryVersion = machine.tryVersion?.bind(machine);
  machine.tryVersion = async (version, ...rest) => {
    await tryVersion?.(version, ...rest);
    if (version === 3) onPassed();
  };
  return machine;
}

/** A copy that lies in the wrong partition, or that a merge has deleted, is not found. */
async function checkCopy(
  run: Run,
  { node, service }: Pick<ModelProcess, 'node'> & Pick<Build, 'service'>,
  key: string,
): Promise<void> {
  const { mark, alias } = node.service(service);
  if ((await mark(key)) !== 'copied') return;
  const found = await alias(aliasPrefix + key);
  run.count('copied');
  const what = (): string => `the copy of ${key} is not found under its alias`;
  run.check(found === key, 'Every row lies in the partition of its key', what);
}

/** Whether a dry run has failed, in a run whose migration may fail. */
async function isRefused({ node }: ModelProcess, twist: Twist): Promise<boolean> {
  const obstacles = (await node.upgradeStatus()).machines?.[0]?.heldBackBy ?? [];
  return twist !== 'ignores' && obstacles.some(({ reason }) => reason === 'migration');
}

/**
 * A replica that is down blocks the switch until it is removed, and the operator of most profiles
 * removes no node. The cluster must then give that reason, and name no other obstacle.
 */
async function isBlockedByLoss(
  run: Run,
  { node }: ModelProcess,
  { key, latest }: { readonly key: string; readonly latest: number },
): Promise<boolean> {
  const refusal = await node
    .requireVersion(node.partitionOf(key), latest)
    .catch((error: unknown) => error);
  if (!isKommanderError(refusal, 'MACHINE_VERSION') || refusal.details.reason !== 'down')
    return false;
  const obstacles = (await node.upgradeStatus()).machines?.[0]?.heldBackBy ?? [];
  return obstacles.length > 0 && obstacles.every(({ nodeId }) => run.isLost(nodeId));
}

/** The time may stand still for a minute after a clock was corrected. */
const patienceMs = standstillMsMax + 30_000;

/** Reads a key until its timers have fired and it has the latest version, or the time is over. */
async function settled<Found extends { readonly held: number; readonly version: number }>(
  run: Run,
  goal: { readonly process: ModelProcess; readonly endMs: number; readonly latest: number },
  read: () => Promise<Found>,
): Promise<Found | undefined> {
  for (; ; await run.sleep(250)) {
    const found = await within(goal.process, read);
    const isSettled = found === undefined || (found.held === 0 && found.version >= goal.latest);
    if (isSettled || run.nowMs() >= goal.endMs) return found;
  }
}
