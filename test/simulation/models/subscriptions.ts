// Subscriptions to a service whose events count 1, 2, 3, … for each key. Subscribers keep their
// cursors outside the cluster, are slow, give up and go on at other nodes, and every node runs the
// same two named consumers, live queries, and subscriptions of one key. At the end, a node closes
// while it handles an event.

import { isKommanderError } from '../../../src/base/errors.ts';
import {
  command,
  defineMachine,
  type JournalBounds,
  query,
  unchecked,
} from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { checkHandOver } from './support/hand-over.ts';
import { clearFailed, type Hooks, hookCounters, runHooks, unsettledOf } from './support/hooks.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { answerOf } from './support/model-run.ts';
import { Retention, retentionCounters } from './support/retention.ts';
import { serviceParts } from './support/service-model.ts';
import { checkPresent, runViewers, type Viewers, viewerCounters } from './support/viewers.ts';

const counters = {
  events: 'events that subscribers with a cursor got',
  refusals: 'refusals that they got',
  states: 'parts of the state that they began with',
  overtaken: 'subscribers whose records were dropped',
  consumed: 'events that the named consumer got',
  repeated: 'events that it got again',
  ...hookCounters,
  ...viewerCounters,
  ...retentionCounters,
  handedOver: 'events that another node took over from one that closed',
  sqlite: 'runs with the state in SQLite',
} as const;
type Run = ModelRun<keyof typeof counters>;

/** The counts of all keys, as a kind of state keeps them. */
interface Keeping<State extends object> {
  readonly definition: { readonly initial: () => State; readonly keyed?: true };
  /** Returns the new count. */
  add(state: State, key: string): number;
  all(state: State): (readonly [string, number])[];
}

const inMemory: Keeping<Map<string, number>> = {
  definition: { initial: () => new Map(), keyed: true },
  add: (state, key) => state.set(key, (state.get(key) ?? 0) + 1).get(key) as number,
  all: (state) => [...state],
};

const inSqlite: Keeping<Database> = {
  definition: {
    initial: sqlite({
      schema: 'CREATE TABLE counts (key TEXT PRIMARY KEY, count INTEGER)',
      keys: { counts: 'key' },
    }),
  },
  add(database, key) {
    const sql = 'INSERT INTO counts VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1';
    return database.get(`${sql} RETURNING count`, key)?.count as number;
  },
  all: (database) =>
    database
      .all<{ key: string; count: number }>('SELECT * FROM counts')
      .map(({ key, count }) => [key, count]),
};

function countsOf<State extends object>(keeping: Keeping<State>, journal: JournalBounds) {
  const byKey = { key: ({ key }: { key: string; serial: number }) => key };
  return defineMachine({
    ...keeping.definition,
    journal,
    events: { added: unchecked<number>() },
    commands: {
      add: command(byKey, (state: State, { key, serial }, { emit }) => {
        for (let times = 0; times <= serial % 3; times++) emit('added', keeping.add(state, key));
      }),
      later: command(byKey, (_state: State, input, { setTimer }) =>
        setTimer(`${input.serial}`, { afterMs: 100 }, 'add', input),
      ),
      deny: command(byKey, (_state: State, _input, { emit, refuse }) => {
        emit('added', -1);
        return refuse('NO');
      }),
    },
    queries: {
      all: query(
        { combine: (parts: (readonly [string, number])[][]) => parts.flat() },
        (state: State) => keeping.all(state),
      ),
      one: query(
        { key: (key: string) => key },
        (state: State, key) => new Map(keeping.all(state)).get(key) ?? 0,
      ),
    },
  });
}
export type Counts = ReturnType<typeof countsOf<object>>;

/** What a subscriber stores in one transaction. */
interface Subscriber {
  readonly hold: string | undefined;
  from: 'first' | { readonly query: 'all' };
  cursor: string | undefined;
  readonly counts: Map<string, number>;
  readonly refused: Set<number>;
  /** Only the latest subscription may store. */
  turn: number;
}

interface World {
  readonly run: Run;
  readonly service: Counts;
  readonly journal: Required<JournalBounds>;
  /** The highest count of each key that the named consumer has had. */
  readonly consumed: Map<string, number>;
  isConsumerGone: boolean;
  readonly hooks: Hooks;
  readonly retention: Retention;
}

const keyCount = 12;
const roomy = 2 ** 30;
const leaseMs = 1_000;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['ranges', 'quick', 'snapshots', 'disk', 'pauses', 'idle', 'elastic', 'everything'],
  counters,
  // A subscription keeps one call waiting for each partition that has no replica on its node.
  cluster: () => ({ settings: { queuedEntriesMax: 1_024 } }),
  begin(run) {
    const journal = oneOf(run.random, [
      { keptMs: 0, keptBytes: roomy, bytesMax: roomy },
      { keptMs: 0, keptBytes: 0, bytesMax: roomy },
      { keptMs: 200, keptBytes: 512, bytesMax: 2_048 },
      { keptMs: 0, keptBytes: 0, bytesMax: 8_192 },
    ]);
    const isInSqlite = run.random.below(3) === 0;
    if (isInSqlite) run.count('sqlite');
    const service = countsOf<object>(isInSqlite ? inSqlite : inMemory, journal);
    const whenFull = oneOf(run.random, ['drop', 'refuse'] as const);
    const mayDrop = journal.bytesMax < roomy;
    const retention = new Retention(run, journal.bytesMax);
    const hooks = { run, service, whenFull, retention, keys: new Map(), mayDrop, isGone: false };
    const viewers: Viewers = { run, service, mayDrop: journal.keptBytes < roomy, all: new Map() };
    const losesAnswers = run.random.below(3) === 0;
    const finished = Promise.withResolvers<void>();
    const world: World = {
      run,
      service,
      journal,
      consumed: new Map(),
      isConsumerGone: false,
      hooks,
      retention,
    };
    const subscribers = [
      subscriberOf('first'),
      subscriberOf({ query: 'all' }),
      subscriberOf({ query: 'all' }, 'projection'),
    ];
    const denied: number[] = [];
    let serial = 0;
    return {
      ...serviceParts(() => () => retention.watch(service())),
      // Any frame may be lost, also while its connection stays.
      delayOf: ({ kind }) =>
        losesAnswers && kind === 'callResponse' && run.random.below(30) === 0 ? Infinity : 0,
      async actor(process) {
        const { over } = process;
        await Promise.all([
          consume(world, process, over),
          runHooks(hooks, process, over),
          runViewers(viewers, process, finished.promise),
        ]);
      },
      async client(client) {
        const { random } = client;
        if (random.below(12) === 0) {
          const subscriber = oneOf(random, subscribers);
          const pace = { forMs: oneOf(random, [20, 400]), pauseMs: oneOf(random, [0, 0, 1, 50]) };
          await client.call((process) => follow(world, process, subscriber, pace));
          return;
        }
        if (random.below(40) === 0) {
          await client.call(({ node }) => clearFailed(hooks, node));
          return;
        }
        const input = { key: run.key(random.below(keyCount)), serial: ++serial };
        const name = oneOf(random, ['add', 'add', 'add', 'later', 'deny'] as const);
        const answer = await client.call(({ node }) => node.service(service)[name](input));
        if (answer.kind === 'failed' && answer.error.code === 'COMMAND_REFUSED')
          denied.push(input.serial);
      },
      end: () => retention.restoreLimits(),
      async finish(processes) {
        const members = processes.filter(({ node }) => node.status().state === 'running');
        await checkPresent(viewers, members).finally(finished.resolve);
        await checkEnd(world, members, subscribers);
        await checkHandOver(run, service, members);
        const [first] = subscribers;
        const missed = denied.filter((each) => first?.from === 'first' && !first.refused.has(each));
        run.check(missed.length === 0, 'A subscriber gets every refusal', () => missed.join());
      },
    };
  },
};

function subscriberOf(from: Subscriber['from'], hold?: string): Subscriber {
  return { hold, from, cursor: undefined, counts: new Map(), refused: new Set(), turn: 0 };
}

const orderRule = 'A subscriber gets the events of a key in order, each once';
const keptRule = 'A journal keeps what its bounds and its consumers ask for';

async function follow(
  { run, service, journal }: World,
  process: ModelProcess,
  subscriber: Subscriber,
  { forMs, pauseMs }: { readonly forMs: number; readonly pauseMs: number },
): Promise<void> {
  const { counts, refused, hold, from, cursor: after } = subscriber;
  const turn = ++subscriber.turn;
  const ending = new AbortController();
  process.clock.setTimer(forMs, () => ending.abort());
  const options = { after, from, refusals: from === 'first', signal: ending.signal };
  try {
    for await (const item of process.node.subscribe(service, {
      ...options,
      ...(hold && { hold, whenFull: 'drop' }),
    })) {
      if (turn !== subscriber.turn) return;
      if (item.event !== undefined) {
        const { key, data } = item.event;
        const last = counts.get(key) ?? 0;
        run.check(data === last + 1, orderRule, () => `${key} had ${last}, then ${data}`);
        counts.set(key, data);
        run.count('events');
      } else if (item.refused !== undefined) {
        const { serial } = item.refused.input;
        run.check(!refused.has(serial), orderRule, () => `the refusal ${serial} came twice`);
        refused.add(serial);
        run.count('refusals');
      } else {
        if (item.state.isFirst) counts.clear();
        for (const [key, count] of item.state.answer) {
          run.check(!counts.has(key), orderRule, () => `two parts of the state have ${key}`);
          counts.set(key, count);
        }
        run.count('states');
      }
      subscriber.cursor = item.cursor;
      if (pauseMs > 0) await process.sleep(pauseMs);
    }
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    if (error.code !== 'CURSOR_GONE' || turn !== subscriber.turn) return;
    // Even a hold may fail here, because a subscription that has lost its turn may still move it.
    const mayDrop = journal.keptBytes < roomy;
    const isDropped = isKommanderError(error, 'CURSOR_GONE') && error.details.reason === 'dropped';
    run.check(mayDrop && isDropped, keptRule, () => error.message);
    Object.assign(subscriber, { cursor: undefined, from: { query: 'all' } });
    run.count('overtaken');
  }
}

async function consume(world: World, process: ModelProcess, end: Promise<unknown>): Promise<void> {
  const { run, service, journal, consumed, retention } = world;
  const ending = new AbortController();
  void end.then(() => ending.abort());
  const options = {
    consumer: 'mails',
    from: 'oldest',
    whenFull: 'drop',
    leaseMs,
    signal: ending.signal,
  } as const;
  while (!ending.signal.aborted && !world.isConsumerGone) {
    try {
      for await (const { event } of process.node.subscribe(service, options)) {
        const { key, data } = event;
        // The first events may have gone before the consumer was opened.
        const last = consumed.get(key) ?? (journal.keptBytes < roomy ? data - 1 : 0);
        run.check(data <= last + 1, 'A consumer misses no event', () => `${key}: ${last}, ${data}`);
        run.count(data > last ? 'consumed' : 'repeated');
        consumed.set(key, Math.max(last, data));
        if (process.random.below(8) === 0) await process.sleep(oneOf(process.random, [1, 30]));
      }
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      if (isKommanderError(error, 'CURSOR_GONE')) {
        const mayDrop = retention.isOvertaken('mails');
        run.check(mayDrop && error.details.reason === 'dropped', keptRule, () => error.message);
        world.isConsumerGone = true;
      }
      await process.sleep(50);
    }
  }
}

/** A claim may last for as long as the time stands still after a corrected clock. */
const patienceMs = 90_000;

async function checkEnd(
  world: World,
  processes: readonly ModelProcess[],
  subscribers: readonly Subscriber[],
): Promise<void> {
  const { run, service, consumed, hooks } = world;
  let behind: string[] = [];
  for (const endMs = run.nowMs() + patienceMs; run.nowMs() < endMs;) {
    const process = oneOf(run.random, processes);
    await within(process, async () => {
      const pace = { forMs: 1_000, pauseMs: 0 };
      const following = subscribers.map((each) => follow(world, process, each, pace));
      const end = process.sleep(pace.forMs);
      await Promise.all([
        ...following,
        consume(world, process, end),
        runHooks(hooks, process, end),
      ]);
      await answerOf(() => clearFailed(hooks, process.node));
    });
    // The waits of the subscriptions may still fill the queue of calls to other nodes.
    const answer = await within(process, () => answerOf(() => process.node.service(service).all()));
    if (answer?.kind !== 'done') continue;
    const isExcused = (key: string): boolean =>
      world.isConsumerGone || (world.journal.keptBytes < roomy && !consumed.has(key));
    behind = answer.value.flatMap(([key, count]) => {
      const all = [
        ...subscribers.map(({ counts }) => counts),
        ...(isExcused(key) ? [] : [consumed]),
      ];
      const unsettled = unsettledOf(hooks, key, count);
      if (unsettled !== undefined) return `${key}: ${unsettled} is neither handled nor failed`;
      const had = all.map((counts) => counts.get(key));
      return had.every((each) => each === count) ? [] : `${key} has ${count}, they ${had.join()}`;
    });
    if (behind.length === 0) return;
  }
  run.check(false, 'In a healthy cluster, every subscriber gets all events', () => behind.join());
}
