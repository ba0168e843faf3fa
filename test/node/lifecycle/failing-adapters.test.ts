// Adapters of others that throw, at once or by a promise, at any of their methods: the process goes
// on, every caller is answered, and what becomes of the node is what the documentation says
// (docs/low-level/adapters.md).

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import type { KommanderNode } from '../../../src/node/shared/api/node.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { openNode } from '../../../src/whole-node/node.ts';
import { journal } from '../../support/journal.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';
import { until } from '../../support/until.ts';

type Manner = 'throws' | 'rejects';

/** The same object, whose method `name` fails while `isBroken` says so. */
function failing<Port extends object>(
  port: Port,
  name: string,
  { manner, isBroken }: { readonly manner: Manner; readonly isBroken: () => boolean },
): Port {
  return new Proxy(port, {
    get(target, key) {
      const value: unknown = Reflect.get(target, key, target);
      if (typeof value !== 'function') return value;
      if (key !== name || !isBroken()) return value.bind(target) as unknown;
      return () => {
        const error = new Error(`${name} is broken`);
        if (manner === 'throws') throw error;
        return Promise.reject(error);
      };
    },
  });
}

type Broken = Partial<Pick<NodeOptions, 'wal' | 'discovery' | 'transport' | 'clock' | 'logger'>> & {
  readonly machine?: ReturnType<typeof journal>;
};

/**
 * Opens a single node, breaks it, and says what callers hear then; an answer that does not come
 * fails the test.
 */
async function outcomesOf(
  make: (isBroken: () => boolean) => Broken,
): Promise<{ readonly codes: readonly string[]; readonly events: readonly ObservedEvent[] }> {
  let isBroken = false;
  const events: ObservedEvent[] = [];
  const { machine = journal(), ...adapters } = make(() => isBroken);
  const node = await openNode({
    nodeId: 'a',
    listen: '127.0.0.1:1',
    wal: memoryWal(),
    transport: memoryNetwork().transport(),
    discovery: staticDiscovery({ a: '127.0.0.1:1' }),
    stateMachine: () => machine,
    logger: (event) => events.push(event),
    tickMs: 5,
    electionTicks: 3,
    trailingEntries: 0,
    proposalTimeoutMs: 2_000,
    ...adapters,
  });
  await node.waitForLeader(1);
  await node.replicate(1, 'put', text('before'));
  await node.checkpoint(1);
  // The snapshot is stored in the background, and until then the next one is only postponed.
  await until(() =>
    node.status().partitions.some((each) => each.partitionId === 1 && each.compactedIndex > 0),
  );
  isBroken = true;
  const calls: ((node: KommanderNode) => Promise<unknown>)[] = [
    (open) => open.replicate(1, 'put', text('behind')),
    (open) => open.checkpoint(1),
    (open) => open.read(1),
    async (open) => open.status(),
    (open) => open.close(),
  ];
  const codes: string[] = [];
  for (const call of calls) {
    codes.push(
      await call(node).then(
        () => 'ok',
        (error: unknown) => codeOf(error),
      ),
    );
  }
  return { codes, events };
}

const adapterOf = ({ name, fields }: ObservedEvent): unknown =>
  name === 'adapter-failed' ? [fields.adapter, fields.method].join('.') : undefined;

for (const manner of ['throws', 'rejects'] as const) {
  const rules: readonly [string, readonly string[], (isBroken: () => boolean) => Broken][] = [
    [
      'a log store that cannot write stops the node',
      ['WAL_FAILED', 'WAL_FAILED', 'WAL_FAILED', 'ok', 'ok'],
      (isBroken) => ({ wal: failing(memoryWal(), 'write', { manner, isBroken }) }),
    ],
    [
      'a log store that cannot begin a snapshot, or remove one, keeps a longer log',
      ['ok', 'ok', 'ok', 'ok', 'ok'],
      (isBroken) => {
        const wal = memoryWal();
        const isFailing = { manner, isBroken };
        const get = () => failing(failing(wal.snapshots, 'create', isFailing), 'remove', isFailing);
        const broken = Object.create(wal) as typeof wal;
        return { wal: Object.defineProperty(broken, 'snapshots', { get }) };
      },
    ],
    [
      'a log store that cannot close is told to whoever closes the node',
      ['ok', 'ok', 'ok', 'ok', 'Error: close is broken'],
      (isBroken) => ({ wal: failing(memoryWal(), 'close', { manner, isBroken }) }),
    ],
    [
      'a transport that cannot close is told to whoever closes the node',
      ['ok', 'ok', 'ok', 'ok', 'Error: close is broken'],
      (isBroken) => {
        const transport = memoryNetwork().transport();
        return { transport: failing(transport, 'close', { manner, isBroken }) };
      },
    ],
    [
      'a discovery that cannot close is told to whoever closes the node',
      ['ok', 'ok', 'ok', 'ok', 'Error: close is broken'],
      (isBroken) => {
        const discovery = staticDiscovery({ a: '127.0.0.1:1' });
        return { discovery: failing(discovery, 'close', { manner, isBroken }) };
      },
    ],
    [
      'a state machine that cannot apply stops its replica',
      ['APPLY_FAILED', 'APPLY_FAILED', 'APPLY_FAILED', 'ok', 'ok'],
      (isBroken) => ({ machine: failing(journal(), 'apply', { manner, isBroken }) }),
    ],
    [
      'a state machine that cannot give its state stops its replica',
      ['ok', 'APPLY_FAILED', 'APPLY_FAILED', 'ok', 'ok'],
      (isBroken) => ({ machine: failing(journal(), 'snapshot', { manner, isBroken }) }),
    ],
    [
      'a logger disturbs nobody',
      ['ok', 'ok', 'ok', 'ok', 'ok'],
      (isBroken) => {
        const port = failing({ log: () => {} }, 'log', { manner, isBroken });
        return { logger: () => port.log() };
      },
    ],
  ];
  for (const [rule, expected, make] of rules) {
    test(`${rule} (it ${manner})`, async () => {
      assert.deepEqual((await outcomesOf(make)).codes, expected);
    });
  }
}

test("an open node holds the process by the application's own clock, until it is closed", async () => {
  let holds = 0;
  const keepAlive = () => {
    holds += 1;
    return {
      cancel() {
        holds -= 1;
      },
    };
  };
  const node = await openNode({
    nodeId: 'a',
    listen: '127.0.0.1:1',
    wal: memoryWal(),
    transport: memoryNetwork().transport(),
    discovery: staticDiscovery({ a: '127.0.0.1:1' }),
    stateMachine: () => journal(),
    clock: { ...systemClock, keepAlive },
  });
  assert.equal(holds, 1);
  await node.close();
  assert.equal(holds, 0);
});

test('where a clock fails, the clock of the system goes on, and the log names the clock', async () => {
  for (const method of ['monotonicMs', 'wallMs', 'setTimer', 'defer'] as const) {
    // One that is the system's own is not looked after.
    const clock = { ...systemClock };
    const { codes, events } = await outcomesOf((isBroken) => ({
      clock: failing(clock, method, { manner: 'throws', isBroken }),
    }));
    assert.deepEqual(codes, ['ok', 'ok', 'ok', 'ok', 'ok'], method);
    assert.ok(
      events.some((event) => adapterOf(event) === `clock.${method}`),
      method,
    );
  }
});

test('figures that a log store does not give are those that it gave last', async () => {
  const { codes, events } = await outcomesOf((isBroken) => ({
    wal: failing(memoryWal(), 'stats', { manner: 'throws', isBroken }),
  }));
  assert.deepEqual(codes, ['ok', 'ok', 'ok', 'ok', 'ok']);
  assert.deepEqual(events.map(adapterOf).filter(Boolean), ['wal.stats']);
});

test('a frame at which a transport throws is lost: its callers are told, the others go on, and it is logged once (slow)', async () => {
  for (const manner of ['throws', 'rejects'] as const) {
    await using cluster = nodeCluster();
    let isBroken = false;
    await Promise.all(
      cluster.nodeIds.map((nodeId) => {
        const transport = cluster.network.transport();
        const broken = failing(transport, 'send', { manner, isBroken: () => isBroken });
        return cluster.open(nodeId, nodeId === 'b' ? { transport: broken } : {});
      }),
    );
    await cluster.makeLeader('a');
    isBroken = true;
    const lost = await cluster.driveFailure(cluster.node('b').replicate(1, 'put', text('lost')));
    assert.ok(isKommanderError(lost), String(lost));
    await cluster.drive(cluster.node('a').replicate(1, 'put', text('by the others')));
    await cluster.run(3 * electionMs);
    const reports = cluster.seat('b').observed.map(adapterOf).filter(Boolean);
    assert.deepEqual(reports, ['transport.send'], manner);
    isBroken = false;
    await cluster.leader();
    await cluster.drive(cluster.node('b').replicate(1, 'put', text('mended')));
  }
});

test('a node whose transport or discovery fails as it opens says so, and has let go of its store', async () => {
  const isBroken = (): boolean => true;
  for (const manner of ['throws', 'rejects'] as const) {
    for (const port of ['transport', 'discovery', 'wal'] as const) {
      const wal = memoryWal();
      const adapters = {
        wal,
        transport: memoryNetwork().transport(),
        discovery: staticDiscovery({ a: '127.0.0.1:1' }),
      };
      const broken = { [port]: failing(adapters[port], 'open', { manner, isBroken }) };
      const options = { nodeId: 'a', listen: '127.0.0.1:1', ...adapters, ...broken };
      await assert.rejects(openNode(options), /open is broken/);
      await wal.open();
    }
  }
});
