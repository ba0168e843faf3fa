// Who sends a snapshot: the leader, or another member that has the same bytes, when the leader is
// told to spare itself.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fakeMember } from '../../support/fake-member.ts';
import { electionMs, type NodeCluster } from '../../support/node-cluster.ts';
import {
  damage,
  leaveBehind,
  pieceBytes,
  reported,
  slow,
  storedNames,
  watched,
} from '../../support/snapshot-cluster.ts';

const sparing = { snapshotsFrom: 'followers' } as const;

test('a leader that spares itself sends nothing: a member with the same bytes does (slow)', async () => {
  const pieces = 30;
  const all = watched(pieces, sparing);
  await using cluster = all.cluster;
  await cluster.openAll();
  await leaveBehind(cluster);
  await cluster.open('c');
  await cluster.converge();
  assert.equal(all.machines.get('c')?.restoreCount, 1);
  assert.equal(all.machines.get('c')?.count, 4);
  assert.deepEqual([...all.piecesFrom], [['b', pieces]]);
  assert.ok(reported(cluster, 'b', 'snapshot-served'));
});

test('where the other member has other bytes, the leader sends its own (slow)', async () => {
  const pieces = 30;
  const all = watched(pieces, sparing);
  await using cluster = all.cluster;
  await cluster.openAll();
  const machine = all.machines.get('b');
  assert.ok(machine !== undefined);
  machine.snapshot = () => new Uint8Array(pieces * pieceBytes).fill(99);
  await leaveBehind(cluster);
  await cluster.open('c');
  await cluster.converge();
  assert.equal(all.machines.get('c')?.count, 4);
  assert.deepEqual([...all.piecesFrom], [['a', pieces]]);
  assert.equal(all.seen.announced, 1, 'it was told at once that b has none of it');
});

for (const [how, part] of [
  ['goes', (cluster: NodeCluster) => cluster.crash('b')],
  ['has damaged bytes', (cluster: NodeCluster) => damage(cluster, 'b', 25 * (pieceBytes + 8))],
] as const) {
  test(`when the other member ${how} in the middle, the leader sends what is missing (slow)`, async () => {
    const pieces = 60;
    const all = watched(pieces, { ...sparing, ...slow });
    await using cluster = all.cluster;
    await cluster.openAll();
    await leaveBehind(cluster);
    await cluster.open('c');
    await cluster.until(() => all.seen.pieces >= 10, 'some of it is sent');
    await part(cluster);
    await cluster.until(() => all.machines.get('c')?.restoreCount === 1, 'c has it');
    const { a = 0, b = 0 } = Object.fromEntries(all.piecesFrom);
    assert.ok(b >= 10 && a >= 20 && a + b <= pieces + 8, `${b} and ${a} pieces`);
    assert.equal(all.machines.get('c')?.count, 4);
  });
}

test('a member sends 32 pieces of what it is asked for at one time, and nothing that it does not have (slow)', async () => {
  const pieces = 20;
  const { cluster, piecesFrom, sent } = watched(pieces);
  await using _ = cluster;
  await cluster.openAll();
  await leaveBehind(cluster);
  await cluster.open('c');
  await cluster.converge();
  const { snapshot } = sent[0] ?? assert.fail('a sent pieces');
  const c = await fakeMember(cluster, 'c');
  const request = {
    kind: 'snapshotPieceRequest',
    partitionId: 1,
    snapshot,
    to: 'c',
    offset: 0,
  } as const;
  for (let count = 0; count < 20; count++) {
    c.say('b', { ...request, snapshot: { ...snapshot, index: snapshot.index + 1 } });
    c.say('b', { ...request, offset: snapshot.byteLength });
    c.say('b', { ...request, to: 'b' });
    c.say('b', { ...request, to: 'nobody' });
  }
  await cluster.run(electionMs / 2);
  assert.equal(piecesFrom.get('b'), undefined);
  for (let count = 0; count < 20; count++) c.say('b', request);
  await cluster.run(electionMs / 2);
  assert.equal(piecesFrom.get('b'), 1, 'a piece that is waiting already is sent once');
  for (let count = 0; count < 50; count++) c.say('b', { ...request, offset: count });
  await cluster.run(3 * electionMs);
  assert.equal(piecesFrom.get('b'), 1 + 32);
});

for (const [sender, settings] of [
  ['a', {}],
  ['b', sparing],
] as const) {
  test(`node ${sender} keeps a superseded snapshot until the read of an ended transfer is over (slow)`, async () => {
    const { cluster } = watched(2, settings);
    await using _ = cluster;
    await cluster.openAll();
    const seat = cluster.seat(sender);
    const slowOpen = Promise.withResolvers<void>();
    let isOpening = false;
    await cluster.restart(sender, {
      get wal() {
        assert.ok(seat.clock !== undefined);
        const inner = seat.disk.attach(seat.clock);
        const open: typeof inner.snapshots.open = async (name, expected) => {
          isOpening = true;
          await slowOpen.promise;
          return inner.snapshots.open(name, expected);
        };
        return { ...inner, snapshots: { ...inner.snapshots, open } };
      },
    });
    await leaveBehind(cluster);
    await cluster.open('c');
    await cluster.until(() => isOpening, 'the transfer opens the snapshot');
    const [old] = await storedNames(cluster, sender);
    await cluster.crash('c');
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(3 * electionMs);
    const kept = await storedNames(cluster, sender);
    assert.equal(kept.length, 2);
    slowOpen.resolve();
    await cluster.run(electionMs);
    assert.equal(reported(cluster, sender, 'snapshot-not-read'), false);
    assert.deepEqual(
      await storedNames(cluster, sender),
      kept.filter((name) => name !== old),
    );
  });
}
