// The repair of stranded rows with `kommander sql`, as the manual describes it.
// Slow: the node uses disks and sockets, and statements run in processes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query, type StateMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { runCommand } from '../support/command-line.ts';
import { portTokens, realNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

const schema = 'CREATE TABLE accounts (id TEXT, email TEXT)';
const byKey = { key: (key: string) => key };
const first = defineMachine({
  initial: sqlite({ schema, keys: { accounts: 'id' } }),
  commands: {
    open: command(byKey, (db, id) => {
      db.run('INSERT INTO accounts VALUES (?, ?)', id, `${id}@example.com`);
    }),
  },
});
const second = defineMachine({
  version: 2,
  previous: first,
  initial: sqlite({ schema, keys: { accounts: 'email' } }),
  commands: {},
  queries: {
    idOf: query(byKey, (db, email) => db.get('SELECT id FROM accounts WHERE email = ?', email)?.id),
  },
});

/** As an earlier release runs it: its dry run knows no range. */
function unchecked(): StateMachine {
  return Object.assign(second(), { tryVersion: () => {} });
}

test('stranded rows are inserted again and deleted, and the partitions then merge (slow)', async (t) => {
  const nodes = await realNodes(['a'], t);
  const http = { listen: '127.0.0.1:0', tokens: [portTokens.full] };
  const open = async (wallet: () => StateMachine): Promise<void> => {
    await nodes.open('a', { http, partitions: 2, machines: { wallet } });
    await nodes.node('a').waitForReady();
  };
  const ids = 'abcdefgh'.split('');
  await open(first);
  await Promise.all(ids.map((id) => nodes.node('a').service(first).open(id)));
  await nodes.close('a');
  await open(unchecked);
  const versions = () =>
    nodes
      .node('a')
      .status()
      .partitions.flatMap((it) => it.machineVersion ?? []);
  await until('both partitions have switched', () => versions().join() === '2,2');
  await nodes.close('a');
  await open(second);
  const node = nodes.node('a');
  const hasFinding = async (): Promise<boolean> =>
    (await node.explain()).findings.some(({ cause }) => cause === 'rows-stranded');
  await until('explain names the rows', hasFinding);
  await assert.rejects(node.mergePartitions(second), { code: 'PARTITION_REFUSED' });

  const write = async (sql: string, ...flags: string[]): Promise<void> => {
    const words = ['sql', 'wallet', sql, '--write', '--confirm=1', '--url', nodes.url('a')];
    const variables = { KOMMANDER_HTTP_TOKEN: portTokens.full };
    const { code, stderr } = await runCommand([...words, ...flags], variables);
    assert.equal(code, 0, stderr);
  };
  for (const id of ids) {
    const [email, partitionId] = [`${id}@example.com`, node.partitionOf(id, second)];
    if (node.partitionOf(email, second) === partitionId) continue;
    await write(`INSERT INTO accounts VALUES ('${id}', '${email}')`);
    await write(`DELETE FROM accounts WHERE id = '${id}'`, `--partition=${partitionId}`);
  }
  await until('the finding has gone', async () => !(await hasFinding()));
  await node.mergePartitions(second);
  for (const id of ids) assert.equal(await node.service(second).idOf(`${id}@example.com`), id);
});
