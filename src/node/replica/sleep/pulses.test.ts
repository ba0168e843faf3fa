// What pulses do with notices that are many, lost, repeated or late. Whole clusters sleep in
// test/node/partitions/sleeping-partitions.test.ts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ledCluster, stateOf } from '../../../../test/support/core-cluster.ts';
import { connect, layersOf } from '../../../../test/support/layers.ts';
import { decode, encode } from '../../../base/codec.ts';
import type { PulseItem } from '../../../ports/transport.ts';
import type { Partition } from '../state/partition.ts';
import { type Notice, newQuiescence } from '../state/sleep.ts';
import { handlePulse, noticesCodec, noticesMax, reviewExchanges, sendPulses } from './pulses.ts';
import { reviewSleep } from './sleeping.ts';

/** Node "b", which follows "a" in partition 1. */
async function follower() {
  const raft = stateOf(ledCluster(), 2);
  const partition = { id: 1, raft, quiescence: newQuiescence(), membership: {} } as Partition;
  const { host, sent } = await layersOf({
    nodeId: 'b',
    members: ['a', 'b'],
    electionTicks: 10,
    heartbeatTicks: 1,
  });
  host.replicas.partitions.clear();
  host.replicas.partitions.set(1, partition);
  connect(host, 'a');
  reviewExchanges(host.replicas);
  return {
    host,
    partition,
    isAsleep: () => partition.quiescence.sleep !== undefined,
    asleep: (number: number, partitionId = 1): Notice => ({
      number,
      partitionId,
      asleepAt: { term: raft.currentTerm, index: raft.log.lastIndex },
    }),
    hear: (notices: readonly Notice[], fields: Partial<PulseItem> = {}) => {
      const pulse = {
        startedAt: 20,
        heardStartedAt: host.node.startedAt,
        receivedNumber: 0,
        ...fields,
      };
      handlePulse(host.replicas, 'a', {
        kind: 'pulse',
        bytes: encode(noticesCodec, notices),
        ...pulse,
      });
    },
    told: () => {
      sendPulses(host.replicas);
      host.peers.outbox.flush();
      return sent
        .splice(0)
        .flatMap(({ item }) => (item.kind === 'pulse' ? decode(noticesCodec, item.bytes) : []));
    },
  };
}

const awake = (number: number): Notice => ({ number, partitionId: 1, asleepAt: undefined });

test('notices have the documented bytes', () => {
  const notices = [{ number: 9, partitionId: 4, asleepAt: { term: 2, index: 7 } }, awake(10)];
  assert.deepEqual([...encode(noticesCodec, notices)], [2, 9, 4, 1, 2, 7, 10, 1, 0]);
});

test('a notice that comes after a later one is ignored', async () => {
  const { hear, asleep, isAsleep, told } = await follower();
  hear([asleep(1)]);
  assert.ok(isAsleep());
  hear([awake(2)]);
  hear([asleep(1)]);
  assert.ok(!isAsleep());
  assert.deepEqual(told(), []);
});

test('a restart of the leader ends the sleep, and pulses from or for an earlier start begin none', async () => {
  const { hear, asleep, isAsleep } = await follower();
  hear([asleep(5)]);
  hear([], { startedAt: 30 });
  assert.ok(!isAsleep());
  hear([asleep(6)]);
  assert.ok(!isAsleep());
  hear([asleep(1)], { startedAt: 30, heardStartedAt: 40 });
  assert.ok(!isAsleep());
  hear([asleep(1)], { startedAt: 30 });
  assert.ok(isAsleep());
});

test('a replica that stops in its sleep says so, until that is confirmed', async () => {
  const { host, partition, hear, asleep, told } = await follower();
  hear([asleep(1)]);
  Object.assign(partition, { stopError: new Error('its log is damaged') });
  reviewSleep(host.replicas, partition);
  assert.deepEqual([...told(), ...told()], [awake(1), awake(1)]);
  hear([], { receivedNumber: 1 });
  assert.deepEqual(told(), []);
});

test('a sleep in unknown partitions is refused, in pulses of a limited size', async () => {
  const { hear, asleep, told } = await follower();
  const notices = Array.from({ length: noticesMax + 1 }, (_, at) => asleep(at + 1, at + 2));
  hear(notices.slice(0, 1));
  hear(notices.slice(1));
  assert.equal(told().length, noticesMax);
  hear([], { receivedNumber: noticesMax });
  assert.deepEqual(told(), [{ ...notices.at(-1), asleepAt: undefined }]);
});
