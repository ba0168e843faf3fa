// Random builds are deployed, abandoned and rolled back under faults. They have random subsets of
// some migrations that add tables, columns or fields; one that fails wherever there are rows; and
// some that cannot be undone, and make the unit of all counts ten times smaller. An image carries
// only the builds that its node's disk has never had. The simulator compares the replicas.

import { standstillMsMax } from '../../../src/base/log-time.ts';
import { sqlOfFiles } from '../../../src/base/migration-files.ts';
import type { Random } from '../../../src/base/random.ts';
import { type BuildMigration, filesOf } from '../../../src/frozen/builds/format.ts';
import { type CommandContext, command, query } from '../../../src/index.ts';
import { keptBuildsKey } from '../../../src/node/shared/frozen-machines.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { profiles } from '../../../src/testing/simulation/plan/profiles.ts';
import { type AnyService, code, file, TestBuilds } from '../../support/builds.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  deployed: 'a node was restarted with another build',
  switched: 'a command ran in another build than the one before it',
  rolledBack: 'a command ran in a build that had run before another',
  abandoned: 'another build was wanted before all nodes had the last one',
  failing: 'a build with a migration that fails was wanted',
  repeated: 'a call was repeated with its idempotency key',
  blocked: 'the last rollout was blocked by a node that is lost permanently',
  sqlite: 'runs with the state in SQLite',
} as const;
type Run = ModelRun<keyof typeof counters>;

interface Counts {
  units: number;
  /** How much of that its timers have yet to take back. */
  held: number;
}

/** What tells one build from the others. */
interface Plan {
  readonly title: string;
  /** How many of the migrations that cannot be undone it has. */
  readonly scale: number;
  /** Which of the additions it has, in their order. */
  readonly additions: readonly number[];
  readonly failing: 'none' | 'original' | 'corrected';
}

interface Keeping {
  /** @param scaled the builds that have brought the migrations that cannot be undone */
  parts(plan: Plan, scaled: readonly string[]): [definition: object, BuildMigration[]];
  get(state: never, key: string): Counts | undefined;
  set(state: never, key: string, counts: Counts): void;
}

type Maps = Record<string, Map<string, Counts>> & { counts: Map<string, Counts> };

const inMemory: Keeping = {
  parts({ scale, additions }, scaled) {
    const names = ['counts', ...additions.map((number) => `added${number}`)];
    const initial = () => Object.fromEntries(names.map((name) => [name, new Map()]));
    const migrate = ({ counts }: Maps): void => {
      for (const [key, { units, held }] of counts)
        counts.set(key, { units: 10 * units, held: 10 * held });
    };
    const migrations = Array.from({ length: scale }, (_, at) =>
      code(`scale${at}`, { build: scaled[at] }),
    );
    return [{ initial, keyed: true, ...(scale > scaled.length && { migrate }) }, migrations];
  },
  get: ({ counts }: Maps, key) => counts.get(key),
  set: ({ counts }: Maps, key, value) => counts.set(key, value),
};

const failing = file('failing', 'UPDATE counts SET units = NULL');
const inSqlite: Keeping = {
  parts({ scale, additions, failing: state }) {
    const migrations = [
      file('first', 'CREATE TABLE counts (key TEXT PRIMARY KEY, units INT NOT NULL, held INT)'),
      ...additions.map((number) =>
        number % 2 === 0
          ? file(`added${number}`, `ALTER TABLE counts ADD added${number} INT`)
          : file(`added${number}`, `CREATE TABLE added${number} (key TEXT PRIMARY KEY)`),
      ),
      ...Array.from({ length: scale }, (_, at) =>
        file(
          `scale${at}`,
          '-- kommander: irreversible\nUPDATE counts SET units = 10 * units, held = 10 * held',
        ),
      ),
      ...(state === 'none' ? [] : [state === 'original' ? failing : file('failing', '', failing)]),
    ];
    const tables = ['counts', ...additions.flatMap((at) => (at % 2 === 0 ? [] : `added${at}`))];
    const keys = Object.fromEntries(tables.map((name) => [name, 'key']));
    return [{ initial: sqlite({ schema: sqlOfFiles(filesOf(migrations)), keys }) }, migrations];
  },
  get: (db: Database, key) => db.get<Counts>('SELECT units, held FROM counts WHERE key = ?', key),
  set: (db: Database, key, { units, held }) =>
    db.run('REPLACE INTO counts (key, units, held) VALUES (?, ?, ?)', key, units, held),
};

interface Stamped {
  readonly key: string;
  /** The build whose schema has parsed the input. */
  readonly by: string;
}

function operationsOf(keeping: Keeping, { title, scale, additions }: Plan): object {
  const unit = 10 ** scale;
  const validate = (key: unknown) => ({ value: { key: String(key), by: title } });
  const stamped = {
    input: { '~standard': { version: 1 as const, vendor: 'test', validate } },
    key: ({ key }: Stamped) => key,
  };
  const change = (state: never, key: string, added: Counts): void => {
    const { units, held } = keeping.get(state, key) ?? { units: 0, held: 0 };
    keeping.set(state, key, { units: units + added.units, held: held + added.held });
  };
  const add = command(stamped, (state: never, { key, by }: Stamped, context: CommandContext) => {
    // Few timers have a command that the other builds lack. They hold a switch up until they fire.
    const isOwn = additions.length === 3 && context.random() < 0.02;
    const release = isOwn ? `release ${title}` : 'release';
    context.setTimer(context.newId(), { afterMs: 1_000 * context.random() }, release);
    change(state, key, { units: unit, held: unit });
    return { title, by };
  });
  const release = command({ key: () => '' }, (state: never, _, { key }) =>
    change(state, key, { units: 0, held: -unit }),
  );
  const counts = query(stamped, (state: never, { key, by }: Stamped) => {
    const { units = 0, held = 0 } = keeping.get(state, key) ?? {};
    return { count: units / unit, held, title, by };
  });
  return { commands: { add, release, [`release ${title}`]: release }, queries: { counts } };
}

interface Rollout {
  readonly id: string;
  readonly plan: Plan;
  /** After this time it is abandoned, unless a call has met its build before. */
  readonly patienceMs: number;
}

/** The last build has all migrations, so every partition can reach it. */
function rolloutsOf(builds: TestBuilds, keeping: Keeping, random: Random): Rollout[] {
  const rollouts: Rollout[] = [];
  const scaled: string[] = [];
  const add = (plan: Plan, patienceMs: number): void => {
    const [state, migrations] = keeping.parts(plan, scaled);
    const id = builds.add(plan.title, { ...state, ...operationsOf(keeping, plan) }, migrations);
    if (plan.scale > scaled.length) scaled.push(id);
    rollouts.push({ id, plan, patienceMs });
  };
  add({ title: 'first', scale: 0, additions: [], failing: 'none' }, 2_000);
  while (rollouts.length < 14) {
    const patienceMs = oneOf(random, [150, 500, 4_000, 4_000]);
    const earlier = rollouts.filter(({ plan }) => plan.scale === scaled.length);
    const offset = random.below(4);
    const additions = [0, 1, 2, 3].flatMap((at) =>
      random.below(2) === 0 ? (at + offset) % 4 : [],
    );
    const scale = scaled.length + Number(random.below(8) === 0);
    const state = random.below(10) === 0 ? 'original' : 'none';
    if (random.below(2) === 0) rollouts.push({ ...oneOf(random, earlier), patienceMs });
    else add({ title: `build ${rollouts.length}`, scale, additions, failing: state }, patienceMs);
  }
  add(
    { title: 'last', scale: scaled.length, additions: [0, 1, 2, 3], failing: 'corrected' },
    Infinity,
  );
  return rollouts;
}

interface Disk {
  readonly kept: Map<string, string>;
  /** The builds that it has ever had. */
  readonly had: Set<string>;
}

interface Answer {
  readonly title: string;
  readonly by: string;
  readonly count: number;
  readonly held: number;
}
type Calls = Record<'add' | 'counts', (key: string, options?: object) => Promise<Answer>>;

const keyCount = 12;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['elastic', 'ranges', 'fleet', 'snapshots', 'pauses', 'idle'],
  counters,
  // A switch needs all replicas at once, so the faults are further apart than usual. The
  // simulator's own stores would read a state before its machine has heard of any build.
  cluster: (random, profile) => ({
    faults: { ...profiles[profile], gapMs: [400, 800, 1_500] },
    machines: 'inMemory',
    clients: oneOf(random, [2, 3]),
    durationMs: 20_000,
  }),
  begin(run) {
    const isInSqlite = run.settings.seed % 2 === 0;
    if (isInSqlite) run.count('sqlite');
    const builds = new TestBuilds();
    const rollouts = rolloutsOf(builds, isInSqlite ? inSqlite : inMemory, run.random);
    if (isInSqlite && rollouts.some(({ plan }) => plan.failing === 'original'))
      run.count('failing');
    const ids = [...new Set(rollouts.map(({ id }) => id))];
    // A committed folder names its first build, a pruned one none, and any other its only one.
    const firstOf = oneOf(run.random, [() => ids[0], () => undefined, (own: string) => own]);
    const progress = { at: 0, sinceMs: 0, seenMs: Infinity };
    const wanted = (): Rollout => {
      const { patienceMs } = rollouts[progress.at] as Rollout;
      const isDue = run.nowMs() > Math.min(progress.sinceMs + patienceMs, progress.seenMs + 200);
      const next =
        run.nowMs() > 0.9 * run.settings.durationMs ? Infinity : progress.at + Number(isDue);
      const at = Math.min(next, rollouts.length - 1);
      if (at > progress.at) Object.assign(progress, { at, sinceMs: run.nowMs(), seenMs: Infinity });
      return rollouts[at] as Rollout;
    };
    const disks = new Map<object | undefined, Disk>();
    const running = new Map<string, { readonly id: string; readonly service: AnyService }>();
    const opened = new Map<string, { readonly process: ModelProcess; readonly id: string }>();
    const callsAt = ({ node }: ModelProcess): Calls =>
      node.service(running.get(node.nodeId)?.service as AnyService) as never;
    const calls = Array.from({ length: keyCount }, () => ({ begun: 0, done: 0, titles: [''] }));
    const checkParsed = ({ title, by }: Answer): void =>
      run.check(
        title === by,
        'A build gets only inputs that it has parsed',
        () => `${by}, ${title}`,
      );
    return {
      ...serviceParts((nodeId) => running.get(nodeId)?.service as never),
      nodeOptions(nodeId) {
        const disk: Disk = disks.get(run.diskOf(nodeId)) ?? {
          kept: new Map(),
          had: new Set<string>(),
        };
        disks.set(run.diskOf(nodeId), disk);
        for (const key of disk.kept.keys()) disk.had.add(key.replace(/.*\//, ''));
        const { id } = wanted();
        const carried = ids.filter((each) => !disk.had.has(each));
        running.set(nodeId, { id, service: builds.image(id, { carried, first: firstOf(id) }) });
        return { [keptBuildsKey]: disk.kept } as object;
      },
      async actor(process) {
        const { node, random } = process;
        const id = running.get(node.nodeId)?.id ?? '';
        opened.set(node.nodeId, { process, id });
        disks.get(run.diskOf(node.nodeId))?.had.add(id);
        for (
          await process.sleep(random.below(100));
          ;
          await process.sleep(50 + random.below(300))
        ) {
          if (id !== wanted().id) {
            run.count('deployed');
            if (new Set([wanted(), ...running.values()].map((each) => each.id)).size > 2)
              run.count('abandoned');
            return process.restart(random.below(100));
          }
          if (run.isOver) return;
        }
      },
      async client(client) {
        const number = client.random.below(keyCount);
        const counted = calls[number] as (typeof calls)[number];
        const isQuery = client.random.below(4) === 0;
        const isKeyed = !isQuery && client.random.below(2) === 0;
        if (!isQuery) counted.begun += 1;
        const options = isKeyed ? { idempotencyKey: `${number} ${counted.begun}` } : undefined;
        let isDone = false;
        for (let round = 0; round < (isKeyed ? 1 + client.random.below(3) : 1); round++) {
          if (round > 0) run.count('repeated');
          const answer = await client.call((process) =>
            callsAt(process)[isQuery ? 'counts' : 'add'](run.key(number), options),
          );
          const error = answer.kind === 'failed' ? answer.error : undefined;
          // A partition without a version waits for the members to agree on its first.
          const isRefused = error?.code === 'MACHINE_VERSION' && error.details.version !== 0;
          run.check(!isRefused, 'No call that all builds take fails at a switch', () => `${error}`);
          if (answer.kind !== 'done') continue;
          checkParsed(answer.value);
          if (answer.value.title === wanted().plan.title)
            progress.seenMs = Math.min(progress.seenMs, run.nowMs());
          if (isQuery || isDone) continue;
          isDone = true;
          counted.done += 1;
          const { title } = answer.value;
          if (counted.titles.at(-1) === title) continue;
          if (counted.titles.length > 1) run.count('switched');
          if (counted.titles.includes(title)) run.count('rolledBack');
          counted.titles.push(title);
        }
      },
      async finish(processes) {
        const endMs = run.nowMs() + endPatienceMs;
        const newest = () => processes.flatMap(({ node }) => opened.get(node.nodeId) ?? []);
        const isDeployed = (): boolean => newest().every(({ id }) => id === wanted().id);
        while (!isDeployed() && run.nowMs() < endMs) await run.sleep(100);
        run.check(isDeployed(), 'A deployment is finished', () => 'a node keeps an earlier build');
        const { process } = oneOf(run.random, newest());
        for (const [number, { begun, done }] of calls.entries()) {
          const key = run.key(number);
          const found = await settled(run, { process, endMs }, () => callsAt(process).counts(key));
          if (found === undefined) continue;
          const what = (): string => `${key} has ${JSON.stringify(found)}, of ${done} to ${begun}`;
          const isRight =
            Number.isInteger(found.count) && done <= found.count && found.count <= begun;
          run.check(isRight, 'Every call and every migration takes effect once', what);
          run.check(found.held === 0, 'Every timer fires once', what);
          if (found.title !== 'last') await within(process, () => checkExplained(run, process));
        }
      },
    };
  },
};

/** A member that is down blocks the switch until it is removed, which most profiles do not do. */
async function checkExplained(run: Run, { node }: ModelProcess): Promise<void> {
  const obstacles = (await node.upgradeStatus()).machines?.[0]?.heldBackBy ?? [];
  const isLost = obstacles.length > 0 && obstacles.every(({ nodeId }) => run.isLost(nodeId));
  run.count('blocked');
  run.check(isLost, 'A rollout ends, or names the node that is lost', () =>
    JSON.stringify(obstacles),
  );
}

/** The time may stand still for a minute after a clock was corrected. */
const endPatienceMs = standstillMsMax + 30_000;

/** Reads a key until its timers have fired and it has the last build, or the time is over. */
async function settled(
  run: Run,
  { process, endMs }: { readonly process: ModelProcess; readonly endMs: number },
  read: () => Promise<Answer>,
): Promise<Answer | undefined> {
  for (; ; await run.sleep(250)) {
    const found = await within(process, read);
    const isSettled = found === undefined || (found.held === 0 && found.title === 'last');
    if (isSettled || run.nowMs() >= endMs) return found;
  }
}
