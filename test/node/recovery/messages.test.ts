// Messages and runs after the loss of a quorum. The node c survives, and has missed the last
// entries of one partition.
// Slow: each test has two clusters.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeOptions } from '../../../src/index.ts';
import { lossLimits } from '../../../src/offline/recovery/messages.ts';
import type { OldStore } from '../../../src/offline/recovery/survivors.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { shardOf } from '../../../src/workflows/service/state.ts';
import { audit, bankIn } from '../../support/bank.ts';
import { loseAppends } from '../../support/lost-appends.ts';
import { bank, driven, machines, pass, type Transfer } from '../../support/moving-bank.ts';
import { namedCluster } from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

const waiting = { waitForMessages: true };

/** From now on, c gets no entries of the partition. */
async function cutOff(cluster: NodeCluster, partitionId: number): Promise<void> {
  await cluster.run(electionMs);
  loseAppends(
    cluster,
    (append) => append.to === 'c' && append.partitionId === partitionId && append.hasEntries,
  );
}

async function recovered(cluster: NodeCluster, settings: Partial<NodeOptions>) {
  await pass(cluster, 3 * electionMs);
  const fresh = nodeCluster({ nodes: 1, machine: undefined, settings });
  const recovery = await recoverInto(fresh, await storesOf(cluster, 'c'));
  return Object.assign(fresh, { recovery, list: recovery.unsettledMessages });
}

/** A bank in two partitions. `k0` is in that of `lostId`, and `kept` in the other. */
async function splitBank(kind: 'memory' | 'sqlite') {
  const own = bankIn(kind);
  const cluster = await namedCluster({ machines: { bank: own } });
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(own));
  const lostId = node.partitionOf('k0', own);
  const keys = Array.from({ length: 8 }, (_, at) => `k${at}`);
  const kept = keys.find((key) => node.partitionOf(key, own) !== lostId) ?? '';
  const transfer = (from: string, to: string, amount: number) =>
    cluster.drive(node.service(own).transfer({ from, to, amount }, waiting));
  await transfer('k0', kept, 1);
  await transfer(kept, 'k0', 1);
  await cluster.makeLeader('a', lostId);
  return Object.assign(cluster, { own, lostId, kept, transfer });
}

for (const kind of ['memory', 'sqlite'] as const)
  test(`in ${kind}, a lost message and a lost answer are shown, and kept for a retry`, async () => {
    await using cluster = await splitBank(kind);
    const { own, kept, transfer } = cluster;
    await cutOff(cluster, cluster.lostId);
    await transfer(kept, 'k0', 2);
    await transfer('k0', kept, 7);
    // This refusal and its refund are both of the other side, and leave nothing to settle.
    await transfer(kept, 'k0', 14);
    await using fresh = await recovered(cluster, { machines: { bank: own } });
    assert.deepEqual(
      fresh.list.map(({ lost, command, input = '' }) => [
        lost,
        command,
        (JSON.parse(input) as { amount: number }).amount,
      ]),
      [
        ['receipt', 'receive', 2],
        ['sending', 'receive', 7],
        ['receipt', 'refund', 7],
      ],
    );
    assert.match(JSON.stringify(fresh.recovery.warnings), /amount\W+2.*you can retry it/);
    const node = fresh.node('a');
    await fresh.drive(node.service(own).all());
    const failed = await fresh.drive(node.failedMessages(own));
    assert.deepEqual(
      failed.map(({ command, refusal }) => `${command} ${refusal.code}`),
      ['receive LOST_IN_RECOVERY', 'refund LOST_IN_RECOVERY'],
    );
    for (const { id } of failed) await fresh.drive(node.retryFailedMessage(own, id));
    await fresh.run(3 * electionMs);
    // The 7 that were refunded are those whose debit the list calls lost.
    assert.deepEqual(audit(await fresh.drive(node.service(own).all())), { surplus: 7, faults: [] });
  });

test('a plan lists only so many messages, and says that there are more', async (t) => {
  const usual = { ...lossLimits };
  t.after(() => Object.assign(lossLimits, usual));
  Object.assign(lossLimits, { countMax: 1 });
  await using cluster = await splitBank('memory');
  await cutOff(cluster, cluster.lostId);
  for (const amount of [2, 3]) await cluster.transfer(cluster.kept, 'k0', amount);
  await using fresh = await recovered(cluster, { machines: { bank: cluster.own } });
  assert.equal(fresh.list.length, 1);
  assert.match(JSON.stringify(fresh.recovery.warnings), /that the plan cannot list/);
});

test('what a deposed leader has written in vain is left out, and hides no lost message', async () => {
  await using cluster = await splitBank('memory');
  const { own, kept, lostId } = cluster;
  await cluster.makeLeader('c', lostId);
  await cluster.makeLeader('a', cluster.node('a').partitionOf(kept, own));
  await cluster.run(3 * electionMs);
  cluster.isolate(['c']);
  const vain = cluster
    .node('c')
    .service(own)
    .transfer({ from: 'k0', to: kept, amount: 100 }, { retry: false });
  vain.catch(() => {});
  const isDeposed = (): boolean => ['a', 'b'].some((id) => cluster.node(id).isLeader(lostId));
  await cluster.until(isDeposed, 'another node leads', 20 * electionMs);
  await cluster.transfer('k0', kept, 2);
  const keptId = cluster.node('a').partitionOf(kept, own);
  const [a, c] = (await storesOf(cluster, 'ac')) as [OldStore, OldStore];
  // As if c had then caught up with the other partition alone.
  const store: OldStore = {
    path: 'c',
    snapshots: {
      open: (...given) => c.snapshots.open(...given).catch(() => a.snapshots.open(...given)),
    },
    async *items(only) {
      for (const source of [c, a])
        for await (const item of source.items(only))
          if (('partitionId' in item && item.partitionId === keptId) === (source === a)) yield item;
    },
  };
  const settings = { machines: { bank: own } };
  await using fresh = nodeCluster({ nodes: 1, machine: undefined, settings });
  const { unsettledMessages } = await recoverInto(fresh, [store]);
  assert.deepEqual(
    unsettledMessages.map(({ lost }) => lost),
    ['sending'],
  );
  await fresh.run(3 * electionMs);
  assert.equal(audit(await fresh.drive(fresh.node('a').service(own).all())).surplus, 2);
});

const pay = defineWorkflow({ name: 'pay', concurrency: 1 }, async (flow, transfer: Transfer) => {
  await flow.call('debit', bank.commands.debit, transfer);
  if (transfer.to === 'approver') await flow.waitFor('approved');
});
const transfer = { from: 'ada', to: 'bob', cents: 100 };

/** The bank and the runs have a partition each, which a leads. */
async function withRuns(settings: Partial<NodeOptions> = {}) {
  const cluster = await namedCluster({ machines, ...settings });
  const node = cluster.node('a');
  const flows = openWorkflows(node);
  flows.work([pay]);
  await driven(cluster, flows.run(pay, { ...transfer, cents: 0 }));
  const [bankId, runsId] = [node.partitionOf('', bank), node.partitionOf('', workflowMachine)];
  for (const id of [bankId, runsId]) await cluster.makeLeader('a', id);
  return Object.assign(cluster, { flows, bankId, runsId });
}

/** c stores the call of the run `order`, and misses its reply. */
async function loseReply(cluster: Awaited<ReturnType<typeof withRuns>>): Promise<void> {
  const { flows, runsId } = cluster;
  let hasReply = false;
  cluster.network.dropWhen(({ to, frame }) =>
    frame.items.some((item) => {
      if (to !== 'c' || item.kind !== 'raft' || item.partitionId !== runsId) return false;
      const entries = item.message.type === 'appendEntries' ? item.message.entries : [];
      hasReply ||= entries.some(({ bytes, start, end }) =>
        Buffer.from(bytes.subarray(start, end)).includes('"command":"reply","key":"workflows:'),
      );
      return hasReply && entries.length > 0;
    }),
  );
  await driven(cluster, flows.run(pay, transfer, { id: 'order' }));
  await pass(cluster, electionMs);
}

async function recoveredRuns(cluster: Awaited<ReturnType<typeof withRuns>>) {
  await driven(cluster, cluster.flows.close({ timeoutMs: 0 }));
  const fresh = await recovered(cluster, { machines });
  const node = fresh.node('a');
  const flows = openWorkflows(node);
  flows.work([pay]);
  const sum = () => driven(fresh, node.service(bank).sum());
  const summaries = async (): Promise<string> => {
    await pass(fresh, 2_000);
    return (await driven(fresh, node.explain())).findings.map(({ summary }) => summary).join();
  };
  return Object.assign(fresh, { flows, sum, summaries });
}

test('a run whose reply is lost goes on with it, and has paid once', async () => {
  await using cluster = await withRuns();
  await loseReply(cluster);
  await using fresh = await recoveredRuns(cluster);
  assert.partialDeepStrictEqual(fresh.list, [
    { lost: 'receipt', command: 'reply', run: 'pay/order' },
  ]);
  await driven(fresh, fresh.flows.result(pay, 'order'));
  assert.equal(await fresh.sum(), -100);
  assert.doesNotMatch(await fresh.summaries(), /has runs/);
});

test('a run whose lost reply only a snapshot has is a finding until it is cancelled', async () => {
  await using cluster = await withRuns({ trailingEntries: 0 });
  await loseReply(cluster);
  await cluster.drive(cluster.node('a').checkpoint(cluster.bankId));
  await using fresh = await recoveredRuns(cluster);
  assert.match(JSON.stringify(fresh.recovery.warnings), /that the plan cannot list/);
  assert.match(await fresh.summaries(), /"pay" has runs that wait for something that a recovery/);
  const listed = await driven(fresh, fresh.flows.list({ unsettled: true }));
  assert.partialDeepStrictEqual(listed, [{ id: 'order', waitsFor: 'debit', isUnsettled: true }]);
  await driven(fresh, fresh.flows.cancel(pay, 'order', { force: true }));
  assert.doesNotMatch(await fresh.summaries(), /a recovery/);
});

test('a call whose effect is lost is shown with its input and run, although it was answered', async () => {
  await using cluster = await withRuns();
  await cutOff(cluster, cluster.bankId);
  await driven(cluster, cluster.flows.run(pay, transfer, { id: 'order' }));
  await using fresh = await recoveredRuns(cluster);
  assert.partialDeepStrictEqual(fresh.list, [
    { lost: 'receipt', receiver: 'bank', input: JSON.stringify(transfer), run: 'pay/order' },
  ]);
  assert.equal(await fresh.sum(), 0);
  const [failed] = await fresh.drive(fresh.node('a').failedMessages(bank));
  await fresh.drive(fresh.node('a').retryFailedMessage(bank, failed?.id ?? ''));
  assert.doesNotMatch(await fresh.summaries(), /failed/);
  assert.equal(await fresh.sum(), -100);
});

test('a run that is lost does not keep its place under a limit of concurrency', async () => {
  await using cluster = await withRuns();
  const node = cluster.node('a');
  await driven(cluster, node.splitPartition(workflowMachine));
  const partitionOf = (subject: string) => node.partitionOf(shardOf(subject), workflowMachine);
  const ids = Array.from({ length: 8 }, (_, at) => `${at}`);
  const id = ids.find((each) => partitionOf(`pay/${each}`) !== partitionOf('pay/-')) ?? '';
  await cluster.makeLeader('a', partitionOf(`pay/${id}`));
  await cluster.makeLeader('b', partitionOf('pay/-'));
  await cutOff(cluster, partitionOf(`pay/${id}`));
  await driven(cluster, cluster.flows.start(pay, { ...transfer, to: 'approver' }, { id }));
  await using fresh = await recoveredRuns(cluster);
  assert.partialDeepStrictEqual(fresh.list, [
    { lost: 'sending', command: 'enter', run: `pay/${id}` },
  ]);
  await driven(fresh, fresh.flows.run(pay, transfer));
});

test('a run that may have lost a signal is a finding until an operator has looked at it', async () => {
  await using cluster = await withRuns();
  const given = { ...transfer, to: 'approver' };
  await driven(cluster, cluster.flows.start(pay, given, { id: 'order' }));
  await pass(cluster, 3 * electionMs);
  await cutOff(cluster, cluster.runsId);
  await driven(cluster, cluster.flows.signal(pay, 'order', 'approved'));
  await using fresh = await recoveredRuns(cluster);
  assert.match(await fresh.summaries(), /"pay" has runs that wait for something that a recovery/);
  assert.equal(await driven(fresh, fresh.flows.retry(pay, 'order')), true);
  assert.doesNotMatch(await fresh.summaries(), /has runs/);
  await driven(fresh, fresh.flows.signal(pay, 'order', 'approved'));
  await driven(fresh, fresh.flows.result(pay, 'order'));
});
