// Tickets: entries that are replicated now, and take effect when they are committed or never.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import { ticketLimits } from '../../../src/node/replica/sessions/deduplication.ts';
import type { WriteOptions } from '../../../src/node/shared/api/calls.ts';
import { encodePayload } from '../../../src/node/shared/formats/payload.ts';
import { sessionPayload } from '../../../src/node/shared/formats/session-entries.ts';
import { describeEntry } from '../../../src/offline/inspection.ts';
import { EntryKind, proposedEntry } from '../../../src/raft/types.ts';
import { timestampAfter } from '../../../src/time/timestamp.ts';
import { textsOf, write } from '../../support/backups.ts';
import { counterCluster, keys } from '../../support/counter-cluster.ts';
import { type NodeCluster, text } from '../../support/node-cluster.ts';
import {
  codeOfFailure,
  compactAndRestart,
  ledCluster,
  machineKinds,
} from '../../support/session-cluster.ts';

const later = { autoCommit: false } as const;
const pair = ['p', 'q'].map((value) => ({ type: 'put', data: text(value) }));

async function prepare(cluster: NodeCluster, options: WriteOptions = {}): Promise<string> {
  return (await cluster.drive(cluster.node('b').replicate(1, pair, { ...options, ...later })))
    .ticket;
}

async function decisionAgainst(cluster: NodeCluster, call: Promise<unknown>): Promise<string> {
  const error = await cluster.driveFailure(call);
  assert.ok(isKommanderError(error, 'TICKET_DECIDED'), error);
  return error.details.decision;
}

test('the entries of a ticket take effect at the place of its commit, once', async () => {
  await using cluster = await ledCluster();
  const ticket = await prepare(cluster);
  await write(cluster, 'between');
  const commit = await cluster.drive(cluster.node('c').commit(ticket));
  assert.deepEqual(commit.result, [`${commit.index - 1}:p`, `${commit.index}:q`]);
  assert.deepEqual(await cluster.drive(cluster.node('a').commit(ticket)), {
    ...commit,
    repeated: true,
  });
  assert.equal(await decisionAgainst(cluster, cluster.node('b').rollback(ticket)), 'committed');
  assert.deepEqual(textsOf(cluster, 'b'), ['between', 'p', 'q']);
});

test('of two decisions at once, the first one holds', async () => {
  await using cluster = await ledCluster();
  const ticket = await prepare(cluster);
  const node = cluster.node('a');
  const rollback = node.rollback(ticket);
  assert.equal(await decisionAgainst(cluster, node.commit(ticket)), 'rolledBack');
  await cluster.drive(Promise.all([rollback, node.rollback(ticket)]));
  assert.deepEqual(textsOf(cluster, 'a'), []);
});

test('the next leader rolls a ticket back at its deadline, and forgets it after sessionMs (slow)', async () => {
  await using cluster = await ledCluster({ sessionMs: 1_000 });
  const ticket = await prepare(cluster, { ticketMs: 800 });
  const node = cluster.node('c');
  await cluster.crash('a');
  await cluster.run(700);
  assert.equal((await cluster.drive(node.tickets(1))).length, 1);
  await cluster.run(200);
  assert.deepEqual(await cluster.drive(node.tickets(1)), []);
  assert.equal(await decisionAgainst(cluster, node.commit(ticket)), 'expired');
  await cluster.drive(node.rollback(ticket));
  await cluster.run(1_700);
  assert.equal(await codeOfFailure(cluster, node.commit(ticket)), 'UNKNOWN_TICKET');
  assert.deepEqual(textsOf(cluster, 'c'), []);
});

for (const [kind, options] of Object.entries(machineKinds)) {
  test(`with ${kind}, a ticket outlasts compaction, restarts and a snapshot from the leader (slow)`, async () => {
    await using cluster = await ledCluster({}, options());
    await cluster.crash('c');
    const ticket = await prepare(cluster);
    await cluster.drive(cluster.node('a').commit(await prepare(cluster)));
    await compactAndRestart(cluster);
    const seen: unknown[] = [];
    cluster
      .node('c')
      .on('entryReplicated', ({ entry: { type, data } }) =>
        seen.push({ type, data: new Uint8Array(data) }),
      );
    await cluster.drive(cluster.node('c').commit(ticket));
    assert.deepEqual(seen, pair);
    assert.deepEqual(await cluster.drive(cluster.node('a').tickets(1)), []);
  });
}

test('a node without a replica opens, lists and commits a ticket', async () => {
  await using cluster = await ledCluster();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(100);
  const node = cluster.node('c');
  const options = { ...later, idempotencyKey: 'k' };
  const { ticket, timestamp } = await cluster.drive(node.replicate(1, pair, options));
  assert.equal(await prepare(cluster, options), ticket);
  const deadline = timestampAfter(timestamp, 60_000);
  assert.deepEqual(await cluster.drive(node.tickets(1)), [
    { ticket, timestamp, deadline, entryCount: 2, bytes: 8 },
  ]);
  await cluster.drive(node.commit(ticket));
  assert.deepEqual(textsOf(cluster, 'a'), ['p', 'q']);
});

test('a ticket follows its key through splits and merges, and a split rolls back one without a key (slow)', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('b');
  const prepareAll = () =>
    cluster.drive(
      Promise.all(keys.map((key) => node.route(key).replicate('count', text(key), later))),
    );
  const rounds = [await prepareAll(), await prepareAll()];
  const commitAll = async (round: number): Promise<void> => {
    const commits = await cluster.drive(
      Promise.all((rounds[round] ?? []).map(({ ticket }) => node.commit(ticket))),
    );
    assert.deepEqual(
      commits.map(({ partitionId, result }) => [partitionId, result]),
      keys.map((key) => [node.partitionOf(key), round + 1]),
    );
  };
  const keyless = await prepare(cluster);
  await cluster.drive(node.splitPartition(1));
  assert.equal(await decisionAgainst(cluster, node.commit(keyless)), 'split');
  await commitAll(0);
  await cluster.drive(node.mergePartitions(1, 2));
  await commitAll(1);
  assert.deepEqual(await cluster.drive(node.tickets(1)), []);
});

for (const [count, bytes] of [
  [ticketLimits.ticketsMax, 4],
  [32, ticketLimits.bytesMax / 32],
] as const) {
  test(`a partition has room for ${count} open tickets of ${bytes} bytes (slow)`, async () => {
    await using cluster = await ledCluster({}, { nodes: 1 });
    const node = cluster.node('a');
    const open = () => node.replicate(1, 'put', new Uint8Array(bytes - 3), later);
    const opening = Promise.all(Array.from({ length: count }, open));
    assert.equal(await codeOfFailure(cluster, open()), 'TOO_MANY_TICKETS');
    const [first] = await cluster.drive(opening);
    await cluster.drive(node.rollback(first?.ticket ?? '').then(open));
  });
}

test('what is not the name of a ticket is refused', async () => {
  await using cluster = await ledCluster({}, { nodes: 1 });
  for (const ticket of ['', 'order-1', 't1-2-3-4294967296', { ticket: 't1-2-3' }])
    await assert.rejects(cluster.node('a').commit(ticket as string), { code: 'INVALID_ARGUMENT' });
});

test('a ticket can be committed before the leader has applied it', async () => {
  const gate = Promise.withResolvers<void>();
  await using cluster = await ledCluster(
    {},
    { machine: (nodeId) => ({ apply: () => (nodeId === 'a' ? gate.promise : undefined) }) },
  );
  await prepare(cluster);
  await cluster.drive(cluster.node('b').replicate(1, pair));
  const commit = cluster.node('b').commit(await prepare(cluster, { idempotencyKey: 'k' }));
  cluster.time.setTimer(50, gate.resolve);
  assert.equal((await cluster.drive(commit)).repeated, false);
});

test('the inspection of a log says what became of a ticket', () => {
  const content = {
    kind: 'decide',
    ticket: 't1-2-3',
    decision: 'committed',
    isBatch: true,
    commands: pair,
  } as const;
  const entry = proposedEntry(EntryKind.normal, encodePayload(sessionPayload(content)));
  assert.equal(
    describeEntry({ ...entry, index: 4, term: 1 }).data,
    'decide t1-2-3 committed: put p, put q',
  );
});
