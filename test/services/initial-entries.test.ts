// A partition has only those entries of `initial` that are in its range, whether it is new or has
// begun with copies of all.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { encode } from '../../src/base/codec.ts';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { partitionBusy } from '../../src/cluster/map-commands.ts';
import { command, defineMachine, type NodeOptions, query } from '../../src/index.ts';
import { copiesTopic } from '../../src/node/control/partitions/copies-check.ts';
import { stepTopic } from '../../src/node/control/partitions/range-calls.ts';
import { peerUnavailableError } from '../../src/node/peers/calls.ts';
import {
  copiesMax,
  type LeaderStep,
  serviceStepCodec,
  serviceStepType,
} from '../../src/ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../src/ports/state-machine.ts';
import { stepWork } from '../../src/services/data/steps.ts';
import { encodeRequest } from '../../src/services/service/formats.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { checkMachine } from '../../src/testing/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { withEarlierRules } from '../support/earlier-steps.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';

type State = { tills: Map<string, number> };

const tills = Array.from({ length: 24 }, (_, at) => `shop ${at % 12}/till ${at}`);
const stateOf = (keys: readonly string[], cents = 1): State => ({
  tills: new Map(keys.map((key) => [key, cents])),
});
const byTill = { key: (till: string) => till };
const byFirst = { key: ([till]: [string, string]) => till };

/** Its field `runCount` belongs to no key. */
const ownSplit = {
  keyed: undefined,
  initial: () => ({ ...stateOf(tills), runCount: 0 }),
  split: (state: State, keeps: (key: string) => boolean) => ({
    ...state,
    tills: new Map([...state.tills].filter(([key]) => keeps(key))),
  }),
  merge(state: State, other: State) {
    for (const [key, cents] of other.tills) state.tills.set(key, cents);
  },
};
const stateCodec = {
  encode: (state: State) => Buffer.from(JSON.stringify([...state.tills])),
  decode: (bytes: Uint8Array) => ({
    tills: new Map(JSON.parse(Buffer.from(bytes).toString()) as [string, number][]),
  }),
};

function shopOf(more: object = {}) {
  return defineMachine({
    initial: () => stateOf(tills),
    keyed: true,
    ...more,
    commands: {
      deposit: command(byTill, (state: State & { runCount?: number }, till) => {
        state.tills.set(till, (state.tills.get(till) ?? 0) + 100);
        if (state.runCount !== undefined) state.runCount += 1;
      }),
      close: command(byTill, (state: State, till) => void state.tills.delete(till)),
      setOther: command(byFirst, (state: State, [, other]) => void state.tills.set(other, 7)),
      readOther: command(byFirst, (state: State, [, other]) => state.tills.get(other)),
    },
    queries: {
      all: query({ combine: (parts: string[][]) => parts.flat().sort() }, (state: State) =>
        Array.from(state.tills, ([till, cents]) => `${till} ${cents}`),
      ),
      hasOther: query(byFirst, (state: State, [, other]) => state.tills.has(other)),
    },
  });
}
type Shop = ReturnType<typeof shopOf>;

const listed = (keys: readonly string[], cents: number): string[] =>
  keys.map((key) => `${key} ${cents}`).sort();
const [closed, open] = [tills.slice(0, 12), tills.slice(12)];

async function started(
  shop: Shop,
  partitions: number,
  settings: Partial<NodeOptions> = {},
): Promise<NodeCluster> {
  const cluster = nodeCluster({ partitions, settings: { stateMachine: shop, ...settings } });
  await cluster.openAll();
  return cluster;
}

/** A cluster whose partitions have all entries of `initial`, until the next deployment. */
const withCopies: typeof started = (shop, partitions, settings) =>
  started(withEarlierRules(shop), partitions, settings);

async function trade(cluster: NodeCluster, shop: Shop): Promise<void> {
  const service = cluster.node('a').service(shop);
  await cluster.drive(
    Promise.all([
      ...closed.map((till) => service.close(till)),
      ...open.map((till) => service.deposit(till)),
    ]),
  );
}

async function deploy(cluster: NodeCluster, shop: Shop): Promise<void> {
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId, { stateMachine: shop });
  await cluster.run(15 * electionMs);
}

const all = (cluster: NodeCluster, shop: Shop) =>
  cluster.drive(cluster.node('a').service(shop).all());
const merge = (cluster: NodeCluster, targetId: number, sourceId: number) =>
  cluster.node('a').mergePartitions(targetId, sourceId);
const logged = (cluster: NodeCluster, name: string) =>
  [...cluster.seats.values()].flatMap(({ observed }) =>
    observed.filter((each) => each.name === name),
  );

function tillIn(cluster: NodeCluster, partitionId: number, among = tills): string {
  return among.find((till) => cluster.node('a').partitionOf(till) === partitionId) ?? assert.fail();
}

function isConfined(cluster: NodeCluster): boolean {
  const { partitions } = cluster.seat('a').layers?.replicas ?? assert.fail();
  return partitions.values().some((each) => each.versionState?.facts._rules?.confine === 'applied');
}

const kinds: [string, object, Partial<NodeOptions>][] = [
  ['keyed', {}, {}],
  ['keyed by prefix', {}, { keyRouting: 'prefix' }],
  ['with a stateCodec', { stateCodec }, {}],
  ['with its own split', ownSplit, {}],
];

for (const [kind, definition, settings] of kinds) {
  const shop = shopOf(definition);

  test(`${kind}, a new cluster has each entry once from its first query on (slow)`, async () => {
    await using cluster = nodeCluster({
      partitions: 3,
      settings: { stateMachine: shop, ...settings },
    });
    const opening = cluster.nodeIds.map(async (nodeId) =>
      (await cluster.begin(nodeId)).service(shop).all(),
    );
    for (const answer of await cluster.drive(Promise.all(opening)))
      assert.deepEqual(answer, listed(tills, 1));
    assert.deepEqual(logged(cluster, 'initial-copies-dropped'), []);
    await trade(cluster, shop);
    await cluster.drive(cluster.node('a').splitPartition(2));
    for (const [targetId, sourceId] of [
      [2, 1],
      [4, 3],
      [4, 2],
    ] as const)
      await cluster.drive(merge(cluster, targetId, sourceId));
    assert.deepEqual(await all(cluster, shop), listed(open, 101));
    assert.deepEqual(logged(cluster, 'stranded-rows-deleted'), []);
    assert.ok(isConfined(cluster));
  });

  test(`${kind}, stored copies are dropped (slow)`, async () => {
    await using cluster = await withCopies(shop, 3, settings);
    await trade(cluster, shop);
    await cluster.drive(cluster.node('a').checkpoint(1));
    assert.equal((await all(cluster, shop)).length, open.length + 2 * tills.length);
    assert.ok(!isConfined(cluster));
    await deploy(cluster, shop);
    assert.deepEqual(await all(cluster, shop), listed(open, 101));
    await cluster.drive(cluster.node('a').checkpoint(2));
    await deploy(cluster, shop);
    assert.ok(isConfined(cluster));
    for (const id of [1, 2, 3])
      assert.equal((await cluster.drive(cluster.node('a').verify(id))).outcome, 'equal');
    await cluster.drive(merge(cluster, 2, 1));
    await cluster.drive(merge(cluster, 2, 3));
    assert.deepEqual(await all(cluster, shop), listed(open, 101));
  });

  test(`${kind}, a changed copy stays, is reported, and keeps merges off (slow)`, async () => {
    await using cluster = await withCopies(shop, 2, settings);
    const other = tillIn(cluster, 2);
    await cluster.drive(
      cluster
        .node('a')
        .service(shop)
        .setOther([tillIn(cluster, 1), other]),
    );
    await deploy(cluster, shop);
    const { findings } = await cluster.drive(cluster.node('b').explain());
    assert.match(
      findings.find(({ cause }) => cause === 'rows-stranded')?.evidence[0] ?? '',
      /^partition 1: 1 row/,
    );
    for (const [targetId, sourceId] of [
      [1, 2],
      [2, 1],
    ] as const)
      assert.equal(
        (await cluster.driveFailure(merge(cluster, targetId, sourceId))).code,
        'PARTITION_REFUSED',
      );
    await cluster.drive(cluster.node('a').splitPartition(1));
    assert.deepEqual(await all(cluster, shop), [...listed(tills, 1), `${other} 7`].sort());
  });
}

const shop = shopOf();

test('a service without foreign entries writes no step, not even for a merge (slow)', async () => {
  for (const [each, partitions] of [
    [shopOf({ initial: () => stateOf([]) }), 2],
    [shop, 1],
  ] as const) {
    await using cluster = await started(each, partitions);
    await cluster.run(15 * electionMs);
    const { partitionId } = await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.drive(merge(cluster, 1, partitionId));
    assert.ok(!isConfined(cluster));
  }
});

test('more copies than one step holds are dropped (slow)', async () => {
  const keys = Array.from({ length: 5 * copiesMax }, (_, at) => `till ${at}`);
  const large = shopOf({ initial: () => stateOf(keys) });
  await using cluster = await withCopies(large, 2);
  await all(cluster, large);
  await deploy(cluster, large);
  assert.deepEqual(await all(cluster, large), listed(keys, 1));
});

test('copies are dropped after a migration has changed them, and `initial` has lost them (slow)', async () => {
  const migrate = (state: State): void => {
    for (const [till, cents] of state.tills) state.tills.set(till, 2 * cents);
  };
  const second = shopOf({ version: 2, previous: shop, initial: () => stateOf([]), migrate });
  await using cluster = await withCopies(shop, 3);
  await trade(cluster, shop);
  await deploy(cluster, withEarlierRules(second));
  assert.equal((await all(cluster, second)).length, open.length + 2 * tills.length);
  await deploy(cluster, second);
  assert.deepEqual(await all(cluster, second), listed(open, 202));
});

const withBank = (more: object = {}) =>
  shopOf({
    version: 2,
    previous: shopOf({ initial: () => stateOf([]) }),
    initial: () => stateOf(tills),
    migrate: () => stateOf(tills),
    ...more,
  });

test('entries that a migration adds to every partition stay only with their owner (slow)', async () => {
  await using cluster = await started(shopOf({ initial: () => stateOf([]) }), 3);
  await cluster.run(5 * electionMs);
  const second = withBank();
  await deploy(cluster, second);
  assert.deepEqual(await all(cluster, second), listed(tills, 1));
});

test('without views too, a command or query that reads an entry of another partition fails (slow)', async () => {
  const shop = shopOf({ stateCodec });
  await using cluster = await started(shop, 2);
  const service = cluster.node('a').service(shop);
  const [own, other] = [tillIn(cluster, 1), tillIn(cluster, 2)];
  for (const call of [() => service.readOther([own, other]), () => service.hasOther([own, other])])
    assert.match(
      (await cluster.driveFailure(call())).message,
      /of `initial` is in another partition/,
    );
  assert.equal(await cluster.drive(service.hasOther([own, 'never in initial'])), false);
  await cluster.drive(service.close(other));
  assert.equal(await cluster.drive(service.hasOther([other, other])), false);
  // The range follows merges and splits.
  await cluster.drive(merge(cluster, 1, 2));
  assert.equal(await cluster.drive(service.hasOther([own, other])), false);
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.driveFailure(service.hasOther([own, other]));
  await cluster.driveFailure(service.hasOther([other, own]));
  assert.equal(await cluster.drive(service.hasOther([other, other])), false);
});

test('checkMachine finds a command that reads an entry of `initial` under another key', async () => {
  const commands = [{ name: 'readOther' as const, input: ['ada', tills[0]] as [string, string] }];
  await assert.rejects(
    checkMachine(shop, { commands }),
    /has the key "ada", and must not use the entry "shop 0\/till 0"/,
  );
});

/** Lets the next calls of the check pass, as if a node without it had made them. */
function skipCheck(t: TestContext, times: number): void {
  const nothing = () => ({ hasOthers: false, changedCount: 0, isPlain: false });
  t.mock.method(copiesTopic, 'answer', nothing, { times });
}

/** Partition 1 has a changed copy, which the count of stranded rows leaves out. */
async function withChangedCopy(): Promise<NodeCluster> {
  const stateMachine = (): StateMachine => Object.assign(shop(), { _strandedRows: async () => [] });
  const cluster = await withCopies(shop, 2);
  const service = cluster.node('a').service(shop);
  await cluster.drive(service.setOther([tillIn(cluster, 1), tillIn(cluster, 2)]));
  await deploy(cluster, stateMachine as Shop);
  return cluster;
}

test('a changed copy keeps a merge off, also if the count of stranded rows leaves it out (slow)', async () => {
  await using cluster = await withChangedCopy();
  assert.match((await cluster.driveFailure(merge(cluster, 1, 2))).message, /has changed entries/);
});

test('if no voter answers the check, the node that begins the merge makes it (slow)', async (t) => {
  await using cluster = await withChangedCopy();
  t.mock.method(copiesTopic, 'answer', () => {
    throw peerUnavailableError('b', 'it is overloaded', false);
  });
  assert.match((await cluster.driveFailure(merge(cluster, 1, 2))).message, /has changed entries/);
});

test('a merge that has begun without the check is cancelled (slow)', async (t) => {
  await using cluster = await withChangedCopy();
  skipCheck(t, 2);
  assert.match((await cluster.driveFailure(merge(cluster, 1, 2))).message, /cancelled/);
});

test('a source that was sealed with its copies overwrites and revives nothing (slow)', async (t) => {
  let hidesCopies = true;
  const stateMachine = (): StateMachine => {
    const machine = shop();
    const find = machine._foreignEntries?.bind(machine) ?? assert.fail();
    machine._foreignEntries = async (...given) => (hidesCopies ? [] : await find(...given));
    return machine;
  };
  await using cluster = await started(shop, 2, { stateMachine });
  await cluster.run(5 * electionMs);
  await trade(cluster, shop);
  const answer = Reflect.get(stepTopic, 'answer');
  t.mock.method(stepTopic, 'answer', (...given: Parameters<typeof answer>) => {
    if (given[1].kind === 'merge') hidesCopies = false;
    return answer(...given);
  });
  await cluster.drive(merge(cluster, 1, 2));
  assert.ok(!hidesCopies);
  assert.deepEqual(await all(cluster, shop), listed(open, 101));
  assert.deepEqual(logged(cluster, 'stranded-rows-deleted'), []);
});

test('version 1 of a machine with only `apply` keeps its copies, and is not merged (slow)', async () => {
  const plain = defineMachine({ initial: () => stateOf(tills), keyed: true, apply: () => {} });
  await using cluster = await started(plain as never, 2);
  assert.match((await cluster.driveFailure(merge(cluster, 1, 2))).message, /deploy a version 2/);
});

const halves = [0, hashEnd / 2].map((fromHash) => ({
  fromHash,
  endHash: fromHash + hashEnd / 2,
  keyRouting: 'key' as const,
}));
const [lowerKeys, upperKeys] = halves as [(typeof halves)[0], (typeof halves)[0]];
const [lower, upper] = [keyRange(lowerKeys, 'key'), keyRange(upperKeys, 'key')];
const lowerTill = tills.find((till) => lower.has(till)) as string;
const upperTill = tills.find((till) => upper.has(till)) as string;

/** A replica without a node. */
function replicaOf(service: Shop, first: LeaderStep) {
  const machine = service();
  let index = 0;
  const apply = (input: ProposalInput) =>
    machine.apply([
      { ...input, partitionId: 1, index: ++index, term: 1, timestamp: 0, restored: false },
    ]);
  const step = (given: LeaderStep) =>
    apply({ type: serviceStepType, data: encode(serviceStepCodec, given) });
  void step(first);
  const take = async (source: StateMachine): Promise<void> => {
    const bytes = await bytesOfSnapshot(await (source.snapshot?.() ?? assert.fail()));
    await machine.restoreRange?.(upper, snapshotDataOf(bytes), 100);
  };
  return { machine, apply, step, take };
}

test('entries from before the step `confine` replay as they ran, also a merge that overwrites', async () => {
  const [target, source] = [
    replicaOf(shop, { kind: 'journal', version: 1 }),
    replicaOf(shop, { kind: 'begin', version: 1 }),
  ];
  await target.apply(shop.encode({ name: 'deposit', input: lowerTill }));
  assert.deepEqual(
    await target.apply(shop.encode({ name: 'readOther', input: [lowerTill, upperTill] })),
    [1],
  );
  await target.take(source.machine);
  assert.deepEqual(target.machine.state, stateOf(tills));
  const snapshot = await bytesOfSnapshot(await (target.machine.snapshot?.() ?? assert.fail()));
  assert.match(Buffer.from(snapshot).toString(), /^kommander service 1\n/);
});

test('a copy that changes after the leader has listed it is kept', async () => {
  const { machine, apply, step } = replicaOf(shop, { kind: 'begin', version: 1 });
  const copies = (await machine._foreignEntries?.(lower, 1)) ?? [];
  await apply(shop.encode({ name: 'setOther', input: [lowerTill, upperTill] }));
  await step({ kind: 'confine', secret: '0'.repeat(64), version: 1, keys: lowerKeys, copies });
  assert.deepEqual(
    machine.state.tills,
    stateOf(tills.filter((till) => lower.has(till))).tills.set(upperTill, 7),
  );
  const snapshot = await bytesOfSnapshot(await (machine.snapshot?.() ?? assert.fail()));
  assert.match(Buffer.from(snapshot).toString(), /^kommander service 6\n/);
});

test('a merge waits until its source has its initial entries (slow)', async () => {
  let mayBegin = false;
  const stateMachine = (partitionId: number): StateMachine => {
    const machine = shop();
    const find = machine._foreignEntries?.bind(machine) ?? assert.fail();
    machine._foreignEntries = async (range, firstVersion) => {
      if (partitionId === 2 && firstVersion > 0 && !mayBegin) throw partitionBusy(2, 'not yet');
      return await find(range, firstVersion);
    };
    return machine;
  };
  await using cluster = await started(shop, 2, { stateMachine });
  const merging = merge(cluster, 1, 2);
  await cluster.run(10 * electionMs);
  mayBegin = true;
  await cluster.drive(merging);
  assert.deepEqual(await all(cluster, shop), listed(tills, 1));
});

test('a target that never had copies learns its range from a source that had (slow)', async () => {
  const lowerShop = shopOf({ initial: () => stateOf([lowerTill]) });
  await using cluster = await started(lowerShop, 2);
  await all(cluster, lowerShop);
  await cluster.drive(merge(cluster, 1, 2));
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.driveFailure(
    cluster.node('a').service(lowerShop).readOther([upperTill, lowerTill]),
  );
});

test('a target that never had copies takes none from the migration of its source (slow)', async () => {
  const previous = defineMachine({ initial: () => stateOf([]), keyed: true, commands: {} });
  const initial = () => stateOf([lowerTill]);
  const second = shopOf({ version: 2, previous, initial, migrate: initial, switchOnDemand: true });
  await using cluster = await started(previous as never, 2);
  await cluster.run(5 * electionMs);
  await deploy(cluster, second);
  await cluster.drive(cluster.node('a').service(second).close(lowerTill));
  await cluster.drive(merge(cluster, 1, 2));
  assert.deepEqual(await all(cluster, second), []);
});

test('the migration of either side in a merge brings no entry back', async () => {
  const second = withBank();
  for (const [targetVersion, sourceVersion, till] of [
    [2, 1, lowerTill],
    [1, 2, upperTill],
  ] as const) {
    const target = replicaOf(second, {
      kind: 'confine',
      secret: '0'.repeat(64),
      version: targetVersion,
      keys: lowerKeys,
      copies: [],
    });
    const source = replicaOf(second, {
      kind: 'confine',
      secret: '0'.repeat(64),
      version: sourceVersion,
      keys: upperKeys,
      copies: [],
    });
    await (targetVersion === 2 ? target : source).apply(
      second.encode({ name: 'close', input: till }),
    );
    await target.take(source.machine);
    assert.deepEqual(target.machine.state, stateOf(tills.filter((each) => each !== till)));
  }
});

test('a query over all partitions gets no answer from a partition without a version', async () => {
  const call = { name: 'all', key: '', firstVersion: 1, lastVersion: 1, inputs: [] };
  const answer = await (shop().query?.(encodeRequest(call, 0)) ?? assert.fail());
  assert.deepEqual(dataCodec.decode(answer), [0]);
});

const manyTills = (count: number): string[] =>
  Array.from({ length: count }, (_, at) => `till ${at}`);

test("the application's `split` does not read all copies again for each of them", async () => {
  const keys = manyTills(2_000);
  let readCount = 0;
  const counting = shopOf({
    ...ownSplit,
    initial: () => stateOf(keys),
    split(state: State, keeps: (key: string) => boolean) {
      readCount += state.tills.size;
      return ownSplit.split(state, keeps);
    },
  });
  const { machine } = replicaOf(counting, { kind: 'begin', version: 1 });
  const found = (await machine._foreignEntries?.(lower, 1)) ?? [];
  assert.deepEqual(
    found.filter(({ isCopy }) => isCopy).map(({ key }) => key),
    keys.filter((till) => !lower.has(till)),
  );
  assert.ok(readCount < 100 * keys.length, `${readCount} entries were read`);
});

test('other work runs while a large state is searched for copies (slow)', async () => {
  const keys = manyTills(3 * stepWork);
  const large = shopOf({ initial: () => stateOf(keys) });
  const { machine } = replicaOf(large, { kind: 'begin', version: 1 });
  const finding = machine._foreignEntries?.(lower, 1) ?? assert.fail();
  assert.equal(await Promise.race([finding.then(() => 'found'), setImmediate('turn')]), 'turn');
  assert.deepEqual(
    (await finding).filter(({ isCopy }) => isCopy).map(({ key }) => key),
    keys.filter((till) => !lower.has(till)),
  );
});

test('a node searches one partition at a time for copies (slow)', async () => {
  await using cluster = await withCopies(shop, 9);
  await all(cluster, shop);
  const mayEnd = Promise.withResolvers<void>();
  const searchers: string[] = [];
  for (const nodeId of cluster.nodeIds) {
    const stateMachine = (): StateMachine => {
      const machine = shop();
      const find = machine._foreignEntries?.bind(machine) ?? assert.fail();
      machine._foreignEntries = async (...given) => {
        searchers.push(nodeId);
        await mayEnd.promise;
        return await find(...given);
      };
      return machine;
    };
    await cluster.restart(nodeId, { stateMachine });
  }
  await cluster.run(15 * electionMs);
  const first = [...searchers];
  mayEnd.resolve();
  assert.deepEqual(first, [...new Set(first)]);
  await cluster.run(15 * electionMs);
  assert.deepEqual(await all(cluster, shop), listed(tills, 1));
});
