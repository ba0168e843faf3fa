// A large session table and a large backup pass through a node in pieces.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sliceBytesMin } from '../../../src/node/replica/sessions/table-format.ts';
import { turnBytesMax } from '../../../src/node-backup/backup.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { opened, write } from '../../support/backups.ts';

const echo = (state: Uint8Array) => (): StateMachine => ({
  apply: (entries) => entries.map(({ data }) => new Uint8Array(data)),
  snapshot: () => state,
  restore() {},
});

test('tickets and results that span several pieces of a snapshot survive a restart (slow)', async () => {
  await using cluster = await opened({
    nodes: 1,
    settings: { stateMachine: echo(Uint8Array.of(1)) },
  });
  const data = Buffer.alloc(2.5 * sliceBytesMin, 'abcdefg');
  const replicate = (options: object) =>
    cluster.drive(cluster.node('a').replicate(1, 'echo', data, options));
  const { ticket = '' } = await replicate({ autoCommit: false });
  await replicate({ idempotencyKey: 'k' });
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.drive(cluster.node('a').close());
  cluster.seat('a').node = undefined;
  const node = await cluster.open('a');
  const again = await replicate({ idempotencyKey: 'k' });
  assert.equal(again.repeated, true);
  for (const { result } of [again, await cluster.drive(node.commit(ticket))])
    assert.ok(data.equals(result as Uint8Array));
});

test('a node has turns during a backup although its store and the receiver never wait (slow)', async () => {
  const stateMachine = echo(new Uint8Array(4 * turnBytesMax));
  await using cluster = await opened({ nodes: 1, settings: { stateMachine } });
  await write(cluster, 'x');
  const node = cluster.node('a');
  const bytesByTurn: number[] = [];
  let isNewTurn = true;
  const receive = async (): Promise<void> => {
    for await (const { byteLength } of node.backup()) {
      if (!isNewTurn) bytesByTurn.push((bytesByTurn.pop() ?? 0) + byteLength);
      else {
        bytesByTurn.push(byteLength);
        isNewTurn = false;
        cluster.seat('a').clock?.defer(() => {
          isNewTurn = true;
        });
      }
    }
  };
  await cluster.drive(receive());
  assert.ok(Math.max(...bytesByTurn) < 1.1 * turnBytesMax, bytesByTurn.join());
});
