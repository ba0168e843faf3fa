// Which planned moves run at the same time, for generated queues and orders of completion.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seedsOf } from '../../test/support/test-size.ts';
import { seededRandom } from '../base/random.ts';
import type { Move } from './balance-layout.ts';
import { planBalance } from './balance-plan.ts';
import { receivesMax, type ScheduledMove, sendsMax, startableMoves } from './move-schedule.ts';

type Item = { move: Move; state: ScheduledMove['state'] };

function copy(partitionId: number, leader: string, to: string, cause = 'number'): Item {
  const move = { kind: 'replica', partition: { partitionId, leader }, to, cause } as Move;
  return { move, state: 'waiting' };
}

test('a move waits exactly while its partition, its sender or its receiver is busy', () => {
  for (const seed of seedsOf(10, 1_000)) {
    const random = seededRandom(seed);
    let queue = Array.from({ length: 40 }, () =>
      copy(random.below(20), `s${random.below(3)}`, `r${random.below(6)}`),
    );
    while (queue.length > 0) {
      for (const item of startableMoves(queue)) item.state = 'running';
      const running = queue.filter(({ state }) => state === 'running');
      for (const item of queue) {
        const { partition, to } = item.move;
        const others = running.filter((each) => each !== item);
        const isFree =
          queue.find(({ move }) => move.partition.partitionId === partition.partitionId) === item &&
          others.filter(({ move }) => move.partition.leader === partition.leader).length <
            sendsMax &&
          others.filter(({ move }) => move.to === to).length < receivesMax;
        assert.equal(item.state === 'running', isFree, `seed ${seed}`);
      }
      const ended = running[random.below(running.length)];
      queue = queue.filter((item) => item !== ended);
    }
  }
});

test('a repair that waits for its sender keeps a place at its receiver', () => {
  const first = [1, 2, 3, 4].map((id) => copy(id, 'a', `r${id}`));
  const later = [copy(6, 'b', 'x'), copy(7, 'b', 'x')];
  const queue = [...first, copy(5, 'a', 'x', 'rule'), ...later];
  assert.deepEqual(startableMoves(queue), [...first, later[0]]);
});

test('a partition that lacks a replica is planned before one that has too many', () => {
  const site = { zone: undefined, labels: [], isLost: false, electionPriority: 1 };
  const nodes = ['a', 'b', 'c', 'd'].map(
    (nodeId) => ({ ...site, nodeId, role: 'voter', state: 'healthy' }) as const,
  );
  const rest = { labels: [], learners: [], recentlyLeft: [], loadLevel: 0, isFixed: false };
  const partitions = ['abcd', 'ab'].map((voters, at) => ({
    ...rest,
    partitionId: at + 1,
    replicationFactor: 3,
    voters: voters.split(''),
    leader: 'a',
  }));
  assert.equal(planBalance({ nodes, partitions }, 1)[0]?.partition.partitionId, 2);
});
