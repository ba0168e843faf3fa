// The direct path of commands and queries behaves as the way through bytes does.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../src/base/sleep.ts';
import { command, defineMachine, type NodeOptions, query, unchecked } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { storeStepsAs, withFirstJournal } from '../support/earlier-steps.ts';
import { loseAppends } from '../support/lost-appends.ts';
import { codeOf, nodeCluster } from '../support/node-cluster.ts';

const byOwner = {
  input: unchecked<{ owner: string; items?: string[] }>(),
  key: ({ owner }: { owner: string }) => owner,
};
const baskets = defineMachine({
  initial: () => new Map<string, string[]>(),
  keyed: true,
  commands: {
    fill: command(byOwner, (state, { owner, items = [] }) => state.set(owner, items).get(owner)),
  },
  queries: {
    items: query(byOwner, (state, { owner }) => state.get(owner)),
    spoil: query(byOwner, (_, input) => input.items?.splice(0)),
    fail: query(byOwner, () => assert.fail('no basket')),
  },
});

async function opened(settings: Partial<NodeOptions> = {}) {
  const cluster = nodeCluster({ settings: { stateMachine: baskets, ...settings } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  return Object.assign(cluster, { at: (nodeId: string) => cluster.node(nodeId).service(baskets) });
}

test('a caller shares nothing with the state, or with the input that a query gets', async () => {
  const { at, drive } = await opened();
  const items = ['pear'];
  const filling = at('a').fill({ owner: 'ada', items });
  items.push('plum');
  (await drive(filling))?.push('fig');
  (await drive(at('a').items({ owner: 'ada' })))?.push('lime');
  for (const nodeId of ['a', 'b'])
    assert.deepEqual(await drive(at(nodeId).items({ owner: 'ada' })), ['pear']);
  const spoiling = at('a').spoil({ owner: 'ada', items });
  items.push('date');
  assert.deepEqual(await drive(spoiling), ['pear', 'plum']);
  assert.deepEqual(items, ['pear', 'plum', 'date']);
  const pass = [at('a').fail({ owner: 'ada' }).catch(codeOf), at('a').items({ owner: 'ada' })];
  assert.deepEqual(await drive(Promise.all(pass)), ['REQUEST_REFUSED', ['pear']]);
});

test('a query on a follower waits for the acknowledged commands that it lacks', async () => {
  await using cluster = await opened();
  const { at, drive } = cluster;
  await drive(at('b').fill({ owner: 'ada', items: ['pear'] }));
  const endLosses = loseAppends(cluster, ({ to, hasEntries }) => to === 'b' && hasEntries);
  await drive(at('a').fill({ owner: 'ada', items: ['plum'] }));
  cluster.time.setTimer(20, endLosses);
  assert.deepEqual(await drive(at('b').items({ owner: 'ada' })), ['plum']);
});

test('queries follow their keys through a split (slow)', async () => {
  const cluster = await opened();
  const { at, drive } = cluster;
  const owners = Array.from({ length: 6 }, (_, count) => `owner${count}`);
  await drive(Promise.all(owners.map((owner) => at('a').fill({ owner, items: [owner] }))));
  let isSplit = false;
  const splitting = cluster.node('a').splitPartition(1);
  void splitting.finally(() => (isSplit = true));
  const reading = owners.map(async (owner) => {
    do {
      assert.deepEqual(await at('b').items({ owner }), [owner]);
      await sleep(cluster.time, 1);
    } while (!isSplit);
  });
  await drive(Promise.all([splitting, ...reading]));
});

test('a wrapper of the machine still gets the queries', async () => {
  let askedCount = 0;
  const { at, drive } = await opened({
    stateMachine(partitionId) {
      const machine = baskets(partitionId);
      const counted = (request: Uint8Array) => {
        if (Buffer.from(request).includes('items')) askedCount += 1;
        return machine.query?.(request) ?? request;
      };
      return { ...machine, query: counted };
    },
  });
  assert.equal(await drive(at('a').items({ owner: 'ada' })), undefined);
  assert.equal(askedCount, 1);
});

for (const [format, firstByte] of [
  ['present', 1],
  ['first', '['.charCodeAt(0)],
] as const) {
  test(`in the ${format} format of the journal, a command begins with ${firstByte}`, async (t) => {
    if (format === 'first') storeStepsAs(t, withFirstJournal);
    const cluster = await opened({});
    await cluster.drive(cluster.at('a').fill({ owner: 'ada' }));
    const seen: unknown[] = [];
    cluster.node('a').on('entryReplicated', ({ entry }) => {
      seen.push(entry.data[0], baskets.decode(entry));
    });
    await cluster.drive(cluster.at('a').fill({ owner: 'bo', items: ['fig'] }));
    assert.deepEqual(seen, [firstByte, { name: 'fill', input: { owner: 'bo', items: ['fig'] } }]);
  });
}

test('the queries of one pass leave no transaction open, even if one of them fails', async () => {
  const notes = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE notes (text TEXT)' }),
    commands: { add: (db, text: string) => db.run('INSERT INTO notes VALUES (?)', text).changes },
    queries: { ask: (db, sql: string) => db.all(sql).length },
  });
  const cluster = await opened({ stateMachine: notes });
  const { add, ask } = cluster.node('a').service(notes);
  for (const count of [1, 2]) {
    await cluster.drive(add('one'));
    const pass = ['notes', 'missing', 'notes'].map((table) =>
      ask(`SELECT * FROM ${table}`).catch(codeOf),
    );
    assert.deepEqual(await cluster.drive(Promise.all(pass)), [count, 'REQUEST_REFUSED', count]);
  }
});
