// Timers of a service. Commands set, replace and cancel them, and note in the state what must
// happen. A timer's own command compares what it meets with these notes, and at the end no note may
// be left. While a key is broken, its timers throw. They must then be listed, until an operator
// retries or removes them, or a command sets or cancels them. Those that are retried together fire
// in the order in which they were due.

import { standstillMsMax } from '../../../src/base/log-time.ts';
import {
  type CommandContext,
  command,
  defineMachine,
  type FailedMessage,
  query,
} from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { consumerCall } from '../../../src/services/service/consumers.ts';
import { decodeCall } from '../../../src/services/service/formats.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { retryAllTimers } from '../../support/timer-retries.ts';
import {
  type Model,
  type ModelClient,
  type ModelProcess,
  type ModelRun,
  within,
} from './support/model.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  fired: 'a timer fired',
  replaced: 'a pending timer was replaced',
  cancelled: 'a pending timer was cancelled',
  refused: 'a command set a timer and was then refused',
  retried: 'a failed timer was retried during the faults',
  removed: 'a failed timer was removed',
  listed: 'a failed timer was listed at the end',
  ordered: 'two timers of a key were retried together',
  sqlite: 'runs with the state in SQLite',
} as const;
type Run = ModelRun<keyof typeof counters>;

interface Alarm {
  readonly key: string;
  readonly id: string;
  /** Unique in a run. */
  readonly serial: number;
  readonly afterMs: number;
  /** How often it sets itself again. */
  readonly repeats: number;
}

/** What the commands of one key have noted. */
interface Notes {
  pending: Record<string, { readonly serial: number; readonly dueMs: number }>;
  timeMs: number;
  firedCount: number;
  faults: string[];
  isBroken?: boolean;
  /** The serials that have fired since the key was last mended. */
  rung?: number[];
}

/** The notes of all keys, as a kind of state keeps them. */
interface Keeping<State extends object> {
  readonly definition: { readonly initial: () => State; readonly keyed?: true };
  get(state: State, key: string): Notes | undefined;
  set(state: State, key: string, notes: Notes): void;
}

const inMemory: Keeping<Map<string, Notes>> = {
  definition: { initial: () => new Map(), keyed: true },
  get: (state, key) => state.get(key),
  set: (state, key, notes) => state.set(key, notes),
};

const inSqlite: Keeping<Database> = {
  definition: {
    initial: sqlite({
      schema: 'CREATE TABLE notes (key TEXT PRIMARY KEY, json TEXT) WITHOUT ROWID',
      keys: { notes: 'key' },
    }),
  },
  get(db, key) {
    const row = db.get<{ json: string }>('SELECT json FROM notes WHERE key = ?', key);
    return row && (JSON.parse(row.json) as Notes);
  },
  set: (db, key, notes) => db.run('REPLACE INTO notes VALUES (?, ?)', key, JSON.stringify(notes)),
};

function alarms<State extends object>(run: Run, keeping: Keeping<State>) {
  const byKey = { key: ({ key }: Alarm) => key };
  const noting = <Result>(
    change: (notes: Notes, alarm: Alarm, context: CommandContext) => Result,
  ) =>
    command(byKey, (state: State, alarm, context: CommandContext) => {
      const notes = keeping.get(state, alarm.key) ?? {
        pending: {},
        timeMs: 0,
        firedCount: 0,
        faults: [],
      };
      if (context.timeMs < notes.timeMs) notes.faults.push(`the time went back at ${alarm.serial}`);
      notes.timeMs = context.timeMs;
      const result = change(notes, alarm, context);
      // At once, because nobody reads the notes of a timer that fires in the wrong partition.
      run.check(
        notes.faults.length === 0,
        'A timer fires once, not early, and only while it is set',
        () => `${alarm.key} has ${JSON.stringify(notes)}`,
      );
      keeping.set(state, alarm.key, notes);
      return result;
    });
  return defineMachine({
    ...keeping.definition,
    commands: {
      set: noting(set),
      ring: noting(ring),
      damage: noting((notes) => {
        notes.isBroken = true;
      }),
      mend: noting((notes) => {
        notes.isBroken = false;
        notes.rung = [];
      }),
      cancel: noting((notes, { id }, { cancelTimer }) => {
        cancelTimer(id);
        return id in notes.pending && delete notes.pending[id];
      }),
      fail: command(byKey, (_state: State, alarm, context: CommandContext) => {
        context.setTimer(alarm.id, { afterMs: 0 }, 'ring', alarm);
        return context.refuse('NO');
      }),
    },
    queries: {
      notes: query({ key: (key: string) => key }, (state: State, key) => keeping.get(state, key)),
    },
  });
}

function set(notes: Notes, alarm: Alarm, { setTimer, timeMs }: CommandContext): boolean {
  const { id, serial, afterMs } = alarm;
  const isReplaced = id in notes.pending;
  setTimer(id, { afterMs }, 'ring', alarm);
  notes.pending[id] = { serial, dueMs: timeMs + afterMs };
  return isReplaced;
}

function ring(notes: Notes, alarm: Alarm, context: CommandContext): void {
  const { id, serial, repeats } = alarm;
  if (isRefused(serial)) context.refuse('NO');
  if (notes.isBroken) throw new Error('the key is broken');
  const expected = notes.pending[id];
  if (expected?.serial !== serial) notes.faults.push(`${serial} fired, but was not pending`);
  else if (context.timeMs < expected.dueMs) notes.faults.push(`${serial} fired early`);
  delete notes.pending[id];
  notes.firedCount += 1;
  notes.rung?.push(serial);
  if (repeats > 0) set(notes, { ...alarm, repeats: repeats - 1 }, context);
}

function isRefused(serial: number): boolean {
  return serial % 11 === 0;
}

const keyCount = 12;
const afterMsMax = 2_000;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['ranges', 'quick', 'snapshots', 'disk', 'pauses', 'idle', 'elastic', 'everything'],
  counters,
  begin(run) {
    const isInSqlite = run.settings.seed % 2 === 0;
    if (isInSqlite) run.count('sqlite');
    const service = alarms<object>(run, isInSqlite ? inSqlite : inMemory);
    let serial = 0;
    const operator: Operator = { service, seen: [], removed: new Set() };
    return {
      ...serviceParts(() => service),
      keyOf({ data }) {
        const { name, key } = decodeCall(data);
        return name === consumerCall ? undefined : key;
      },
      async client(client) {
        const { random } = client;
        if (random.below(4) === 0) return await operate(run, client, operator);
        const alarm = {
          key: run.key(random.below(keyCount)),
          id: oneOf(random, ['one', 'two', 'three']),
          serial: ++serial,
          afterMs: oneOf(random, [0, 30, 300, afterMsMax]),
          repeats: oneOf(random, [0, 0, 1]),
        };
        const name = oneOf(random, [
          'set',
          'set',
          'set',
          'set',
          'cancel',
          'fail',
          'damage',
          'mend',
        ] as const);
        const answer = await client.call<unknown>(({ node }) => node.service(service)[name](alarm));
        if (answer.kind === 'done' && answer.value)
          run.count(name === 'set' ? 'replaced' : 'cancelled');
        if (answer.kind === 'failed' && answer.error.code === 'COMMAND_REFUSED')
          run.count('refused');
      },
      finish: (processes) => checkAllFired(run, oneOf(run.random, processes), operator),
    };
  },
};

interface Operator {
  readonly service: ReturnType<typeof alarms<object>>;
  /** What was listed lately. Much of it is out of date, and its retry must do nothing. */
  seen: readonly FailedMessage[];
  /** The serials of the timers that may have been removed. */
  readonly removed: Set<number>;
}

async function operate(run: Run, client: ModelClient, operator: Operator): Promise<void> {
  const { service, removed } = operator;
  const listed = await client.call(({ node }) => node.failedMessages(service));
  if (listed.kind === 'done') operator.seen = [...operator.seen.slice(-3), ...listed.value];
  if (operator.seen.length === 0) return;
  if (client.random.below(6) === 0) {
    await client.call(({ node }) => retryAllTimers(node, service));
    return;
  }
  const { id, input } = oneOf(client.random, operator.seen);
  const isRemoved = client.random.below(5) === 0;
  if (isRemoved) removed.add((input as Alarm).serial);
  const method = isRemoved ? 'removeFailedMessage' : 'retryFailedMessage';
  const isRaced = client.random.below(3) === 0;
  const later = { ...(input as Alarm), serial: -(input as Alarm).serial, afterMs: afterMsMax };
  const answer = await client.call(async ({ node }) => {
    // The program may set the timer between the look-up of a retry and its entry.
    const settling = node[method](service, id);
    return (await Promise.all([settling, isRaced && node.service(service).set(later)]))[0];
  });
  if (answer.kind === 'done' && answer.value) run.count(isRemoved ? 'removed' : 'retried');
}

/** The time may stand still for a minute after a clock was corrected. */
const patienceMs = 2 * afterMsMax + standstillMsMax + 10_000;

async function checkAllFired(
  run: Run,
  process: ModelProcess,
  { service, removed }: Operator,
): Promise<void> {
  const { node } = process;
  const endMs = run.nowMs() + patienceMs;
  /** Waits until each timer of the key has fired, was refused or removed, or is listed. */
  async function settled(key: string) {
    for (; ; await run.sleep(250)) {
      const all = await within(process, () => node.failedMessages(service));
      const listed = all?.filter((it) => it.key === key) ?? [];
      const serials = listed.map(({ input }) => (input as Alarm).serial);
      const notes = await within(process, () => node.service(service).notes(key));
      const pending = Object.values(notes?.pending ?? {}).flatMap(({ serial }) =>
        isRefused(serial) ? [] : serial,
      );
      const isSettled = pending.every((it) => serials.includes(it) || removed.has(it));
      if (!isSettled && run.nowMs() < endMs) continue;
      const what = (): string => `${key} has ${JSON.stringify({ notes, listed })}`;
      run.check(isSettled, 'Every timer that stays set fires', what);
      run.check(
        serials.every((it) => pending.includes(it)),
        'A timer that has fired, or was refused, replaced or cancelled, is not listed',
        what,
      );
      return { notes, listed, what };
    }
  }
  const failedByKey = new Map<string, DueAlarm[]>();
  for (let number = 0; number < keyCount; number++) {
    const key = run.key(number);
    // A broken key stays so until all its timers have failed.
    await settled(key);
    await within(process, () => node.service(service).mend({ key } as Alarm));
    const { notes, listed } = await settled(key);
    const alarms = listed.map(({ input }) => input as Alarm);
    failedByKey.set(
      key,
      alarms.map((it) => ({ ...it, dueMs: notes?.pending[it.id]?.dueMs ?? 0 })),
    );
  }
  await within(process, () => retryAllTimers(node, service));
  for (const [key, failed] of failedByKey) {
    const { notes, listed, what } = await settled(key);
    checkOrder(run, failed, notes?.rung ?? []);
    run.check(listed.length === 0, 'A retried timer fires', what);
    for (let count = 0; count < (notes?.firedCount ?? 0); count++) run.count('fired');
  }
}

type DueAlarm = Alarm & { readonly dueMs: number };

function checkOrder(run: Run, failed: readonly DueAlarm[], rung: readonly number[]): void {
  for (const one of failed) {
    run.count('listed');
    // After a wrong clock, a merge postpones timers beyond their notes. These pairs stay in order.
    for (const later of failed.filter((it) => it.dueMs > one.dueMs && it.afterMs > one.afterMs)) {
      run.count('ordered');
      run.check(
        !rung.slice(0, rung.indexOf(one.serial) + 1).includes(later.serial),
        'Timers that are retried together fire in the order in which they were due',
        () => JSON.stringify({ failed, rung }),
      );
    }
  }
}
