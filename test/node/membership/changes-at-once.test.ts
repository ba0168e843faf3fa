// Two changes at once, in both orders. Neither may cost a healthy partition a voter, or wait for
// the other for ever.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import { lostAfterTimeouts } from '../../../src/cluster/placement.ts';
import type { KommanderNode } from '../../../src/node/shared/api/node.ts';
import { hasty, placesOf } from '../../support/balanced-cluster.ts';
import { joinAll, rosterOf } from '../../support/changing-cluster.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { codeOf, electionMs } from '../../support/node-cluster.ts';
import { onlyInSoak } from '../../support/test-size.ts';

interface Scene extends CounterCluster {
  readonly a: KommanderNode;
  /**
   * Replicas, such as `d1`, that get no messages from a, which leads. They stand for ones that take
   * long to catch up.
   */
  readonly starved: Set<string>;
  /** The fewest voters that each partition has had on a. */
  readonly fewest: Map<number, number>;
}

/** Five members, and a seat for f. Each partition has the given voters, and a leads all. */
async function sceneOf(places: readonly string[], replicationFactor?: number): Promise<Scene> {
  const options = { nodes: 6, firstMembers: 5, partitions: places.length, settings: hasty };
  const cluster = await counterCluster(options);
  const starved = new Set<string>();
  const fewest = new Map<number, number>();
  const transport = cluster.network.transport();
  const a = await cluster.restart('a', {
    transport: {
      ...transport,
      send(peer, lane, frame, sent) {
        const items = frame.items.filter(
          (item) => item.kind !== 'raft' || !starved.has(`${peer}${item.partitionId}`),
        );
        return transport.send(peer, lane, { ...frame, items }, sent);
      },
    },
  });
  for (const id of a.partitionIds()) await cluster.makeLeader('a', id);
  if (replicationFactor !== undefined)
    await cluster.drive(a.setBalance({ replicationFactor, paused: true }));
  for (const [at, place] of places.entries()) {
    const others = 'bcde'.split('').filter((nodeId) => !place.includes(nodeId));
    const roles = Object.fromEntries(others.map((nodeId) => [nodeId, 'none'] as const));
    await cluster.drive(a.setMembers(roles, { partitions: [at + 1] }));
  }
  await cluster.countAll('a');
  const look = (): void => {
    for (const { partitionId, confState, hasReplica } of a.status().partitions) {
      const count = Math.min(confState.voters.length, fewest.get(partitionId) ?? Infinity);
      if (hasReplica) fewest.set(partitionId, count);
    }
    cluster.time.setTimer(hasty.tickMs, look);
  };
  look();
  return { ...cluster, a, starved, fewest };
}

async function readmit(scene: Scene, nodeId: string): Promise<void> {
  await scene.crash(nodeId);
  await scene.seat(nodeId).disk.wipe();
  await scene.open(nodeId);
  const isRefused = (): boolean =>
    scene.a.status().roster.some((each) => each.nodeId === nodeId && each.refused);
  await scene.until(isRefused, `${nodeId} is refused`);
  await scene.drive(scene.a.readmit(nodeId));
}

/** Leaves d in partition 1 as a learner that is to get its vote back. */
async function readmitSlowly(scene: Scene): Promise<void> {
  scene.starved.add('d1');
  await readmit(scene, 'd');
  await scene.run(6 * electionMs);
  assert.equal(placesOf(scene)[0], 'ab/d');
}

async function placesBecome(scene: Scene, places: readonly string[]): Promise<void> {
  await scene.until(() => placesOf(scene).join() === places.join(), `they are ${places}`, 5_000);
}

test('a merge is refused until a voter of its target is readmitted (slow)', async () => {
  await using scene = await sceneOf(['abd', 'abc']);
  await readmitSlowly(scene);
  const error = await scene.driveFailure(scene.a.mergePartitions(1, 2));
  assert.equal(error.code, 'PARTITION_BUSY');
  assert.match(error.message, /d is being readmitted/);
  scene.starved.clear();
  await placesBecome(scene, ['abd/', 'abc/']);
  await scene.drive(scene.a.mergePartitions(1, 2));
  assert.equal(scene.fewest.get(2), 3);
  await scene.check(electionMs);
});

test('a readmission in the target of a merge that has begun takes no vote from the source (slow)', async () => {
  await using scene = await sceneOf(['abd', 'abc']);
  scene.starved.add('d2');
  const merge = scene.a.mergePartitions(1, 2);
  await placesBecome(scene, ['abd/', 'abc/d']);
  await readmitSlowly(scene);
  assert.equal((await scene.driveFailure(merge)).code, 'PARTITION_BUSY');
  assert.equal(scene.fewest.get(2), 3);
});

test('the source of a merge keeps its number of voters if the target has fewer (slow)', async () => {
  await using scene = await sceneOf(['ad', 'abc']);
  const { steps } = await scene.drive(scene.a.mergePartitions(1, 2));
  assert.deepEqual(steps.at(-1)?.voters, ['a', 'b', 'd']);
  await scene.check(electionMs);
});

test('a merge does not wait for a node whose removal was interrupted (slow)', async () => {
  await using scene = await sceneOf(['abd', 'abc'], 3);
  for (const replica of ['c1', 'e1']) scene.starved.add(replica);
  await scene.driveFailure(scene.a.setMembers({ d: 'removed' }, { timeoutMs: 3 * electionMs }));
  assert.match(rosterOf(scene), /d:leaving/);
  const error = await scene.driveFailure(scene.a.mergePartitions(1, 2), 30 * electionMs);
  assert.match(error.message, /d is being removed/);
});

test('a move to a node that a merge has just added takes no vote from the source (slow)', async () => {
  await using scene = await sceneOf(['abde', 'abc']);
  scene.starved.add('e2');
  const merge = scene.a.mergePartitions(1, 2);
  await scene.until(() => placesOf(scene)[1] === 'abc/de', 'the source has learners');
  const move = scene.a.setMembers({ b: 'none', c: 'none', d: 'voter' }, { partitions: [2] });
  await scene.run(3 * electionMs);
  scene.starved.clear();
  await scene.drive(Promise.all([merge, move]));
  assert.equal(scene.fewest.get(2), 3);
});

test('a node that is being readmitted is no substitute for a voter that is removed (slow)', async () => {
  await using scene = await sceneOf(['abd'], 3);
  await readmitSlowly(scene);
  await scene.drive(scene.a.setMembers({ b: 'removed' }), 30 * electionMs);
  scene.starved.clear();
  await scene.run(5 * electionMs);
  assert.match(placesOf(scene).join(), /^a(cd|de)\/$/);
});

test('a voter leaves without a substitute only when a readmitted one has its vote back (slow)', async () => {
  await using scene = await sceneOf(['abd']);
  await readmitSlowly(scene);
  const leaving = scene.a.setMembers({ b: 'none' }, { partitions: [1] });
  await scene.run(3 * electionMs);
  scene.starved.clear();
  await scene.drive(leaving);
  assert.deepEqual([placesOf(scene), scene.fewest.get(1)], [['ad/'], 2]);
});

test('a move that is given up leaves a readmitted node its claim to a vote (slow)', async () => {
  await using scene = await sceneOf(['abd']);
  await readmitSlowly(scene);
  scene.starved.add('e1');
  const options = { partitions: [1], timeoutMs: 2 * electionMs };
  await scene.driveFailure(scene.a.setMembers({ d: 'none', e: 'voter' }, options));
  scene.starved.clear();
  await placesBecome(scene, ['abd/e']);
});

test('of two moves to the same node, the later one is refused', async () => {
  await using scene = await sceneOf(['abc']);
  scene.starved.add('d1');
  const moves = ['b', 'c'].map((from) =>
    scene.a.setMembers({ [from]: 'none', d: 'voter' }, { partitions: [1] }).catch(codeOf),
  );
  await scene.run(electionMs);
  scene.starved.clear();
  assert.ok((await scene.drive(Promise.all(moves))).includes('MEMBERSHIP_REFUSED'));
  assert.equal(scene.fewest.get(1), 3);
});

test('only a replica tells who the members of a partition are (slow)', async () => {
  await using scene = await sceneOf(['abd']);
  await readmit(scene, 'd');
  await joinAll(scene, 'f', { joinAs: 'none' });
  await placesBecome(scene, ['abd/']);
  for (const nodeId of 'cf') {
    const { roster, partitions } = scene.node(nodeId).status({ fromPartition: 1 });
    const listed = roster.flatMap((each) => [...each.voterOf, ...each.readmittingIn]);
    assert.deepEqual([listed, partitions[0]?.confState.voters], [[], []]);
  }
  await readmitSlowly(scene);
  const plan = scene.node('f').setMembers({}, { plan: true, partitions: [1] });
  assert.deepEqual((await scene.drive(plan)).partitions[0]?.readmitting, ['d']);
});

test('the balancer replaces a node that is lost during its readmission (slow)', async () => {
  await using scene = await sceneOf(['abd'], 3);
  await readmitSlowly(scene);
  await scene.crash('d');
  await scene.drive(scene.a.setBalance({ paused: false }));
  await scene.run((lostAfterTimeouts + 20) * electionMs);
  assert.match(placesOf(scene).join(), /^[abce]{3}\/$/);
});

/** The changes that meet, in partitions with the voters abd and abc. */
const changes: Readonly<Record<string, (scene: Scene) => Promise<unknown>>> = {
  'a split': ({ a }) => a.splitPartition(1),
  'a merge': ({ a }) => a.mergePartitions(1, 2),
  'a creation': ({ a }) => a.createPartition(),
  'a move in the target': ({ a }) => a.setMembers({ b: 'none', e: 'voter' }, { partitions: [1] }),
  'a move in the source': ({ a }) => a.setMembers({ b: 'none', e: 'voter' }, { partitions: [2] }),
  balancing: ({ a }) => a.setBalance({ paused: false }),
  'a join': (scene) => joinAll(scene, 'f'),
  'a removal': ({ a }) => a.setMembers({ c: 'removed' }),
  'a readmission in the target': (scene) => readmit(scene, 'd'),
  'a readmission in the source': (scene) => readmit(scene, 'c'),
  'a readmission in both': (scene) => readmit(scene, 'b'),
};
const waitsByItself = (name: string): boolean => /join|readmission/.test(name);

/** Two of three replicas would be lost, or the second change would name a node that is gone. */
function isImpossible(names: readonly string[]): boolean {
  const has = (pattern: RegExp): boolean => names.some((name) => pattern.test(name));
  if (names.every((name) => name.includes('readmission'))) return has(/both/);
  return has(/removal/) && has(/readmission in the source/);
}

/**
 * The first change is held up, because no new replica catches up, until the second one has begun.
 */
async function meet(first: string, second: string, pauseMs: number): Promise<void> {
  await using scene = await sceneOf(['abd', 'abc'], 3);
  for (const replica of ['c1', 'e1', 'f1', 'd2', 'e2', 'f2']) scene.starved.add(replica);
  const outcomes: Promise<unknown>[] = [];
  for (const name of [first, second]) {
    if (name.endsWith('readmission in the target')) scene.starved.add('d1');
    if (name.endsWith('readmission in the source')) scene.starved.add('c2');
    const outcome = changes[name]?.(scene).catch((error: unknown) => {
      const isRefusal =
        isKommanderError(error) && /_REFUSED|_BUSY|UNKNOWN_PARTITION/.test(error.code);
      if (!isRefusal) throw error;
    });
    if (waitsByItself(name)) await outcome;
    outcomes.push(Promise.resolve(outcome));
    await scene.run(pauseMs);
  }
  scene.starved.clear();
  await scene.drive(Promise.all(outcomes), 100 * electionMs);
  await scene.run(30 * electionMs);
  const readmissions = [first, second].filter((name) => name.includes('readmission')).join();
  const hit = [[], [/target|both/], [/source|both/], [/./]];
  for (const [id, count] of scene.fewest) {
    const isHealthy = id > 0 && !hit[id]?.some((pattern) => pattern.test(readmissions));
    if (isHealthy) assert.ok(count >= 3, `partition ${id} had ${count} voters`);
  }
  for (const place of placesOf(scene)) assert.match(place, /^\w{3,}\//);
  assert.deepEqual(scene.a.partitionMap().changes, []);
  await scene.countAll('a');
}

for (const first of Object.keys(changes)) {
  for (const second of Object.keys(changes)) {
    if (first === second || isImpossible([first, second])) continue;
    test(`${second} during ${first} ends, and costs no voter (slow)`, onlyInSoak, async () => {
      for (const pauseMs of [0, 3 * electionMs]) await meet(first, second, pauseMs);
    });
  }
}

for (const kind of ['a split', 'a merge']) {
  for (const phase of ['applying', 'settling']) {
    test(`${kind} ends although a disk is lost while it is ${phase} (slow)`, async () => {
      for (const nodeId of 'bcd') {
        await using scene = await sceneOf(['abd', 'abc'], 3);
        const lost = new Promise<void>((resolve) => {
          scene.a.on('partitionsChanged', () => {
            if (scene.a.partitionMap().changes[0]?.phase !== phase) return;
            scene.isolate([nodeId]);
            resolve();
          });
        });
        const change = changes[kind]?.(scene);
        await scene.drive(lost);
        await scene.crash(nodeId);
        scene.network.heal();
        await readmit(scene, nodeId);
        await scene.drive(Promise.resolve(change), 100 * electionMs);
        await placesBecome(scene, kind === 'a merge' ? ['abd/'] : ['abd/', 'abc/', 'abd/']);
        await scene.check(5 * electionMs);
      }
    });
  }
}
