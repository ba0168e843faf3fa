// `checkDeployment` on a backup with the library's own entries, which make no differences.
// Slow: databases are copied in real time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allHashes } from '../../src/base/hash-spans.ts';
import { type CommandContext, defineMachine } from '../../src/index.ts';
import { messagesType } from '../../src/ports/service-steps.ts';
import { callType, encodeCall, encodeValue } from '../../src/services/service/formats.ts';
import { encodeMessageStep } from '../../src/services/service/message-formats.ts';
import { sqlCall } from '../../src/services/service/tables.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { hashOf } from '../../src/sqlite/operators/row-changes.ts';
import { checkDeployment } from '../../src/testing/index.ts';
import { memoryStore } from '../support/memory-store.ts';
import { testCluster } from '../support/seeded-cluster.ts';

test("an operator's change of rows reaches the new code, also if its table has changed", async () => {
  const from = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE seats (number INTEGER)' }),
    commands: {
      add: (db) => db.run('INSERT INTO seats (number) VALUES (7)').changes,
      clear: (db) => db.run('DELETE FROM seats').changes,
    },
  });
  const wider = defineMachine({
    version: 2,
    previous: from,
    initial: sqlite({ schema: 'CREATE TABLE seats (number INTEGER, price INTEGER)' }),
    migrate: 'ALTER TABLE seats ADD COLUMN price INTEGER',
    commands: from.commands,
  });
  const store = memoryStore();
  await using cluster = await testCluster({ nodes: 1, machines: { from }, backup: { to: store } });
  const node = cluster.node();
  while (node.status().backup?.newestCutMs === undefined) await cluster.advance(100);
  await node.service(from).add();
  const rows = [{ key: null, at: [1], hash: hashOf([7n]), values: [] }];
  const inputs = [{ verb: 'delete', table: 'seats', columns: [], rows }];
  const call = { name: sqlCall, key: '', firstVersion: 1, lastVersion: 1, inputs };
  await node.replicate(node.partitionOf('', from), callType, encodeCall(call));
  assert.equal(await node.service(from).clear(), 0);
  await cluster.advance(2_000);
  for (const to of [from, wider]) {
    const report = await checkDeployment({ from, to, backup: { from: store } });
    assert.deepEqual([report.commandCount, report.differences], [2, []]);
  }
});

test('consumers and messages make no difference, nor does a message for another version', async () => {
  const counter = {
    name: 'counter',
    initial: () => ({ count: 0 }),
    commands: {
      add(state: { count: number }, step: number, context: CommandContext) {
        state.count += step;
        context.emit('added', state.count);
      },
    },
  };
  const from = defineMachine({ ...counter, version: 2 });
  const store = memoryStore();
  await using cluster = await testCluster({
    nodes: 1,
    machines: { counter: from },
    backup: { to: store },
  });
  const node = cluster.node();
  await cluster.advance(2_000);
  const ended = new AbortController();
  const consuming = node.consume(from, () => {}, { consumer: 'mails', signal: ended.signal });
  const message = {
    command: 'add',
    key: '',
    input: encodeValue(1),
    timestamp: 0,
    from: '',
    fromHash: 0,
    hash: 0,
    position: 1,
  };
  const positions = [{ endHash: allHashes.endHash, value: 1 }];
  const batch = {
    kind: 'batch',
    service: 'other',
    space: 9,
    positions,
    unsentBytes: 0,
    range: allHashes,
  } as const;
  // The first batch has the journal upgraded, and only the last is run.
  for (const version of [1, 1, 3, 2]) {
    const messages = [{ ...message, firstVersion: version }];
    const data = encodeMessageStep({ ...batch, messages, lastVersion: version });
    await node.replicate(node.partitionOf('', from), messagesType, data);
    await cluster.advance(2_000);
  }
  ended.abort();
  await consuming;
  for (const to of [from, defineMachine({ ...counter, version: 3, previous: from })]) {
    const report = await checkDeployment({ from, to, backup: { from: store } });
    assert.deepEqual([report.commandCount, report.differences], [1, []]);
  }
});
