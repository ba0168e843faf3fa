// Typed machines and their handles, in a cluster. The compiler checks the types.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../src/base/bytes.ts';
import { defineMachine, KommanderError, type StateMachine } from '../../src/index.ts';
import { typedPartition } from '../../src/node-services/calls/typed-handles.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { codeOf, type NodeCluster, nodeCluster, text } from '../support/node-cluster.ts';

const scores = defineMachine({
  initial: () => new Map<string, { points: bigint }>(),
  apply(state, { name, add }: { name: string; add: number }) {
    if (add === 13) throw new Error('unlucky');
    if (add === 14)
      throw new KommanderError('no such player', { code: 'KEY_NOT_FOUND', details: { key: name } });
    const score = state.get(name) ?? { points: 0n };
    score.points += BigInt(add);
    state.set(name, score);
    return score;
  },
  check: ({ add }) => add >= 0,
  queries: { size: (state) => state.size, of: (state, name: string) => state.get(name) },
  split: (state, keeps) => new Map([...state].filter(([name]) => keeps(name))),
  merge(state, other) {
    for (const [name, score] of other) state.set(name, score);
  },
});
const ada = (add: number) => ({ name: 'ada', add });

/** Compiles only if `actual` has exactly the type `Expected`. */
const same =
  <Expected>(expected: Expected) =>
  <Actual>(
    actual: Actual,
    ..._mismatch: [Actual, Expected, 0] extends [Expected, Actual, 0 extends 1 & Actual ? 1 : 0]
      ? []
      : [never]
  ) =>
    assert.deepEqual(actual, expected);

function clusterTest(
  name: string,
  stateMachine: (partitionId: number) => StateMachine,
  body: (cluster: NodeCluster) => Promise<void>,
): void {
  test(name, async () => {
    await using cluster = nodeCluster({ settings: { stateMachine } });
    await cluster.openAll();
    await cluster.makeLeader('a');
    await cluster.drive(body(cluster));
  });
}

function applyTo(machine: StateMachine, data = '1'): unknown {
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
  return machine.apply([{ ...place, type: 'command', data: text(data) }]);
}

clusterTest(
  'commands, results, reads and queries have the types of the machine',
  scores,
  async (cluster) => {
    const board = cluster.node('b').partition(1, scores);
    same({ points: 2n })(await board.replicate(ada(2)));
    same(1)(await board.read((state) => state.size));
    same(1)(await board.query('size', undefined, { consistency: 'local' }));
    same<{ points: bigint } | undefined>({ points: 2n })(await board.query('of', 'ada'));
    // @ts-expect-error no such query
    await assert.rejects(board.query('constructor'), {
      code: 'REQUEST_REFUSED',
      message: /size, of/,
    });
    // @ts-expect-error not its argument
    await assert.rejects(board.query('of', 1n), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(
      // @ts-expect-error not a command
      board.replicate({ name: new Date(0), add: 1 }),
      /instance of Date at \$\.name/,
    );
    await assert.rejects(board.replicateAll([ada(1), ada(-1)]), { code: 'INVALID_ARGUMENT' });
    same({ points: 2n })(await board.replicate(ada(0), { retry: true }));
  },
);

clusterTest('results and answers share nothing with the state', scores, async (cluster) => {
  const board = cluster.node('a').partition(1, scores);
  const { result, index } = await board.replicateAll([ada(1), ada(1)]);
  same([{ points: 1n }, { points: 2n }])(result);
  for (const score of [...result, ...(await board.read((state) => [...state.values()]))])
    score.points = 9n;
  assert.deepEqual(await board.read((state, at) => [state.get('ada'), at]), [
    { points: 2n },
    index,
  ]);
});

clusterTest(
  'a handle is refused for a partition that runs another machine',
  scores,
  async (cluster) => {
    const node = cluster.node('a');
    const other = defineMachine(scores.definition);
    assert.throws(() => node.partition(1, other), /partition 1 runs another machine/);
    assert.throws(() => node.route('ada', other), /partition 1 runs another machine/);
    assert.throws(() => node.partition(0, scores), /runs no machine of defineMachine/);
    assert.throws(() => node.partition(2, scores), { code: 'UNKNOWN_PARTITION' });
  },
);

clusterTest(
  'a command that throws, and bytes of a wrong type or shape, stop no replica',
  scores,
  async (cluster) => {
    const node = cluster.node('b');
    const board = node.partition(1, scores);
    await assert.rejects(board.replicate(ada(13)), {
      code: 'COMMAND_FAILED',
      cause: new Error('unlucky'),
    });
    await assert.rejects(board.replicate(ada(14)), {
      code: 'KEY_NOT_FOUND',
      mayHaveCommitted: false,
    });
    await assert.rejects(board.replicateAll([ada(14), ada(1)]), {
      code: 'KEY_NOT_FOUND',
      mayHaveCommitted: true,
    });
    for (const [type, data] of [
      ['other', JSON.stringify(ada(1))],
      ['command', '{'],
      ['command', 'null'],
    ] as const)
      assert.match(
        JSON.stringify((await node.replicate(1, type, text(data))).result),
        /COMMAND_FAILED/,
      );
    assert.equal(
      cluster.seat('b').observed.filter(({ name }) => name === 'entry-skipped').length,
      2,
    );
    for (const nodeId of cluster.nodeIds)
      assert.deepEqual(await cluster.node(nodeId).partition(1, scores).query('of', 'ada'), {
        points: 1n,
      });
  },
);

clusterTest(
  'the state, and first results and failures, survive a snapshot',
  scores,
  async (cluster) => {
    const repeat = async () => {
      const board = cluster.node('a').partition(1, scores);
      same({ points: 5n })(await board.replicate(ada(5), { idempotencyKey: 'good' }));
      await assert.rejects(board.replicate(ada(13), { idempotencyKey: 'bad' }), {
        details: { reason: 'unlucky' },
      });
      assert.deepEqual(await board.read((state) => state), new Map([['ada', { points: 5n }]]));
    };
    await repeat();
    await cluster.node('a').checkpoint(1);
    for (const nodeId of cluster.nodeIds) await cluster.node(nodeId).close();
    for (const nodeId of cluster.nodeIds) cluster.seat(nodeId).node = undefined;
    await Promise.all(cluster.nodeIds.map((nodeId) => cluster.begin(nodeId)));
    await repeat();
  },
);

clusterTest('a read that meets a restore sees the whole new state', scores, async (cluster) => {
  const machine = scores();
  const other = scores();
  applyTo(other, JSON.stringify(ada(3)));
  const data = snapshotDataOf(await bytesOfSnapshot((await other.snapshot?.()) ?? []));
  const owner = {
    node: cluster.node('a'),
    machineOf: () => machine,
    isMerged: () => false,
    timeMs: () => 0,
    timing: undefined as never,
    awaitEntry: async () => {},
    awaitSwitch: async () => {},
    awaitMessages: async () => {},
    keysOf: () => assert.fail(),
    metering: undefined as never,
    lifecycle: undefined as never,
    parts: new Map(),
    indexOf: () => 1,
  };
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  const restoring = machine.restore?.({
    ...data,
    async *[Symbol.asyncIterator]() {
      await released;
      yield* data;
    },
  });
  const reading = typedPartition(owner, 1, scores).read((state) => state.get('ada'));
  await owner.node.replicate(1, [scores.encode(ada(0))]);
  release();
  assert.deepEqual(await Promise.all([reading, restoring]), [{ points: 3n }, undefined]);
});

clusterTest('entries go on where a read has ended, and are commands', scores, async (cluster) => {
  const node = cluster.node('b');
  const board = node.partition(1, scores);
  await board.replicate(ada(1));
  const from = await board.read((_, index) => index + 1);
  await node.replicate(1, 'other', text(''));
  const { index } = await board.replicateAll([ada(2), ada(3)], { retry: true });
  const commands = [];
  for await (const entry of board.entries({ from })) {
    commands.push(entry.command);
    if (entry.index === index) break;
  }
  same([ada(2), ada(3)])(commands);
});

clusterTest('a ticket knows the type of its result', scores, async (cluster) => {
  const board = cluster.node('b').partition(1, scores);
  const one = await board.replicate(ada(1), { autoCommit: false });
  const two = await board.replicateAll([ada(2)], { autoCommit: false });
  await board.rollback((await board.replicate(ada(4), { autoCommit: false })).ticket);
  assert.deepEqual(
    (await board.tickets()).map(({ ticket }) => ticket),
    [one.ticket, two.ticket],
  );
  same([{ points: 2n }])(await board.commit(two.ticket));
  same({ points: 3n })(await board.commit(String(one.ticket)));
});

clusterTest(
  'a route follows its key through a split and a merge (slow)',
  scores,
  async (cluster) => {
    const node = cluster.node('b');
    const routes = 'abcdefgh'.split('').map((name) => ({ name, route: node.route(name, scores) }));
    const round = async (points: bigint) => {
      for (const { name, route } of routes) {
        same({ points })(await route.replicate({ name, add: 1 }));
        const together = routes.filter((each) => each.route.partitionId === route.partitionId);
        if (points > 1n) assert.equal(await route.read((state) => state.size), together.length);
      }
      return new Set(routes.map(({ route }) => route.partitionId)).size;
    };
    await round(1n);
    await node.splitPartition(1);
    assert.equal(await round(2n), 2);
    await node.mergePartitions(1, 2);
    assert.equal(await round(3n), 1);
  },
);

clusterTest(
  'the handle of a merged partition answers as the untyped calls do (slow)',
  scores,
  async (cluster) => {
    const node = cluster.node('b');
    const { partitionId } = await node.splitPartition(1, { at: 'ada' });
    const { index } = await node.route('ada', scores).replicateAll([ada(1)]);
    using _ = node.retain(partitionId, index, 'test');
    await node.mergePartitions(1, partitionId);
    const board = node.partition(partitionId, scores);
    const commands = [];
    for await (const { command } of board.entries({ from: index, onMove() {} }))
      commands.push(command);
    assert.deepEqual(commands, [ada(1)]);
    const codesOf = (calls: readonly Promise<unknown>[]) =>
      Promise.all(calls.map((call) => call.then(() => 'served', codeOf)));
    assert.deepEqual(
      await codesOf([
        board.replicate(ada(1)),
        board.replicateAll([ada(1)]),
        board.read(Boolean),
        board.query('size'),
        board.tickets(),
      ]),
      await codesOf([
        node.replicate(partitionId, 'x', text('')),
        node.replicate(partitionId, [{ type: 'x', data: text('') }]),
        node.read(partitionId),
        node.query(partitionId, text('')),
        node.tickets(partitionId),
      ]),
    );
  },
);

clusterTest(
  'a node without a replica writes and queries with the same types',
  scores,
  async (cluster) => {
    const node = cluster.node('c');
    await node.changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]);
    const board = node.partition(1, scores);
    same({ points: 1n })(await board.replicate(ada(1), { retry: true }));
    await assert.rejects(node.route('ada', scores).replicate(ada(13)), { code: 'COMMAND_FAILED' });
    assert.deepEqual(await board.query('of', 'ada'), { points: 1n });
    await assert.rejects(board.read(Boolean), { code: 'NO_REPLICA' });
  },
);

test('keys do not move between two different machines', async () => {
  const other = defineMachine(scores.definition);
  await using cluster = nodeCluster({
    nodes: 1,
    partitions: 2,
    machine: (_, id) => (id === 1 ? scores : other)(),
  });
  const node = await cluster.open('a');
  for (const change of [() => node.splitPartition(1), () => node.mergePartitions(1, 2)])
    await assert.rejects(cluster.drive(change()), {
      code: 'PARTITION_REFUSED',
      message: /another machine/,
    });
});

test('replicas share nothing of their first state', () => {
  const defaults = { list: [0] };
  const machine = defineMachine({
    initial: () => ({ ...defaults }),
    apply: ({ list }) => list.push(0),
  });
  assert.deepEqual([applyTo(machine()), applyTo(machine())], [[2], [2]]);
});

test('a check passes a command only by returning nothing, the command or a truthy value', () => {
  const encode = (check: () => unknown) =>
    defineMachine({ initial: () => [], apply: (_, count: number) => count, check }).encode(0);
  for (const verdict of [undefined, 0, true]) encode(() => verdict);
  for (const check of [() => null, () => '', () => Promise.reject(new Error('late'))])
    assert.throws(() => encode(check), { code: 'INVALID_ARGUMENT' });
});

class Word {
  letters: string;
  constructor(letters: string) {
    this.letters = letters;
  }
}
const codec = {
  encode: (word: Word) => text(word.letters),
  decode: (bytes: Uint8Array) => new Word(utf8Text(bytes)),
};
const words = defineMachine({
  initial: () => new Word(''),
  apply: (state, word) => Object.assign(state, { letters: state.letters + word.letters }),
  codec,
  stateCodec: codec,
  resultCodec: codec,
});

clusterTest('codecs of its own let a machine use classes (slow)', words, async (cluster) => {
  const { result } = await cluster
    .node('b')
    .partition(1, words)
    .replicateAll([new Word('a'), new Word('b')]);
  same([new Word('a'), new Word('ab')])(result);
  await cluster.node('b').checkpoint(1);
  await cluster.crash('b');
  assert.deepEqual(
    await (await cluster.begin('b')).partition(1, words).read((state) => state),
    new Word('ab'),
  );
});

test('a state or result that cannot be stored is reported at once, not at the first checkpoint', () => {
  const initial = (): Word[] => [];
  assert.throws(
    defineMachine({ initial: () => new Word(''), apply() {} }),
    /stateCodec is needed.*Word/,
  );
  assert.throws(
    () => applyTo(defineMachine({ initial, apply: (state) => state.push(new Word('')) })()),
    /stateCodec/,
  );
  assert.match(
    JSON.stringify(applyTo(defineMachine({ initial, apply: () => new Word('') })())),
    /took effect.*resultCodec/,
  );
});

test('a state is encoded on trial 8 times at most', (context) => {
  const encode = context.mock.fn(codec.encode);
  const machine = defineMachine({ ...words.definition, stateCodec: { ...codec, encode } })();
  for (let count = 0; count < 300; count++) applyTo(machine);
  assert.equal(encode.mock.callCount(), 8);
});

test('an error stops the replica if the machine asks for that, or if other replicas might not have it', () => {
  assert.throws(
    () => applyTo(defineMachine({ ...scores.definition, onError: 'stop' })(), 'null'),
    TypeError,
  );
  const endless = (): number => 1 + endless();
  assert.throws(() => applyTo(defineMachine({ initial: () => [], apply: endless })()), RangeError);
});

test('clients of the network may write only what check and accepts allow', () => {
  assert.equal('accepts' in scores(), false);
  const machine = defineMachine({ ...scores.definition, accepts: ({ add }) => add < 5 })();
  assert.deepEqual(
    [-1, 1, 5].map((add) => machine.accepts?.('command', text(JSON.stringify(ada(add))))),
    [false, true, false],
  );
});

test('a mistake in a definition is named', () => {
  for (const mistake of [
    { apply: async () => {} },
    { initial: {} },
    { initial: () => 0 },
    { merge: undefined },
    { codec: JSON },
    { queries: null },
    { onError: 'ignore' },
    { compare: 'no' },
    { snapshot() {} },
  ]) {
    const use = () => defineMachine({ ...scores.definition, ...mistake } as never)();
    assert.throws(use, { code: 'INVALID_OPTION', details: { option: Object.keys(mistake)[0] } });
  }
});
