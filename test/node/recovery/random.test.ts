// Clusters that split, merge, move replicas and lose links are stopped at a random moment, and
// recovered from random nodes. What the survivors have is found without the code under test: every
// write has a string that can be seen on their disks.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { type Random, seededRandom } from '../../../src/base/random.ts';
import { describeBase } from '../../../src/offline/inspection.ts';
import { type OldStore, snapshotPieces } from '../../../src/offline/recovery/survivors.ts';
import { payloadOf } from '../../../src/raft/types.ts';
import { joinAll } from '../../support/changing-cluster.ts';
import { type Counters, counters } from '../../support/counter-cluster.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { copyingCounters, recoverInto, storesOf } from '../../support/recovered-cluster.ts';
import { seedsOf, sized } from '../../support/test-size.ts';

function machineOf(seed: number): Counters {
  return seed % 2 === 0 ? counters() : copyingCounters();
}

function ignore(error: unknown): void {
  if (!isKommanderError(error)) throw error;
}

/** @returns the keys whose one write was acknowledged */
async function live(cluster: NodeCluster, random: Random): Promise<Set<string>> {
  const pick = <Item>(items: readonly Item[]): Item =>
    must(items[random.below(items.length)], 'there is one');
  const acknowledged = new Set<string>();
  await cluster.openAll();
  await cluster.leader(0);
  for (const { disk } of cluster.seats.values()) disk.latencyMs = random.below(4);
  for (let step = 20 + random.below(sized(40, 200)); step > 0; step--) {
    const node = cluster.node(pick(cluster.nodeIds));
    const key = `<w${step}>`;
    const written = node
      .route(key)
      .replicate('count', text(key), step % 5 === 0 ? { idempotencyKey: `key ${step}` } : {});
    written.then(() => acknowledged.add(key), ignore);
    const ids = node.partitionIds().slice(1);
    const { disk, nodeId } = cluster.seat(pick(cluster.nodeIds));
    const actions: (() => unknown)[] = [
      () => node.splitPartition(pick(ids)),
      () => node.mergePartitions(pick(ids), pick(ids)),
      () => node.mergePartitions(pick(ids), pick(ids)),
      () => node.checkpoint(pick([0, ...ids])),
      () => node.setPlacement(pick(ids), { replicationFactor: 1 + random.below(3) }),
      () =>
        random.below(4) === 0 &&
        node.setMembers({ [nodeId]: pick(['voter', 'learner', 'none'] as const) }),
      () => (random.below(2) === 0 ? cluster.isolate([nodeId]) : cluster.network.heal()),
      () => Object.assign(disk, { snapshotState: pick(['good', 'good', 'full']) }),
    ];
    Promise.resolve(actions[random.below(3 * actions.length)]?.()).catch(ignore);
    await cluster.run(random.below(20) === 0 ? 200 : random.below(8));
  }
  for (const { disk } of cluster.seats.values()) disk.snapshotState = 'good';
  return acknowledged;
}

/** The keys in the logs, and in the snapshots that they begin with. */
async function keysOn(store: OldStore): Promise<string[]> {
  const pieces: Uint8Array[] = [];
  let firstIndex = 0;
  for await (const item of store.items()) {
    if (item.kind === 'run')
      pieces.push(...item.entries.filter(({ index }) => index >= firstIndex).map(payloadOf));
    if (item.kind !== 'base') continue;
    const { snapshot, isReleased } = describeBase(item.partitionId, item.base);
    firstIndex = isReleased ? Infinity : item.base.index + 1;
    if (snapshot !== undefined)
      for await (const piece of snapshotPieces(store, snapshot)) pieces.push(piece);
  }
  return (
    Buffer.concat(pieces)
      .toString('latin1')
      .match(/<w\d+>/g) ?? []
  );
}

async function play(seed: number): Promise<void> {
  const random = seededRandom(seed);
  const settings = { balance: random.below(2) === 0 };
  await using old = nodeCluster({
    seed,
    settings,
    nodes: 3 + random.below(3),
    partitions: 2,
    machine: () => machineOf(seed),
  });
  const acknowledged = await live(old, random);
  const stores = await storesOf(
    old,
    old.nodeIds.filter(() => random.below(2) === 0).join('') || 'a',
  );
  const surviving = new Set((await Promise.all(stores.map(keysOn))).flat());

  const machines = new Map<string, Counters>();
  const machine = (nodeId: string, id: number): Counters =>
    machines.set(`${nodeId}${id}`, machineOf(seed)).get(`${nodeId}${id}`) as Counters;
  await using fresh = nodeCluster({ seed, nodes: 2, firstMembers: 1, machine });
  const { partitions, warnings } = await recoverInto(fresh, stores, ['a']);
  assert.doesNotMatch(JSON.stringify(warnings), /damage|older copy|is not used/);
  const keysIn = (nodeId: string, cluster = fresh): string[] => {
    const node = cluster.node(nodeId);
    return node
      .partitionIds()
      .flatMap((id) =>
        [...(machines.get(`${nodeId}${id}`)?.counts ?? [])].map(([key, count]) => {
          assert.deepEqual(
            [key, id, count],
            [key, node.partitionOf(key), 1],
            'a key is in its owner, once',
          );
          return key;
        }),
      )
      .sort();
  };
  const kept = keysIn('a');
  for (const key of acknowledged) {
    const { outcome } = must(
      partitions.find(({ partitionId }) => partitionId === fresh.node('a').partitionOf(key)),
      'it is planned',
    );
    if (surviving.has(key) || outcome === 'complete')
      assert.ok(kept.includes(key), `${key} is lost; its partition is ${outcome}`);
    if (outcome === 'lost') assert.ok(!kept.includes(key));
  }

  // The new cluster works like any other.
  await fresh.run(random.below(300));
  if (seed % 3 === 0) {
    await using again = nodeCluster({ seed, nodes: 1, machine });
    const second = await recoverInto(again, await storesOf(fresh, 'a'));
    assert.deepEqual(second.warnings, []);
    assert.deepEqual(keysIn('a', again), kept);
  }
  const node = await fresh.restart('a', { partitions: partitions.length - 1 });
  for (const id of node.partitionIds().slice(1))
    await fresh.drive(node.setPlacement(id, { replicationFactor: 0 }));
  await joinAll(fresh, 'b');
  await fresh.drive(node.splitPartition(node.partitionOf('new')));
  await fresh.drive(node.route('new').replicate('count', text('new')));
  const answers = await fresh.drive(
    Promise.all([...kept, 'new'].map((key) => fresh.node('b').route(key).query(text(key)))),
  );
  assert.ok(answers.every(({ answer }) => utf8Text(answer) === '1'));
  await fresh.run(100);
  for (const nodeId of fresh.nodeIds) assert.deepEqual(keysIn(nodeId), [...kept, 'new']);
}

for (const seed of seedsOf(1, 2_000)) {
  test(`every acknowledged write that a survivor has is recovered, and every key has one owner (seed ${seed}) (slow)`, () =>
    play(seed));
}
