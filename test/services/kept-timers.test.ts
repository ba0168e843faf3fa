// Every timer has fired, was refused or cancelled, waits, or is listed. Random histories with bad
// deployments, rollbacks, splits, merges, crashes and restores are compared with a plain map. The
// simulator's model `timers` checks the same rule under concurrent faults.
// Slow: each history restarts its nodes many times.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { seededRandom } from '../../src/base/random.ts';
import { type CommandContext, command, defineMachine, query } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { oneOf } from '../../src/testing/simulation/plan/options.ts';
import { backedUp, opened, restored } from '../support/backups.ts';
import { TestBuilds } from '../support/builds.ts';
import { seedsOf } from '../support/test-size.ts';

interface Alarm {
  readonly key: string;
  readonly id: string;
  readonly serial: number;
  readonly fate: 'rings' | 'waits' | 'refused';
}
type State = Map<string, number[]> | Database;

function definitionOf(isInSqlite: boolean, isBroken: boolean) {
  const byKey = { key: ({ key }: Alarm) => key };
  const initial: () => State = isInSqlite
    ? sqlite({ schema: 'CREATE TABLE rung (key TEXT NOT NULL, serial INT)', keys: { rung: 'key' } })
    : () => new Map();
  return {
    initial,
    ...(!isInSqlite && { keyed: true as const }),
    commands: {
      set: command(byKey, (_: State, alarm, { setTimer }: CommandContext) =>
        setTimer(alarm.id, { afterMs: alarm.fate === 'waits' ? 1e9 : 0 }, 'ring', alarm),
      ),
      cancel: command(byKey, (_: State, { id }, { cancelTimer }: CommandContext) =>
        cancelTimer(id),
      ),
      ring: command(byKey, (state: State, { key, serial, fate }, context: CommandContext) => {
        if (fate === 'refused') context.refuse('NO');
        if (isBroken) throw new Error('a bug');
        if (state instanceof Map) state.set(key, [...(state.get(key) ?? []), serial]);
        else state.run('INSERT INTO rung VALUES (?, ?)', key, serial);
      }),
    },
    queries: {
      rung: query({ key: (key: string) => key }, (state: State, key) =>
        state instanceof Map
          ? (state.get(key) ?? [])
          : state.all<Alarm>('SELECT serial FROM rung WHERE key = ?', key).map((it) => it.serial),
      ),
    },
  };
}

const typed = defineMachine(definitionOf(false, false));
const keys = ['ada', 'bob', 'eve', 'joe'];
const events = ['deploy', 'deploy', 'split', 'merge', 'crash', 'restore'] as const;

async function runHistory(t: TestContext, seed: number): Promise<void> {
  const random = seededRandom(seed);
  const builds = new TestBuilds();
  const carried = [false, true].map((it) => builds.add(`${it}`, definitionOf(seed % 2 === 0, it)));
  let isBroken = false;
  let service = typed;
  const settings = () => {
    service = builds.image(carried[Number(isBroken)] ?? '', { carried }) as never;
    return { stateMachine: service };
  };
  let cluster = await opened({ seed, nodes: 1, settings: settings() });
  t.after(() => cluster[Symbol.asyncDispose]());
  const failed = new Map<string, Alarm>();
  const rung: number[] = [];
  const seenIds = new Set(['none']);
  const fire = (alarm: Alarm) =>
    isBroken ? failed.set(alarm.key + alarm.id, alarm) : rung.push(alarm.serial);
  const history: string[] = [];

  async function undergo(event: (typeof events)[number]): Promise<void> {
    const node = cluster.node('a');
    const partitions = node.partitionMap().partitions.filter(({ range }) => range).length;
    history.push(event);
    if (event === 'deploy') isBroken = !isBroken;
    if (event === 'deploy' || event === 'crash') await cluster.restart('a', settings());
    else if (event === 'restore') {
      const { directory } = await backedUp(t, cluster, 'a');
      await cluster[Symbol.asyncDispose]();
      cluster = await restored(directory, { nodes: 1, partitions, settings: settings() });
    } else if (event === 'merge' && partitions > 1)
      await cluster.drive(node.mergePartitions(service));
    else await cluster.drive(node.splitPartition(service));
    await cluster.run(1_000);
  }

  await cluster.run(500);
  for (let serial = 0; serial < 60; serial++) {
    if (serial % 5 === 0) await undergo(serial === 0 ? 'deploy' : oneOf(random, events));
    const [node, { drive }] = [cluster.node('a'), cluster];
    const listed = await drive(node.failedMessages(service));
    const what = `seed ${seed}: ${history.join(' ')}`;
    assert.deepEqual(new Map(listed.map((it) => [it.key + it.timer, it.input])), failed, what);
    const found = await drive(Promise.all(keys.map((key) => node.service(service).rung(key))));
    assert.deepEqual(found.flat().map(String).sort(), rung.map(String).sort(), what);
    for (const { id } of listed) seenIds.add(id);

    const step = oneOf(random, [
      'set',
      'set',
      'set',
      'cancel',
      'retry',
      'retry',
      'remove',
    ] as const);
    history.push(step);
    if (step === 'set' || step === 'cancel') {
      const fate = oneOf(random, ['rings', 'rings', 'rings', 'waits', 'refused'] as const);
      const alarm = { key: oneOf(random, keys), id: oneOf(random, ['x', 'y']), serial, fate };
      await drive(node.service(service)[step](alarm));
      failed.delete(alarm.key + alarm.id);
      if (step === 'set' && fate === 'rings') fire(alarm);
    } else {
      const id = oneOf(random, [oneOf(random, [...seenIds]), ...listed.map((it) => it.id)]);
      const alarm = listed.find((it) => it.id === id)?.input as Alarm | undefined;
      const twice = [1, 2].map(() => node[`${step}FailedMessage`](service, id));
      assert.equal((await drive(Promise.all(twice))).includes(true), alarm !== undefined, what);
      if (alarm) failed.delete(alarm.key + alarm.id);
      if (alarm && step === 'retry') fire(alarm);
    }
    await cluster.run(50);
  }
}

for (const seed of seedsOf(4, 200))
  test(`no timer is lost or fires twice (seed ${seed})`, (t) => runHistory(t, seed));
