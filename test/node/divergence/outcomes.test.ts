// Replicas compare what their commands did. One that lacks what a caller was given stops answering,
// and is overwritten only by a majority that has it. Harmless differences raise no alarm.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type CommandContext, command, defineMachine, query } from '../../../src/index.ts';
import { healingLimits } from '../../../src/node/api/divergence/automatic-rebuild.ts';
import { exchangeLimits } from '../../../src/node/replica/divergence/outcome-exchange.ts';
import { outcomeBytes, trailLimits } from '../../../src/node/replica/divergence/outcome-history.ts';
import type { OwnNode } from '../../../src/node/shared/api/node.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { bytesOfSnapshot } from '../../../src/testing/snapshot-bytes.ts';
import { loadSqlite } from '../../../src/wal/directory/node-sqlite.ts';
import { codeOf, type NodeClusterOptions, nodeCluster } from '../../support/node-cluster.ts';
import { pretending } from '../../support/other-platform.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

type Fault =
  'bug' | 'refusal' | 'amount' | 'event' | 'result' | 'message' | 'chance' | 'amount and event';
type Counts = Map<string, number>;
const byKey = { key: (key: string) => key };

/** `add` has the fault that `runMessage` names at the time. */
function counter(nodeId: string, faultOf: () => Fault | undefined, compare = true) {
  const definition = {
    initial: (): Counts => new Map(),
    keyed: true,
    compare,
    commands: {
      add: command(byKey, (state: Counts, key, { emit, refuse }: CommandContext) => {
        const fault = faultOf();
        if (fault === 'bug') throw new TypeError('a bug');
        if (fault === 'refusal') refuse('NO');
        if (fault === 'message') throw new Error(`refused on ${nodeId}`);
        const amount =
          fault === 'chance' ? nodeId.charCodeAt(0) : fault?.startsWith('amount') ? 100 : 1;
        state.set(key, (state.get(key) ?? 0) + amount);
        emit('added', fault?.endsWith('event') ? 'other' : key);
        return { count: state.get(key), note: fault === 'result' ? nodeId : '' };
      }),
      later: command(byKey, (_: Counts, key, { setTimer }: CommandContext) =>
        setTimer('timer', { afterMs: 10 }, 'add', key),
      ),
    },
    queries: { count: query(byKey, (state: Counts, key) => state.get(key) ?? 0) },
  } as const;
  return defineMachine(definition);
}

async function opened({
  compare = true,
  ...options
}: NodeClusterOptions & { compare?: boolean } = {}) {
  const faults = new Map<string, Fault>();
  const services = new Map(
    ['a', 'b', 'c', 'd'].map((id) => [id, counter(id, () => faults.get(id), compare)]),
  );
  const serviceOf = (id: string) => services.get(id) as ReturnType<typeof counter>;
  const cluster = nodeCluster({ ...options, machine: (id) => serviceOf(id)() });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const handle = (id: string) => cluster.node(id).route('k', serviceOf(id));
  const call = (id: string, name: 'add' | 'later') =>
    handle(id).replicate({ name, input: 'k' }, { retry: true });
  const add = (id: string) => cluster.drive(call(id, 'add')) as Promise<{ count: number }>;
  const count = (id: string) => cluster.drive(handle(id).query('count', 'k', {} as never));
  const stateOf = (id: string) =>
    cluster.drive(
      handle(id)
        .read((state) => state.get('k'), { consistency: 'local', timeoutMs: 20 })
        .catch(codeOf),
    );
  const logged = (name: string): string[] =>
    cluster.nodeIds.filter((id) => cluster.seat(id).observed.some((event) => event.name === name));
  await add('a');
  await cluster.converge();
  return Object.assign(cluster, {
    ...{ faults, call, add, count, stateOf, logged },
    states: async () => {
      const states: unknown[] = [];
      for (const id of cluster.nodeIds) states.push(await stateOf(id));
      return states;
    },
    /** One write through a node, while the others have these faults. */
    async addWith(id: string, given: Record<string, Fault>) {
      for (const [each, fault] of Object.entries(given)) faults.set(each, fault);
      await add(id).catch(() => {});
      await cluster.converge();
      faults.clear();
    },
  });
}

/** Slow ticks, so that a second is cheap. */
const settings = { tickMs: 50, electionTicks: 6 };
const kept = { settings: { ...settings, rebuildReplicas: false } };
const silent = 'READ_TIMEOUT';

for (const fault of ['bug', 'refusal', 'amount', 'event'] as const) {
  test(`a leader with another ${fault} than the caller's stops answering and leading within a second (slow)`, async () => {
    await using cluster = await opened(kept);
    await cluster.addWith('b', { a: fault });
    await cluster.run(1_000);
    assert.equal(cluster.node('a').isLeader(1), false);
    assert.deepEqual(await cluster.states(), [silent, 2, 2]);
    assert.equal((await cluster.add('a')).count, 3, 'the leader serves its callers');
    assert.equal(await cluster.count('a'), 3);
    assert.deepEqual(
      [cluster.logged('replica-in-doubt'), cluster.logged('replica-rebuilt')],
      [['a'], []],
    );
  });
}

for (const fault of ['amount', 'amount and event'] as const) {
  test(`a replica with another ${fault} than the caller's stops answering while the third is down, also after a restart (slow)`, async () => {
    await using cluster = await opened({ settings });
    await cluster.close('b');
    await cluster.run(500);
    cluster.faults.set('a', fault);
    assert.equal((await cluster.add('c')).count, 2);
    await cluster.run(1_000);
    cluster.faults.clear();
    assert.deepEqual([await cluster.stateOf('a'), await cluster.count('a')], [silent, 2]);
    await cluster.drive(cluster.node('c').checkpoint(1));
    await cluster.run(100);
    await cluster.close('c');
    await cluster.restart('a');
    for (let ms = 0; ms < 1_000; ms += 50) {
      await cluster.run(50);
      assert.equal(await cluster.stateOf('a'), silent);
    }
    await cluster.open('c');
    await cluster.run(1_000);
    assert.equal(await cluster.count('a'), 2);
    await cluster.open('b');
    await cluster.run(3_000);
    assert.deepEqual(await cluster.states(), [2, 2, 2]);
  });
}

test('a replica that closes right after a wrong result is in doubt when it is back (slow)', async () => {
  await using cluster = await opened(kept);
  await cluster.close('b');
  cluster.faults.set('a', 'amount');
  await cluster.add('c');
  await cluster.close('a');
  cluster.faults.clear();
  await cluster.open('a');
  await cluster.run(1_000);
  assert.deepEqual([await cluster.stateOf('a'), await cluster.count('a')], [silent, 2]);
});

test('a service on which all replicas differ goes on while one is down (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.close('b');
  cluster.faults.set('a', 'chance').set('c', 'chance');
  for (let round = 0; round < 4; round++) {
    await cluster.drive(Promise.all([cluster.call('a', 'add'), cluster.call('c', 'add')]));
    await cluster.run(600);
  }
  assert.deepEqual([await cluster.stateOf('a'), await cluster.stateOf('c')], [777, 793]);
});

test('a replica takes the state of a majority that has what the caller was given (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('a', { c: 'bug' });
  await cluster.run(1_000);
  assert.deepEqual(cluster.logged('replica-rebuilt'), ['c']);
  assert.deepEqual(await cluster.states(), [2, 2, 2]);
});

test('a replica that was rebuilt and found equal is a source for the one that it contradicted (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('a', { c: 'bug' });
  await cluster.run(1_000);
  assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
  await cluster.addWith('b', { a: 'bug' });
  await cluster.run(2_000);
  assert.deepEqual(await cluster.states(), [3, 3, 3]);
});

test('a wrong majority overwrites nothing, stays in doubt after a restart, and is fixed by an operator (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('c', { a: 'bug', b: 'bug' });
  await cluster.run(1_000);
  assert.deepEqual(await cluster.states(), [silent, silent, 2]);
  assert.equal(await cluster.count('a'), 2);
  const { findings } = await cluster.drive(cluster.node('c').explain());
  const doubted = findings.filter(({ cause }) => cause === 'replica-in-doubt');
  assert.deepEqual(doubted.map(({ nodeId }) => String(nodeId)).sort(), ['a', 'b']);
  assert.match(doubted[0]?.evidence[0] ?? '', /entry \d+ failed here, but succeeded on c/);
  const reasons = async (nodeId: string) =>
    await (cluster.node(nodeId) as OwnNode)._unreadyReasons?.();
  const doubt = ['partition 1 has a damaged or doubted state on this node'];
  assert.deepEqual(await Promise.all(['a', 'b', 'c'].map(reasons)), [doubt, doubt, []]);
  const differing = findings.find(({ cause }) => cause === 'replicas-differ');
  assert.match(differing?.nextStep ?? '', /--node NODE --from TRUSTED/, 'c is no suspect');
  await cluster.drive(cluster.node('c').checkpoint(1));
  await cluster.run(100);
  await cluster.restart('a');
  assert.equal(await cluster.stateOf('a'), silent);
  await cluster.run(500);
  assert.deepEqual(cluster.logged('replica-rebuilt'), []);
  for (const nodeId of ['a', 'b'])
    await cluster.drive(cluster.node('c').rebuild(1, { nodeId, from: 'c' }));
  assert.deepEqual(await cluster.states(), [2, 2, 2]);
});

test('the doubt of a majority ends when an operator overwrites its witness (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('c', { c: 'amount' });
  await cluster.run(1_000);
  assert.deepEqual(await cluster.states(), [silent, silent, 101]);
  await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'c', from: 'a' }));
  await cluster.run(300);
  assert.deepEqual(await cluster.states(), [2, 2, 2]);
});

test('the only replica with what a caller was given is not overwritten after its restart (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('c', { c: 'amount' });
  await cluster.run(1_000);
  await cluster.drive(cluster.node('c').checkpoint(1));
  await cluster.run(100);
  await cluster.restart('c');
  await cluster.run(1_000);
  assert.deepEqual(await cluster.states(), [silent, silent, 101]);
  await cluster.addWith('c', { c: 'bug' });
  await cluster.run(2_000);
  await cluster.addWith('a', { c: 'bug' });
  await cluster.run(2_000);
  assert.deepEqual(cluster.logged('replica-rebuilt'), []);
});

test('if callers were given both outcomes, the majority goes on and nothing is overwritten (slow)', async () => {
  await using cluster = await opened({ settings });
  cluster.faults.set('c', 'amount');
  await cluster.drive(Promise.all([cluster.call('a', 'add'), cluster.call('c', 'add')]));
  await cluster.run(1_500);
  assert.deepEqual(await cluster.states(), [3, 3, silent]);
  assert.deepEqual(cluster.logged('replica-rebuilt'), []);
});

test('a bug that only its own caller has seen puts that replica in doubt, and no other (slow)', async () => {
  await using cluster = await opened({ settings });
  await cluster.addWith('c', { c: 'bug' });
  await cluster.run(1_000);
  assert.deepEqual(await cluster.states(), [2, 2, silent]);
});

test('a node that closes at once leaves its outcomes with its peers (slow)', async () => {
  await using cluster = await opened(kept);
  await cluster.run(300);
  cluster.faults.set('a', 'refusal').set('b', 'refusal');
  await cluster.add('c');
  await cluster.close('c');
  await cluster.run(500);
  assert.deepEqual([await cluster.stateOf('a'), await cluster.stateOf('b')], [silent, silent]);
});

test('a replica that catches up with other code is compared (slow)', async () => {
  await using cluster = await opened(kept);
  await cluster.close('c');
  await cluster.add('a');
  await cluster.run(500);
  cluster.faults.set('c', 'refusal');
  await cluster.open('c');
  await cluster.run(1_000);
  assert.deepEqual(await cluster.states(), [2, 2, silent]);
});

test('a replica learns of a restarted witness from a peer that has the same outcome (slow)', async () => {
  await using cluster = await opened({ ...kept, nodes: 4 });
  await cluster.close('d');
  await cluster.addWith('a', { b: 'refusal' });
  await cluster.run(600);
  // A graceful shutdown leaves nothing to replay.
  for (const nodeId of ['a', 'c']) {
    await cluster.close(nodeId);
    await cluster.open(nodeId);
  }
  cluster.faults.set('d', 'refusal');
  await cluster.open('d');
  await cluster.run(2_000);
  assert.deepEqual(await cluster.states(), [2, silent, 2, silent]);
});

test('a timer with another outcome is reported, and nothing else (slow)', async () => {
  await using cluster = await opened({ settings });
  cluster.faults.set('c', 'refusal');
  await cluster.drive(cluster.call('a', 'later'));
  await cluster.run(1_000);
  assert.deepEqual(cluster.logged('replicas-differ'), ['a', 'b', 'c']);
  assert.deepEqual(await cluster.states(), [2, 2, 1]);
});

for (const [what, faults, states, options] of [
  ['results that differ beside equal states', { c: 'result' }, [4, 4, 4], {}],
  ['messages of errors', { a: 'message', b: 'message', c: 'message' }, [1, 1, 1], {}],
  ['states that all differ', { a: 'chance', b: 'chance', c: 'chance' }, [292, 295, 298], {}],
  ['differences with compare: false', { a: 'amount' }, [301, 4, 4], { compare: false }],
  [
    'differences with compareReplicas: false',
    { a: 'amount' },
    [301, 4, 4],
    { settings: { ...settings, compareReplicas: false } },
  ],
] as const) {
  test(`${what} put no replica in doubt (slow)`, async () => {
    await using cluster = await opened({ settings, ...options });
    for (const nodeId of cluster.nodeIds) {
      await cluster.addWith(nodeId, faults);
      for (let ms = 0; ms < 600; ms += 50) {
        await cluster.run(50);
        assert.ok(!(await cluster.states()).includes(silent));
      }
    }
    assert.deepEqual(await cluster.states(), states);
    assert.deepEqual(cluster.logged('replica-in-doubt'), []);
    assert.equal(await cluster.leader(), 'a');
  });
}

test('no split, merge or backup starts from a replica in doubt, even right after the command (slow)', async () => {
  await using cluster = await opened({ settings: { ...kept.settings, keyRouting: 'key' } });
  await cluster.drive(cluster.node('a').splitPartition(1));
  const id = cluster.node('a').partitionOf('k');
  cluster.faults.set('c', 'refusal');
  await cluster.add('a');
  const node = cluster.node('b');
  for (const change of [() => node.splitPartition(id), () => node.mergePartitions(1, 2)]) {
    const { code, message } = await cluster.driveFailure(change());
    assert.deepEqual([code, /on "c" has diverged/.test(message)], ['PARTITION_BUSY', true]);
  }
  const bytesOf = async (nodeId: string): Promise<Buffer> =>
    Buffer.from(await bytesOfSnapshot(cluster.node(nodeId).backup()));
  assert.ok(!(await cluster.drive(bytesOf('c'))).includes('"NO"'), 'it lacks the refusal of c');
});

test('a node without room for a snapshot takes none from a replica in doubt (slow)', async () => {
  await using cluster = await opened(kept);
  await cluster.addWith('a', { c: 'refusal' });
  for (const nodeId of ['a', 'b']) cluster.seat(nodeId).disk.snapshotState = 'full';
  const { code } = await cluster.driveFailure(bytesOfSnapshot(cluster.node('a').backup()));
  assert.equal(code, 'DISK_FULL');
});

test('a node rebuilds only so many replicas at a time, and then the next (slow)', async () => {
  const partitions = healingLimits.underWayMax + 1;
  const [sound, faulty] = [counter('a', () => undefined), counter('c', () => 'amount')];
  const copied = new Set<object>();
  const gate = Promise.withResolvers<void>();
  const machine = (nodeId: string): StateMachine => {
    if (nodeId === 'c') return faulty();
    const own: StateMachine = sound();
    const snapshot = own.snapshot?.bind(own) as (...given: unknown[]) => unknown;
    return Object.assign(own, {
      async snapshot(...given: unknown[]) {
        copied.add(own);
        await gate.promise;
        return snapshot(...given);
      },
    });
  };
  await using cluster = nodeCluster({ settings: { ...settings, partitions }, machine });
  await cluster.openAll();
  for (let id = 1; id <= partitions; id++) {
    const node = cluster.node('a');
    const input = 'abcdefghijklmnop'
      .split('')
      .find((key) => node.partitionOf(key) === id) as string;
    await cluster.drive(
      node.route(input, sound).replicate({ name: 'add', input }, { retry: true }),
    );
  }
  const logged = (name: string) => cluster.seat('c').observed.filter((each) => each.name === name);
  await cluster.run(1_000);
  const counts = [logged('replica-in-doubt').length, copied.size];
  gate.resolve();
  assert.deepEqual(counts, [partitions, healingLimits.underWayMax]);
  await cluster.until(() => logged('replica-rebuilt').length === partitions, 'all are rebuilt');
});

test('more outcomes than one call or the trail holds are compared up to the last (slow)', async () => {
  let lastAmount = 1;
  const machineOf = (nodeId: string) =>
    defineMachine({
      initial: () => ({ sum: 0 }),
      apply: (state, isLast: boolean) => (state.sum += isLast && nodeId === 'c' ? lastAmount : 1),
    });
  const machines = new Map(['a', 'b', 'c'].map((id) => [id, machineOf(id)]));
  const { bytesMax } = trailLimits;
  Object.assign(trailLimits, { bytesMax: 1.5 * exchangeLimits.bytesMax });
  try {
    await using cluster = nodeCluster({ ...kept, machine: (id) => machines.get(id)?.() as never });
    await cluster.openAll();
    await cluster.makeLeader('a');
    const handle = cluster
      .node('a')
      .partition(1, machines.get('a') as ReturnType<typeof machineOf>);
    const batch = Array<boolean>(4_096).fill(false);
    for (let bytes = 0; bytes <= trailLimits.bytesMax; bytes += batch.length * outcomeBytes)
      await cluster.drive(handle.replicateAll(batch));
    lastAmount = 2;
    await cluster.drive(handle.replicate(true));
    await cluster.run(1_000);
    assert.ok(cluster.seat('c').observed.some(({ name }) => name === 'replica-in-doubt'));
  } finally {
    Object.assign(trailLimits, { bytesMax });
  }
});

const table = 'CREATE TABLE orders (id TEXT PRIMARY KEY, size INT)';

function shop(sql: string, previous?: object) {
  return defineMachine({
    ...(previous && { version: 2, previous: previous as never, migrate: '' }),
    initial: sqlite({ schema: table }),
    commands: { order: (db: Database, id: string) => void db.run(sql, id) },
    queries: { sizes: (db: Database) => db.all<{ size: number }>('SELECT size FROM orders') },
  });
}

const sound = 'INSERT INTO orders VALUES (?, 1)';

for (const [what, sql, asideCount] of [
  ['a column that its table lacks', 'INSERT INTO orders (id, note) VALUES (?, 1)', 0],
  ['a function that its SQLite lacks', 'INSERT INTO orders VALUES (?, later_function())', 0],
  ['another row', 'INSERT INTO orders VALUES (?, 2)', 1],
] as const) {
  test(`a replica whose statement has ${what} keeps its database aside, and takes that of the others (slow)`, async (t) => {
    const directory = temporaryDirectory(t);
    const shops = { a: shop(sound), b: shop(sound), c: shop(sql) };
    await using cluster = nodeCluster({ settings, machine: undefined });
    const opening = Object.entries(shops).map(([id, stateMachine]) =>
      cluster.begin(id, { stateMachine, stateDirectory: join(directory, id) }),
    );
    await cluster.drive(Promise.all(opening));
    await cluster.drive(cluster.node('a').service(shops.a).order('tea'));
    await cluster.run(1_500);
    const reading = cluster
      .node('c')
      .service(shops.c)
      .sizes(undefined, { consistency: 'local', forward: false });
    assert.deepEqual(await cluster.drive(reading), [{ size: 1 }]);
    const path = join(directory, 'c', 'differing-1');
    assert.ok(readFileSync(path).length > 0);
    const aside = new (loadSqlite().DatabaseSync)(path);
    assert.equal(aside.prepare('SELECT count(*) AS n FROM orders').get()?.n, asideCount);
    aside.close();
  });
}

test('a replica that keeps differing is compared after each rebuild, keeps its first state aside, and is given up (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const shops = { a: shop(sound), b: shop(sound), c: shop('INSERT INTO orders VALUES (?, 2)') };
  await using cluster = nodeCluster({ settings, machine: undefined });
  const opening = Object.entries(shops).map(([id, stateMachine]) =>
    cluster.begin(id, { stateMachine, stateDirectory: join(directory, id) }),
  );
  await cluster.drive(Promise.all(opening));
  for (let count = 0; count < 5; count++) {
    await cluster.drive(cluster.node('a').service(shops.a).order(`tea ${count}`));
    await cluster.run(3_000);
  }
  const compared = cluster.seat('c').observed.filter(({ name }) => name === 'rebuild-compared');
  assert.deepEqual(
    compared.map(({ fields }) => fields.outcome),
    ['equal', 'equal', 'equal'],
  );
  const rowCounts = ['differing-1', 'differing-1.last'].map((name) => {
    const aside = new (loadSqlite().DatabaseSync)(join(directory, 'c', name));
    const { n } = aside.prepare('SELECT count(*) AS n FROM orders').get() ?? {};
    aside.close();
    return n;
  });
  assert.deepEqual(rowCounts, [1, 3]);
  const { findings } = await cluster.drive(cluster.node('a').explain());
  const finding = findings.find(({ cause }) => cause === 'replica-in-doubt');
  assert.match(finding?.nextStep ?? '', /kommander rebuild 1 --node c/);
  assert.match(finding?.evidence.join() ?? '', /rebuilt 3 times/);
});

test('a deployment whose earlier version was edited loses no order, and does not switch (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const first = shop(sound);
  const second = shop(sound, shop('INSERT INTO orders (id, note) VALUES (?, 1)'));
  await using cluster = nodeCluster({ ...kept, machine: undefined });
  const begin = (id: string, stateMachine: typeof first) =>
    cluster.begin(id, { stateMachine, stateDirectory: join(directory, id) });
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => begin(id, first))));
  for (const id of cluster.nodeIds) {
    await cluster.drive(cluster.node('c').service(first).order(id));
    await cluster.close(id);
    await cluster.drive(begin(id, second));
    await cluster.converge();
  }
  await cluster.run(3_000);
  for (const id of cluster.nodeIds) {
    assert.equal((await cluster.drive(cluster.node(id).service(second).sizes())).length, 3);
    assert.ok(!cluster.seat(id).observed.some(({ name }) => name === 'version-switched'));
  }
});

test('a statement that does not fit is noticed although no peer remembers its own outcome (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const [first, edited] = [shop(sound), shop('INSERT INTO orders (id, note) VALUES (?, 1)')];
  await using cluster = nodeCluster({ settings, machine: undefined });
  const begin = (id: string, stateMachine: typeof first) =>
    cluster.begin(id, { stateMachine, stateDirectory: join(directory, id) });
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => begin(id, first))));
  await cluster.close('c');
  await cluster.drive(cluster.node('a').service(first).order('tea'));
  await cluster.converge();
  for (const id of ['a', 'b']) {
    await cluster.close(id);
    await cluster.drive(begin(id, first));
  }
  await cluster.drive(begin('c', edited));
  await cluster.run(2_000);
  assert.ok(cluster.seat('c').observed.some(({ name }) => name === 'replica-in-doubt'));
  assert.equal((await cluster.drive(cluster.node('c').service(edited).sizes())).length, 1);
});

test('the findings about a diverged replica name the runtimes only if those differ (slow)', async () => {
  await using cluster = await opened(kept);
  const textsOnFindings = async (): Promise<string[]> => {
    await cluster.run(2_000);
    await cluster.drive(cluster.node('b').verify());
    const { findings } = await cluster.drive(cluster.node('b').explain());
    return ['replicas-differ', 'replica-in-doubt'].map((wanted) =>
      JSON.stringify(findings.find(({ cause }) => cause === wanted)),
    );
  };
  await cluster.addWith('b', { c: 'amount' });
  for (const text of await textsOnFindings()) assert.doesNotMatch(text, /runtime/);
  await pretending('arch', 's390x', () => cluster.restart('a'));
  for (const text of await textsOnFindings())
    assert.match(text, /runtime of a is [^"]* s390x.*runtime of b and c is .*same processor type/);
});

test('an agreement without one replica is not given as the last of all (slow)', async () => {
  await using cluster = await opened(kept);
  await cluster.addWith('b', { c: 'amount' });
  await cluster.close('c');
  await cluster.drive(cluster.node('a').verify());
  await cluster.open('c');
  await cluster.run(2_000);
  await cluster.drive(cluster.node('a').verify());
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.match(
    JSON.stringify(findings),
    /no comparison since their nodes started found them equal/,
  );
});
