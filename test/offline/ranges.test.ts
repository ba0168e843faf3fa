// `kommander wal` on the stores of nodes whose partitions were split, merged, removed and moved
// away.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { utf8Text } from '../../src/base/bytes.ts';
import { storedData } from '../../src/node/shared/state-stream.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { KeyKind, partitionKey } from '../../src/wal/rocksdb/keys.ts';
import { fileSnapshots, finishedFacts } from '../../src/wal/snapshots/snapshot-files.ts';
import { openNode } from '../../src/whole-node/node.ts';
import { runCommand } from '../support/command-line.ts';
import { counterCluster, counters, keys } from '../support/counter-cluster.ts';
import { electionMs, type Seat, text } from '../support/node-cluster.ts';
import { openerOf, tamper } from '../support/stored-directory.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

async function wal(...parameters: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCommand(['wal', ...parameters]);
  assert.equal(code, 0, stdout + stderr);
  return stdout;
}

/** Writes what a node has written in memory to a real store. */
async function store({ disk }: Seat, path: string): Promise<void> {
  const target = openerOf('segment')(path);
  await target.open();
  for (const batch of disk.batches) await target.write({ ...batch, sync: false });
  const snapshots = fileSnapshots(disk.files);
  for (const { name, isFinished } of await snapshots.list()) {
    if (!isFinished) continue;
    const facts = await finishedFacts(disk.files, name);
    const writer = await target.snapshots.create(name);
    await writer.append(
      await storedData(await snapshots.open(name, facts), { offset: 0, ...facts }).bytes(),
    );
    await writer.finish();
  }
  await target.close();
}

test('a store with retired, released, sealed and split partitions is shown, verified and converted (slow)', async (t) => {
  await using cluster = await counterCluster({ partitions: 3 });
  const node = cluster.node('a');
  await cluster.countAll('a');
  await cluster.drive(node.mergePartitions(2, 1));
  for (const id of [3, 2]) await cluster.drive(node.splitPartition(id));
  await cluster.drive(node.setMembers({ a: 'none' }, { partitions: [4] }));
  await cluster.check();
  for (const id of ['b', 'c']) cluster.seat(id).disk.snapshotState = 'full';
  await cluster.driveFailure(node.mergePartitions(5, 3, { timeoutMs: 3 * electionMs }));
  const directory = temporaryDirectory(t);
  let path = join(directory, 'first');
  await store(cluster.seat('a'), path);

  for (const engine of ['sqlite', 'segment', 'rocksdb']) {
    await wal('convert', path, join(directory, engine), '--engine', engine);
    path = join(directory, engine);
    assert.match(await wal('verify', path), /the store is intact/);
    assert.match(
      await wal('inspect', path),
      /\nremoved or merged: 1\nmoved to other nodes: 4\nsealed for a merge: 3 into 5\n$/,
    );
  }
  assert.match(await wal('inspect', path, '--output', 'json'), /"name":"p5-i\d+-t\d+-split"/);
  const entriesOf = (id: number): Promise<string> =>
    wal('inspect', path, '--partition', `${id}`, '--count', '100');
  assert.match(
    await entriesOf(0),
    /_map .* "merge: targetId 2, sourceId 1"\n.* "advance: version 1, phase aligning"/,
  );
  assert.match(
    await entriesOf(2),
    /_range .* "merge: hashes 0 … \d+ go from partition 1 to 2, version 1"/,
  );

  const { endpoint: listen } = cluster.seat('a');
  await using opened = await openNode({
    ...{ nodeId: 'a', listen, join: [cluster.seat('b').endpoint], stateMachine: counters },
    wal: openerOf('rocksdb')(path),
    transport: memoryNetwork().transport(),
  });
  const key = keys.find((each) => opened.partitionOf(each) === 5) ?? '';
  const { answer } = await opened.query(5, text(key), { consistency: 'local' });
  assert.equal(utf8Text(answer), '1');
  await opened.close();

  await tamper(path, { key: partitionKey(KeyKind.hardState, 5), value: undefined });
  const { stdout } = await runCommand(['wal', 'verify', path]);
  assert.match(stdout, /damaged: partition 5: there is no hard state/);
});
