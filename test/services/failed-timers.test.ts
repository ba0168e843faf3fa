// A timer has no caller, so the node tells of its failure, and keeps it for a retry.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../src/base/codec.ts';
import { type CommandContext, command, defineMachine } from '../../src/index.ts';
import { failedMessageOf } from '../../src/node-services/messages/failed.ts';
import {
  type LeaderStep,
  serviceStepCodec,
  serviceStepType,
  statementLimitIn,
  statementLimitStep,
} from '../../src/ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../src/ports/state-machine.ts';
import {
  errorLimits,
  retriedCountMax,
  timerLogLimits,
} from '../../src/services/service/failed-timers.ts';
import { callType, encodeCall, encodeRequest } from '../../src/services/service/formats.ts';
import type { JournalRecord } from '../../src/services/service/store.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { failureLimits, StoredFailures } from '../../src/sqlite/failed-timers.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { timestampAt } from '../../src/time/timestamp.ts';
import { opened } from '../support/backups.ts';
import { droppingFailedTimers, storeStepsAs, withEarlierRules } from '../support/earlier-steps.ts';
import { nodeCluster } from '../support/node-cluster.ts';
import { retryAllTimers } from '../support/timer-retries.ts';

const sweeper = defineMachine({
  initial: () => ({}),
  commands: {
    plan(_state, reasons: string[], { setTimer }) {
      for (const [at, reason] of reasons.entries())
        setTimer(`${at}`, { afterMs: 10 }, 'sweep', reason);
    },
    sweep(_state, reason: string, { refuse }) {
      if (reason === 'PAID') return refuse(reason);
      throw new Error(reason);
    },
  },
});

test('a timer that throws or is refused is logged, but not thousands of times, and one that throws is a finding', async () => {
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: sweeper } });
  await cluster.openAll();
  const node = cluster.node('a');
  const { plan, sweep } = node.service(sweeper);
  const logged = () => cluster.seat('a').observed.filter(({ name }) => name.startsWith('timer-'));
  await cluster.driveFailure(sweep('it has a caller'));
  await cluster.drive(plan(['no customer', 'no customer', 'PAID']));
  await cluster.run(100);
  assert.deepEqual(
    logged().map(({ level, name, fields: { command, id, error, refusal } }) =>
      [level, name, command, id, error ?? refusal].join(),
    ),
    ['warn,timer-failed,sweep,0,Error: no customer', 'info,timer-refused,sweep,2,PAID'],
  );
  const { findings } = await cluster.drive(node.explain());
  assert.deepEqual(findings.map(({ cause }) => cause).sort(), ['messages-failed', 'timer-failed']);
  const finding = findings.find(({ cause }) => cause === 'timer-failed') ?? assert.fail();
  assert.match(finding.evidence.join(), /2 times, last sweep at index \d+: Error: no customer/);
  await cluster.drive(plan(Array.from({ length: 20 }, (_, at) => `order ${at}`)));
  await cluster.run(100);
  assert.equal(logged().length, timerLogLimits.textsMax);
});

test('a timer that threw before the step that keeps them stays dropped in a replay', async (t) => {
  const end = storeStepsAs(t, droppingFailedTimers);
  await using cluster = await opened({ nodes: 1, settings: { stateMachine: sweeper } });
  const failTwice = async (): Promise<number> => {
    await cluster.drive(cluster.node('a').service(sweeper).plan(['bug', 'bug']));
    await cluster.run(100);
    return (await cluster.drive(cluster.node('a').failedMessages(sweeper))).length;
  };
  assert.equal(await failTwice(), 0);
  assert.equal(cluster.seat('a').observed.filter((it) => it.fields.isKept === false).length, 2);
  end();
  await cluster.restart('a');
  assert.equal(await failTwice(), 2);
});

const set = (_: object, id: string, { setTimer }: CommandContext): void =>
  setTimer(id, { afterMs: 0 }, 'ring', id);
function ring(): void {
  throw new Error('a bug');
}
const states: Record<string, () => object> = {
  memory: () => ({}),
  SQLite: sqlite({ schema: 'CREATE TABLE t (a)' }),
};

for (const [kind, initial] of Object.entries(states)) {
  const first = defineMachine({
    initial,
    commands: { set, ring },
    journal: { keptBytes: 1_024, bytesMax: 1_024 },
  });

  test(`the failed timers in ${kind} have a bound only before the step transact`, async () => {
    const settings = { stateMachine: withEarlierRules(first) };
    await using cluster = await opened({ nodes: 1, settings });
    const listedAfter = async (ids: string) => {
      for (const id of ids) {
        await cluster.drive(cluster.node('a').service(first).set(id));
        await cluster.run(30);
      }
      return await cluster.drive(cluster.node('a').failedMessages(first));
    };
    const idsAfter = async (ids: string) => (await listedAfter(ids)).map((it) => it.timer).join('');
    assert.equal(await idsAfter('abcdea'), 'bcda');
    await cluster.drive(cluster.node('a').checkpoint(1));
    const node = await cluster.restart('a');
    const [oldest] = await listedAfter('f');
    assert.match(JSON.stringify(await cluster.drive(node.explain())), /no room to keep more/);
    await cluster.drive(node.removeFailedMessage(first, oldest?.id ?? ''));
    assert.equal(await idsAfter('gh'), 'cdag');
    const upgraded = await cluster.restart('a', { stateMachine: first });
    assert.equal(await idsAfter('ijk'), 'cdagijk');
    assert.doesNotMatch(JSON.stringify(await cluster.drive(upgraded.explain())), /no room/);
  });

  test(`failed timers in ${kind} are migrated, and hold up no switch`, async () => {
    const second = defineMachine({
      initial,
      version: 2,
      previous: first,
      commands: { chime() {} },
      migrateTimer({ id }) {
        if (id === 'a') throw new Error('unexpected');
        return id === 'b' ? 'cancel' : { command: 'chime', input: id };
      },
    });
    await using cluster = await opened({ nodes: 1, settings: { stateMachine: first } });
    for (const id of 'abc') await cluster.drive(cluster.node('a').service(first).set(id));
    await cluster.run(50);
    const node = await cluster.restart('a', { stateMachine: second });
    await cluster.drive(node.service(second).chime());
    for (const expected of [['chime', 'ring'], ['ring']]) {
      const listed = await cluster.drive(node.failedMessages(second));
      assert.deepEqual(listed.map((it) => it.command).sort(), expected);
      for (const { id } of listed) await cluster.drive(node.retryFailedMessage(second, id));
      await cluster.run(50);
    }
  });
}

/** Applies entries one by one, in orders that a node produces only in a race. */
function logOf(machine: StateMachine) {
  let index = 0;
  const apply = (input: ProposalInput) =>
    void machine.apply([
      {
        ...input,
        partitionId: 1,
        index: ++index,
        term: 1,
        timestamp: timestampAt(1.8e12 + index),
        restored: false,
      },
    ]);
  const callOf = (name: string, input: unknown, key = '') => ({
    name,
    key,
    firstVersion: 1,
    lastVersion: 1,
    inputs: [input],
  });
  return {
    call: (...given: Parameters<typeof callOf>) =>
      apply({ type: callType, data: encodeCall(callOf(...given)) }),
    step: (step: LeaderStep) =>
      apply({ type: serviceStepType, data: encode(serviceStepCodec, step) }),
    isDue: async () => (await machine.agenda?.())?.dueMs !== undefined,
    async listed() {
      const request = encodeRequest(callOf('_failed', { consumer: '_messages', limit: 9 }), 0);
      const answer = dataCodec.decode((await machine.query?.(request)) ?? assert.fail());
      return (answer as [number, JournalRecord[]])[1].map(failedMessageOf);
    },
  };
}

const ofKey = { key: (_name: string) => 'k' };
const ringer = defineMachine({
  initial: () => ({}),
  commands: { set, ring, setOfKey: command(ofKey, set) },
});

test('the steps of earlier releases keep no timer, but the first limit of a new leader does', async () => {
  const log = logOf(ringer());
  for (const [step, count] of [
    [{ kind: 'fire' }, 0],
    [statementLimitStep(9), 0],
    [statementLimitStep(9, 'keepFailedTimers'), 1],
  ] as const) {
    log.call('set', 'a');
    log.step(step);
    assert.equal((await log.listed()).length, count);
  }
});

test('a late retry or removal leaves a timer alone that was set again', async () => {
  const log = logOf(ringer());
  log.call('set', 'a');
  log.step(statementLimitStep(9, 'keepFailedTimers'));
  const failureId = (await log.listed())[0]?.id;
  const step = { kind: 'settleTimer', name: '_messages', key: '', timer: 'a', failureId };
  log.call('set', 'a');
  log.call('_consumer', { ...step, isRetried: false });
  assert.equal(await log.isDue(), true);
  log.step({ kind: 'fire' });
  log.call('_consumer', { ...step, isRetried: true });
  assert.equal(await log.isDue(), false);
});

test('a failed timer that gets a key replaces no pending timer of that key', async () => {
  const commands = { ring: command(ofKey, ring) };
  const log = logOf(
    defineMachine({ initial: () => ({}), version: 2, previous: ringer, commands })(),
  );
  log.call('set', 'a');
  log.step(statementLimitStep(9, 'keepFailedTimers'));
  log.call('setOfKey', 'a', 'k');
  log.step({ kind: 'switch', version: 2 });
  assert.equal(await log.isDue(), true);
});

test('one entry retries many timers only once no earlier release can apply it, and within its bound', async () => {
  for (const [kind, count, isRetried] of [
    ['keepFailedTimers', 1, false],
    ['orderFailedTimers', retriedCountMax, true],
    ['orderFailedTimers', retriedCountMax + 1, false],
  ] as const) {
    const log = logOf(ringer());
    log.call('set', 'a');
    log.step(statementLimitStep(9, kind));
    const failureIds = Array(count).fill((await log.listed())[0]?.id);
    log.call('_consumer', { kind: 'retryTimers', name: '_messages', failureIds });
    assert.equal(await log.isDue(), isRetried);
  }
});

test('the log names many dropped timers, and counts the others (slow)', async (t) => {
  storeStepsAs(t, droppingFailedTimers);
  await using cluster = await opened({
    nodes: 1,
    settings: { stateMachine: sweeper },
  });
  for (let round = 0; round < 3; round++) {
    await cluster.drive(cluster.node('a').service(sweeper).plan(Array<string>(500).fill('bug')));
    await cluster.run(100);
  }
  await cluster.run(timerLogLimits.summaryMs);
  const events = cluster.seat('a').observed.filter(({ name }) => name === 'timer-failed');
  assert.equal(events.length, timerLogLimits.droppedMax + 1);
  assert.equal(events.at(-1)?.fields.unreportedCount, 1_500 - events.length);
});

/** The names of a key's timers are in another order than their times. */
function club(isInSqlite: boolean) {
  const world = { isBroken: true, rung: {} as Record<string, number[]> };
  const byKey = { key: ([key]: [string, number]) => key };
  const initial: () => object = isInSqlite
    ? sqlite({ schema: 'CREATE TABLE t (key TEXT NOT NULL)', keys: { t: 'key' } })
    : () => new Map();
  const machine = defineMachine({
    initial,
    ...(!isInSqlite && { keyed: true as const }),
    commands: {
      plan: command(byKey, (_: object, [key, count], { setTimer }: CommandContext) => {
        for (let at = 0; at < count; at++)
          setTimer(`${999 - at}`, { afterMs: (at * 300) / count }, 'ring', [key, at]);
      }),
      ring: command(byKey, (_: object, [key, at]) => {
        if (world.isBroken) throw new TypeError(`${key} ${at} `.padEnd(900, 'x'));
        world.rung[key] = [...(world.rung[key] ?? []), at];
      }),
    },
  });
  return { world, machine };
}

test('a replica remembers a bounded number of errors', async (t) => {
  t.mock.property(errorLimits, 'countMax', 2);
  await using cluster = await opened({ nodes: 1, settings: { stateMachine: sweeper } });
  await cluster.drive(cluster.node('a').service(sweeper).plan(['a', 'b', 'c']));
  await cluster.run(100);
  const listed = await cluster.drive(cluster.node('a').failedMessages(sweeper));
  assert.deepEqual(
    listed.map(({ error }) => error),
    ['Error: a', 'Error: b', undefined],
  );
});

test('SQLite indexes very many failed timers itself, also after a split and a merge', async (t) => {
  t.mock.property(failureLimits, 'heapBytesMax', 3_000);
  const indexing = t.mock.method(StoredFailures.prototype, 'makeIndexes');
  const indexedCount = () => indexing.mock.calls.filter(({ result }) => result).length;
  const { world, machine } = club(true);
  await using cluster = await opened({ nodes: 1, settings: { stateMachine: machine } });
  const node = cluster.node('a');
  const fail = async (keys: string, count: number) => {
    for (const key of keys) await cluster.drive(node.service(machine).plan([key, count]));
    await cluster.run(500);
    return await cluster.drive(node.failedMessages(machine, { limit: 1_000 }));
  };
  assert.deepEqual([(await fail('a', 5)).length, indexedCount()], [5, 0]);
  const listed = await fail('abcdefgh', 20);
  assert.deepEqual([listed.length, indexedCount()], [160, 1]);
  const { partitionId } = await cluster.drive(node.splitPartition(machine));
  assert.deepEqual(
    (await fail('', 0)).map(({ id }) => id).sort(),
    listed.map(({ id }) => id).sort(),
  );
  assert.equal(await cluster.drive(node.removeFailedMessage(machine, listed[0]?.id ?? '')), true);
  await cluster.drive(node.mergePartitions(1, partitionId));
  assert.match(JSON.stringify(await cluster.drive(node.explain())), /159 kept/);
  world.isBroken = false;
  await cluster.drive(retryAllTimers(node, machine));
  assert.deepEqual(await fail('', 0), []);
  assert.equal(Object.values(world.rung).flat().length, 159);
});

for (const kind of [...Object.keys(states), 'indexes of SQLite'])
  test(`all timers in ${kind} are retried once, in bounded steps and in the order of their times (slow)`, async (t) => {
    if (!(kind in states)) t.mock.property(failureLimits, 'heapBytesMax', 3_000);
    const { world, machine } = club(kind !== 'memory');
    await using cluster = await opened({ nodes: 1, settings: { stateMachine: machine } });
    let node = cluster.node('a');
    for (const key of 'abcde') await cluster.drive(node.service(machine).plan([key, 300]));
    await cluster.run(500);
    assert.deepEqual(await cluster.drive(retryAllTimers(node, machine)), [retriedCountMax, 500]);
    await cluster.run(200);
    for (const { input, error } of await cluster.drive(
      node.failedMessages(machine, { limit: 1_000 }),
    ))
      assert.equal(error, `TypeError: ${(input as unknown[]).join(' ')} `.padEnd(256, 'x'));
    const { findings } = await cluster.drive(node.explain());
    const advising = findings.filter(({ nextStep }) => /messages retry \w+ --all/.test(nextStep));
    assert.deepEqual(advising.map(({ cause }) => cause).sort(), [
      'apply-bug',
      'messages-failed',
      'timer-failed',
    ]);
    await cluster.drive(node.checkpoint(1));
    await cluster.run(300);
    node = await cluster.restart('a');
    assert.equal((await cluster.drive(node.failedMessages(machine)))[0]?.error, undefined);
    await cluster.drive(node.splitPartition(machine));
    world.isBroken = false;
    await cluster.drive(retryAllTimers(node, machine));
    await cluster.run(200);
    for (const key of 'abcde') assert.deepEqual(world.rung[key], [...Array(300).keys()]);
  });

for (const kind of Object.keys(states)) {
  test(`timers in ${kind} that were kept without an order keep their ids, and the order of their failures (slow)`, async (t) => {
    const { world, machine } = club(kind === 'SQLite');
    await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: machine } });
    // The leader asks for the order without a pause, so every second attempt fails.
    let mayPass = false;
    const end = storeStepsAs(t, (step) => {
      const bytes = statementLimitIn(step);
      if (bytes !== undefined) return statementLimitStep(bytes, 'keepFailedTimers');
      if (step.kind !== 'orderFailedTimers') return step;
      mayPass = !mayPass;
      return mayPass ? { kind: 'keepFailedTimers' } : undefined;
    });
    let node = await cluster.open('a');
    await cluster.drive(node.service(machine).plan(['a', 3]));
    await cluster.run(500);
    assert.deepEqual(await cluster.drive(retryAllTimers(node, machine)), [undefined]);
    const listed = await cluster.drive(node.failedMessages(machine));
    end();
    node = await cluster.restart('a');
    await cluster.run(500);
    world.isBroken = false;
    await cluster.drive(Promise.all(listed.map(({ id }) => node.retryFailedMessage(machine, id))));
    await cluster.run(200);
    assert.deepEqual(world.rung.a, [0, 1, 2]);
  });
}

test('timers that are retried one by one fire in the order of the calls', async () => {
  const { world, machine } = club(false);
  await using cluster = await opened({ settings: { stateMachine: machine } });
  await cluster.makeLeader('a');
  const node = cluster.node('b');
  await cluster.drive(node.service(machine).plan(['a', 4]));
  await cluster.run(500);
  const listed = await cluster.drive(node.failedMessages(machine));
  world.isBroken = false;
  async function retryBackwards(): Promise<void> {
    for (const { id } of listed.toReversed()) await node.retryFailedMessage(machine, id);
  }
  await cluster.drive(retryBackwards());
  await cluster.run(200);
  assert.deepEqual([...new Set(world.rung.a)], [3, 2, 1, 0]);
});

test('the retry of a timer that does not fire succeeds at its time limit', async () => {
  const { world, machine } = club(false);
  await using cluster = await opened({
    nodes: 1,
    settings: { stateMachine: machine, tickMs: 100 },
  });
  const node = cluster.node('a');
  await cluster.drive(node.service(machine).plan(['a', 2]));
  await cluster.run(500);
  const [first, second] = await cluster.drive(node.failedMessages(machine));
  world.isBroken = false;
  async function retryBoth(): Promise<void> {
    // This ends just after a tick, and the next timer fires only at the next one.
    await node.retryFailedMessage(machine, first?.id ?? '');
    assert.equal(await node.retryFailedMessage(machine, second?.id ?? '', { timeoutMs: 30 }), true);
    assert.deepEqual(world.rung.a, [0]);
  }
  await cluster.drive(retryBoth());
});
