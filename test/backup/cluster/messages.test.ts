// A node that is restored from a continuous backup finishes the messages that were under way.
// Slow: transfers run for several cuts, and each cut is restored.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { commandsIn } from '../../../src/offline/backup/commands.ts';
import { openSource } from '../../../src/offline/backup/open-backup.ts';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { checkedContents } from '../../../src/offline/backup/source.ts';
import { messagesType } from '../../../src/ports/service-steps.ts';
import { decodeMessageStep } from '../../../src/services/service/message-formats.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { membersOf } from '../../support/backups.ts';
import { audit, bankIn } from '../../support/bank.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { namedCluster } from '../../support/named-cluster.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

const partitions = 3;
/** Senders forget their received messages once per tick, so long ticks leave many unconfirmed. */
const pace = { tickMs: 200, electionTicks: 5 };

/** The transfers that the log of a cut has credited, and those that their senders still keep. */
async function countsAt(from: MemoryStore, at: Date) {
  const [received, forgotten] = [new Set<string>(), new Set<string>()];
  for await (const content of checkedContents((await openSource({ from, at })).source)) {
    if (!('entries' in content)) continue;
    for (const { type, data } of commandsIn(content.copy, content.entries)) {
      const step = type === messagesType ? decodeMessageStep(data) : undefined;
      if (step?.kind === 'forget')
        for (const [position, sender] of step.messages) forgotten.add(`${sender} ${position}`);
      if (step?.kind === 'batch')
        for (const each of step.messages)
          if (each.from !== 'refused' && each.key !== 'refused')
            received.add(`${each.from} ${each.position}`);
    }
  }
  const unconfirmed = [...received].filter((each) => !forgotten.has(each));
  return { receivedCount: received.size, unconfirmedCount: unconfirmed.length };
}

for (const kind of ['memory', 'sqlite'] as const)
  test(`in ${kind}, a restored node runs unsent messages once, and received ones not again`, async () => {
    const [bank, store] = [bankIn(kind), memoryStore()];
    const settings = { ...pace, machines: { bank } };
    await using cluster = await namedCluster(
      { ...settings, backup: { to: store } },
      { partitions },
    );
    const { transfer, all } = cluster.node('a').service(bank);
    // The bases are made before the first transfer, so the log of the backup has all messages.
    await cluster.drive(all());
    await cluster.run(2_000);
    // Slow disks keep messages under way.
    for (const { disk } of cluster.seats.values()) disk.latencyMs = 70;
    const senders = ['k0', 'k1', 'k2', 'k3', 'refused'];
    assert.equal(
      new Set(senders.map((key) => cluster.node('a').partitionOf(key, bank))).size,
      partitions,
    );
    let isOver = false;
    const sending = senders.map(async (from) => {
      for (let count = 0; !isOver; count++) {
        await transfer({ from, to: `k${count % 5}`, amount: from === 'refused' ? 7 : 1 });
        await sleep(cluster.time, 5);
      }
    });
    const times: Date[] = [];
    while (times.length < 3) {
      await cluster.run(1_200);
      times.push(new Date(cluster.time.wallMs()));
    }
    isOver = true;
    await cluster.drive(Promise.all(sending));
    await cluster.run(2_000);

    for (const at of times) {
      await using fresh = nodeCluster({ nodes: 1, partitions, machine: undefined, settings });
      fresh.time.stall(cluster.time.monotonicMs());
      const wal = fresh.seat('a').disk.attach(systemClock);
      await restoreBackup({ from: store, at, wal, nodeId: 'a', members: membersOf(fresh) });
      const restored = (await fresh.open('a')).service(bank);
      await fresh.run(2_000);
      const accounts = await fresh.drive(restored.all());
      assert.deepEqual(audit(accounts), { surplus: 0, faults: [] });
      const sentCount = accounts.flatMap(({ sent }) => Object.values(sent)).reduce((a, b) => a + b);
      const { receivedCount, unconfirmedCount } = await countsAt(store, at);
      assert.ok(receivedCount < sentCount, 'the cut has unsent messages');
      assert.ok(unconfirmedCount > 0, 'the cut has received messages that are sent again');

      await fresh.drive(
        restored.transfer({ from: 'k0', to: 'k1', amount: 1 }, { waitForMessages: true }),
      );
      assert.deepEqual(audit(await fresh.drive(restored.all())), { surplus: 0, faults: [] });
      await fresh.close('a');
    }
    for (const nodeId of cluster.nodeIds) await cluster.close(nodeId);
  });
