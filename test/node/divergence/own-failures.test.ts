// A failure that may be one replica's alone reaches its caller only if the other replicas share it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CommandContext, defineMachine, isKommanderError } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

function wallet(isEdited: boolean) {
  const pay = (db: Database): string => {
    db.run(`INSERT INTO payments (${isEdited ? 'note' : 'amount'}) VALUES (1)`);
    return 'paid';
  };
  return defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE payments (amount INT)' }),
    commands: {
      pay,
      payOrRefuse(db: Database, _: undefined, { refuse }: CommandContext) {
        try {
          return pay(db);
        } catch {
          return refuse('NOT_PAID');
        }
      },
      payAfterBug(db: Database) {
        if (isEdited) throw new TypeError('a bug');
        return pay(db);
      },
      typo: (db: Database) => void db.run('INSERT INTO paymnts VALUES (1)'),
    },
    queries: { count: (db: Database) => db.all('SELECT * FROM payments').length },
  });
}

const [sound, edited] = [wallet(false), wallet(true)];

async function opened(leader: string) {
  const cluster = nodeCluster({ machine: (id) => (id === 'c' ? edited : sound)() });
  await cluster.openAll();
  await cluster.makeLeader(leader);
  return Object.assign(cluster, { handle: cluster.node('c').route('', edited) });
}

for (const [name, leader] of [
  ['pay', 'a'],
  ['payOrRefuse', 'c'],
  ['payAfterBug', 'a'],
] as const) {
  test(`the caller of ${name} on an edited replica gets the outcome of the majority (slow)`, async () => {
    await using cluster = await opened(leader);
    const paying = cluster.handle.replicate({ name, input: undefined }, { retry: true });
    assert.equal(await cluster.drive(paying), 'paid');
    assert.equal(await cluster.drive(cluster.node('a').service(sound).count()), 1);
  });
}

test('a failure of all replicas is COMMAND_FAILED, and that of one is an unknown outcome (slow)', async () => {
  await using cluster = await opened('a');
  const failureOf = async (name: 'typo' | 'payOrRefuse'): Promise<unknown[]> => {
    const error = await cluster.driveFailure(cluster.handle.replicate({ name, input: undefined }));
    return [error.code, isKommanderError(error) && error.mayHaveCommitted];
  };
  await cluster.crash('b');
  assert.deepEqual(await failureOf('typo'), ['COMMAND_FAILED', true]);
  assert.deepEqual(await failureOf('payOrRefuse'), ['OUTCOME_UNKNOWN', true]);
});
