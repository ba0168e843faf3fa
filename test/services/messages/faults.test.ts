// Messages when something is in their way: an earlier release, a message that stops its replicas, a
// lost quorum, and a node in another thread behind its port.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '../../../src/client/with-recipes.ts';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';
import { audit, bankIn, firstBalance } from '../../support/bank.ts';
import { storeStepsAs, withFirstJournal } from '../../support/earlier-steps.ts';
import { namedCluster } from '../../support/named-cluster.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';
import { portCluster, portTokens } from '../../support/real-nodes.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';
import { skipEverywhere } from '../../support/skipping.ts';

const byKey = { input: unchecked<string>(), key: (key: string) => key, public: true } as const;
const chain = defineMachine({
  name: 'chain',
  initial: () => new Map<string, string>(),
  keyed: true,
  onError: 'stop',
  commands: {
    start: command(byKey, (_state, _key, { send }) => {
      for (const key of ['first', 'bad', 'last'])
        send(chain.commands.mark, key, { onRefusal: chain.commands.undo });
    }),
    try: command(byKey, (_state, _key, { send }) => {
      send(chain.commands.mark, 'refused', { onRefusal: chain.commands.undo });
    }),
    mark: command(byKey, (state, key, { refuse }) => {
      if (key === 'bad') throw new TypeError('a bug');
      return key === 'refused' ? refuse('NO') : void state.set(key, 'marked');
    }),
    undo: command(
      byKey,
      (state, _key, { key, refusal }) => void state.set(key, `${refusal?.code}`),
    ),
  },
  queries: { all: query({ combine: (parts: object[][]) => parts.flat() }, (state) => [...state]) },
});

test('a message from a journal in the first format is delivered once, also after a replay', async (t) => {
  const end = storeStepsAs(t, withFirstJournal);
  const bank = bankIn('memory');
  await using cluster = await namedCluster({ machines: { bank } }, { nodes: 1 });
  const { transfer, all } = cluster.node('a').service(bank);
  await cluster.drive(all());
  end();
  await cluster.drive(transfer({ from: 'x', to: 'y', amount: 1 }));
  await cluster.restart('a');
  const after = cluster.node('a').service(bank);
  await cluster.drive(after.transfer({ from: 'x', to: 'y', amount: 7 }, { waitForMessages: true }));
  assert.deepEqual(
    (await cluster.drive(after.all())).map(({ balance }) => balance - firstBalance),
    [-1, 1],
  );
});

test('an operator skips one message of a batch, and its sender learns of that', async () => {
  await using cluster = await namedCluster({ machines: { chain } }, { nodes: 1 });
  await cluster.drive(cluster.node('a').service(chain).start('sender'));
  await skipEverywhere(cluster);
  await cluster.run(3 * electionMs);
  assert.deepEqual(await cluster.drive(cluster.node('a').service(chain).all()), [
    ['first', 'marked'],
    ['last', 'marked'],
    ['sender', 'COMMAND_SKIPPED'],
  ]);
});

test('a recovery lists the messages of which it keeps only one side, and later ones arrive (slow)', async () => {
  const bank = bankIn('memory');
  await using cluster = await namedCluster({ machines: { bank } });
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(bank));
  const keys = Array.from({ length: 8 }, (_, at) => `k${at}`);
  const lostId = node.partitionOf('k0', bank);
  const kept = keys.find((key) => node.partitionOf(key, bank) !== lostId) ?? '';
  await cluster.makeLeader('a', lostId);
  cluster.network.dropWhen(
    ({ to, frame }) =>
      to === 'c' &&
      frame.items.some(
        (item) =>
          item.kind === 'raft' &&
          item.partitionId === lostId &&
          item.message.type === 'appendEntries' &&
          item.message.entries.length > 0,
      ),
  );
  const waiting = { waitForMessages: true };
  await cluster.drive(node.service(bank).transfer({ from: 'k0', to: kept, amount: 1 }, waiting));
  await cluster.drive(node.service(bank).transfer({ from: kept, to: 'k0', amount: 2 }, waiting));
  await cluster.run(3 * electionMs);
  await using fresh = nodeCluster({
    nodes: 1,
    machine: undefined,
    settings: { machines: { bank } },
  });
  const { unsettledMessages } = await recoverInto(fresh, await storesOf(cluster, 'c'));
  assert.deepEqual(
    unsettledMessages.map(({ lost, from, to }) => [lost, from, to]),
    [
      ['sending', 'k0', kept],
      ['receipt', kept, 'k0'],
    ],
  );
  const { transfer, all } = fresh.node('a').service(bank);
  await fresh.drive(transfer({ from: 'k0', to: kept, amount: 4 }, waiting));
  assert.equal(audit(await fresh.drive(all())).surplus, 1 - 2);
});

test('partitions that are both full of messages for each other go on (slow)', async () => {
  const journal = { keptBytes: 0, bytesMax: 1_024 };
  const bouncing = (name: string, other: string) =>
    defineMachine({
      name,
      journal,
      initial: () => ({ count: 0 }),
      commands: {
        bounce(state, rests: number[], { send }) {
          state.count += 1;
          for (const rest of rests)
            send({ service: other, command: 'bounce' }, rest ? [rest - 1] : []);
        },
      },
      queries: { count: (state) => state.count },
    });
  const [ping, pong] = [bouncing('ping', 'pong'), bouncing('pong', 'ping')];
  await using cluster = await namedCluster({ machines: { ping, pong } }, { nodes: 1 });
  const both = [ping, pong].map((each) => cluster.node('a').service(each));
  await cluster.drive(Promise.all(both.map(({ count }) => count())));
  await cluster.drive(
    Promise.all(both.map(({ bounce }) => bounce(new Array<number>(300).fill(2)))),
  );
  await cluster.run(10 * electionMs);
  assert.deepEqual(await cluster.drive(Promise.all(both.map(({ count }) => count()))), [901, 901]);
});

test('callers of the port wait for messages and their answers, also in a worker thread (slow)', async () => {
  await using cluster = await portCluster({ a: { machines: { chain }, worker: true } });
  const all = async () => Object.fromEntries((await cluster.node('a').service(chain).all()) as []);
  const client = createClient({ urls: [cluster.url('a')], token: portTokens.full });
  await client.service<typeof chain>('chain').try('client', { waitForMessages: true });
  assert.deepEqual(await all(), { client: 'NO' });
  await client.close();
  const post = (wait: string) =>
    fetch(`${cluster.url('a')}/v1/services/chain/try?wait-for-messages=${wait}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${portTokens.full}`, 'content-type': 'application/json' },
      body: '"plain"',
    });
  assert.deepEqual([(await post('yes')).status, (await post('true')).status], [400, 200]);
  assert.deepEqual(await all(), { client: 'NO', plain: 'NO' });
});
