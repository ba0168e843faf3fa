// The idempotency key of a command that threw and was undone runs it again, once no delayed attempt
// of the first call can arrive.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CommandContext, defineMachine } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { codeOf } from '../support/node-cluster.ts';
import { testCluster } from '../support/seeded-cluster.ts';

const sessionMs = 300_000;

interface Books {
  sales?: { cents: number };
}

const commands = {
  book: (books: Books, cents: number) => ((books.sales as { cents: number }).cents += cents),
  refuse: (books: Books, cents: number, { refuse }: CommandContext) =>
    books.sales === undefined ? refuse('CLOSED') : cents,
  mend: (books: Books) => void Object.assign(books, { sales: { cents: 0 } }),
};
const inMemory = defineMachine({ initial: (): Books => ({}), commands });

const inSqlite = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE sales (cents INT)' }),
  commands: {
    book(db: Database, cents: number) {
      const row = db.get<{ cents: number }>(
        'UPDATE sales SET cents = cents + ? RETURNING *',
        cents,
      );
      if (row === undefined) throw new Error('there is no row');
      return row.cents;
    },
    mend: (db: Database) => void db.run('INSERT INTO sales VALUES (0)'),
  },
}) as unknown as typeof inMemory;

for (const [where, ledger] of Object.entries({ memory: inMemory, SQLite: inSqlite }))
  test(`in ${where}, retries of a command that threw take effect once after its correction`, async () => {
    await using cluster = await testCluster({ machines: { ledger } });
    const book = (nodeId = 'a') =>
      cluster.node(nodeId).service(ledger).book(500, { idempotencyKey: 'event' }).catch(codeOf);
    assert.equal(await book(), 'COMMAND_FAILED');
    await cluster.advance(sessionMs + 5_000);
    assert.equal(await book(), 'COMMAND_FAILED');
    await cluster.node().service(ledger).mend();
    assert.equal(await book(), 'COMMAND_FAILED', 'as for a delayed attempt');
    // The nodes now have the failure only from their snapshots.
    for (const nodeId of 'abc') await cluster.restart(nodeId);
    await cluster.advance(sessionMs + 5_000);
    assert.deepEqual(await Promise.all(['a', 'b', 'c', 'a'].map(book)), [500, 500, 500, 500]);
    await cluster.advance(sessionMs + 5_000);
    assert.equal(await book(), 500);
  });

test('a refusal stays, and so does the failure of a command that cannot be undone', async () => {
  const stateCodec = {
    encode: (books: Books) => Buffer.from(JSON.stringify(books)),
    decode: (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()) as Books,
  };
  const coded = defineMachine({ initial: (): Books => ({}), commands, stateCodec });
  await using cluster = await testCluster({ machines: { inMemory, coded }, nodes: 1 });
  const [ledger, other] = [cluster.node().service(inMemory), cluster.node().service(coded)];
  const outcomes = async () => [
    await ledger.refuse(1, { idempotencyKey: 'one' }).catch(codeOf),
    await other.book(1, { idempotencyKey: 'two' }).catch(codeOf),
  ];
  assert.deepEqual(await outcomes(), ['COMMAND_REFUSED', 'COMMAND_FAILED']);
  await Promise.all([ledger.mend(), other.mend()]);
  await cluster.advance(sessionMs + 5_000);
  assert.deepEqual(await outcomes(), ['COMMAND_REFUSED', 'COMMAND_FAILED']);
});
