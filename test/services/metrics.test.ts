// What the metrics and the overview tell of services.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type KommanderNode } from '../../src/index.ts';
import { meteredNamesMax } from '../../src/node/shared/telemetry/operations.ts';
import { timedPerTick } from '../../src/node/shared/telemetry/probes.ts';
import { nodeCluster } from '../support/node-cluster.ts';
import { portCluster } from '../support/real-nodes.ts';
import { laterMs, shows } from '../support/sqlite-shows.ts';

const door = defineMachine({
  initial: () => ({}),
  commands: {
    knock(_state, answer: string, { refuse }) {
      if (answer === 'bug') throw new TypeError('a mistake');
      return answer === 'no' ? refuse('CLOSED') : answer;
    },
    rare() {},
  },
  queries: { look: () => 1 },
});

/** The values by their labels. That of a histogram is its count. */
function series(node: KommanderNode, name: string): Record<string, number | undefined> {
  const { points = [] } =
    node.metrics().find((it) => it.name === `kommander.service.${name}`) ?? {};
  return Object.fromEntries(
    points
      .map(({ attributes, value, buckets }) => {
        const labels = Object.values(attributes).slice(1).join(' ');
        return [labels, buckets?.at(-1)?.count ?? value] as const;
      })
      .filter(([, value]) => value > 0),
  );
}

async function knockAll(node: KommanderNode): Promise<void> {
  const { knock, look } = node.service(door);
  await knock('yes');
  await knock.attempt('no');
  await assert.rejects(knock('bug'));
  await assert.rejects(knock('late', { signal: AbortSignal.abort() }));
  await look();
}

const counted = {
  'door knock succeeded': 1,
  'door knock refused': 1,
  'door knock bug': 1,
  'door knock failed': 1,
  'door look succeeded': 1,
};

test('calls are counted by name and outcome, and a rare one is timed beside a burst', async () => {
  await using cluster = nodeCluster({
    nodes: 1,
    machine: undefined,
    settings: { machines: { door } },
  });
  await cluster.openAll();
  const node = cluster.node('a');
  await cluster.drive(knockAll(node));
  assert.deepEqual(series(node, 'calls'), counted);
  assert.deepEqual(series(node, 'call.duration'), { 'door knock': 2, 'door look': 1 });
  await cluster.run(1_000);
  const { knock, rare } = node.service(door);
  await cluster.drive(Promise.all([...Array.from({ length: 50 }, () => knock('yes')), rare()]));
  assert.equal(series(node, 'calls')['door knock succeeded'], 51);
  assert.deepEqual(series(node, 'call.duration'), {
    'door knock': 2 + timedPerTick,
    'door rare': 1,
    'door look': 1,
  });
});

test('the names of a machine that have series of their own are bounded', async () => {
  const names = Array.from({ length: meteredNamesMax + 9 }, (_, at) => `c${at}`);
  const commands = Object.fromEntries(names.map((name) => [name, () => {}]));
  const wide = defineMachine({ initial: () => ({}), commands });
  await using cluster = nodeCluster({
    nodes: 1,
    machine: undefined,
    settings: { machines: { wide } },
  });
  await cluster.openAll();
  const node = cluster.node('a');
  await cluster.drive(Promise.all(Object.values(node.service(wide)).map((call) => call())));
  const calls = series(node, 'calls');
  assert.equal(Object.keys(calls).length, meteredNamesMax + 1);
  assert.equal(calls['wide _OTHER succeeded'], 9);
});

test('version, size and timers count each partition once, through a split (slow)', async () => {
  await using cluster = nodeCluster({
    nodes: 2,
    machine: undefined,
    settings: { machines: { shows } },
  });
  await cluster.openAll();
  const node = cluster.node('a');
  const { open, later } = node.service(shows);
  const overview = async () => (await cluster.drive(node.overview())).services?.[0];
  const set = (show: string) => cluster.drive(later({ show, seats: 1 }));
  await cluster.drive(open('a'));
  await set('a');
  assert.equal((await overview())?.timers.count, 1);
  for (const show of 'abcdef') await set(show);
  assert.equal((await overview())?.timers.count, 6);
  await cluster.drive(node.splitPartition(shows));
  const { stateBytes = 0, timers, ...rest } = (await overview()) ?? {};
  assert.deepEqual(rest, {
    machine: 'shows',
    versions: [1],
    partitionCount: 2,
    unreportedCount: 0,
    consumers: [],
  });
  assert.equal(timers?.count, 6);
  assert.ok(Number(timers.dueInMs) <= laterMs);
  assert.ok(stateBytes > 4_096);
  assert.deepEqual(
    ['version', 'size', 'timers'].map((name) => series(node, name).shows),
    [1, stateBytes, 6],
  );
  await cluster.run(2 * laterMs);
  // Only one of the shows was opened.
  assert.deepEqual((await overview())?.timers, { count: 0, dueInMs: undefined, failedCount: 5 });
  assert.deepEqual(series(node, 'failed_timers'), { shows: 5 });
});

test('a node in a worker thread counts the calls of its application (slow)', async () => {
  await using cluster = await portCluster({ a: { machines: { door }, worker: true } });
  const node = cluster.node('a');
  await knockAll(node);
  assert.deepEqual(series(node, 'calls'), counted);
  const { nodes, services } = await node.overview();
  assert.equal(nodes[0]?.report?.meters.services?.[0]?.outcomes.refused, 1);
  assert.deepEqual(services?.[0]?.versions, [1]);
});
