// Plans of the balancer, for random clusters and for single cases.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seedsOf } from '../../test/support/test-size.ts';
import { seededRandom } from '../base/random.ts';
import { afterMove, type Layout, type LedPartition, type Move } from './balance-layout.ts';
import { planBalance } from './balance-plan.ts';
import { hostProblem, onePerHost, siblingsOf, withHost } from './hosts.ts';
import { averaged, type Heated, nextHeats } from './load.ts';
import { type MemberRole, planMembers } from './member-plan.ts';
import { canElect, mayVote, nodeStates, type PlacedNode } from './placement.ts';
import { votersOf } from './placement-repair.ts';

function node(nodeId: string, changes: Partial<PlacedNode> = {}): PlacedNode {
  const usual = { role: 'voter', state: 'healthy', isLost: false, electionPriority: 3 } as const;
  return { nodeId, zone: undefined, labels: [], ...usual, ...changes };
}

/** By default, a leads all partitions, with b and c. */
function layoutOf(
  nodes: Iterable<string | PlacedNode>,
  count: number,
  changesOf: (at: number) => Partial<LedPartition> = () => ({}),
): Layout {
  const members = { voters: 'abc'.split(''), learners: [], leader: 'a' };
  const usual = {
    ...members,
    replicationFactor: 3,
    labels: [],
    loadLevel: 0,
    isFixed: false,
    recentlyLeft: [],
  };
  return {
    nodes: [...nodes].map((each) => (typeof each === 'string' ? node(each) : each)),
    partitions: Array.from({ length: count }, (_, at) => ({
      partitionId: at + 1,
      ...usual,
      ...changesOf(at),
    })),
  };
}

function randomLayout(seed: number, hasTrouble: boolean): Layout {
  const random = seededRandom(seed);
  const below = (end: number): number => random.below(end);
  const isOdd = (): boolean => hasTrouble && below(4) === 0;
  const nodeIds = 'abcdefg'.split('').slice(0, 1 + below(7));
  const zoneCount = below(5);
  const nodes = nodeIds.map((nodeId) => {
    const state = nodeStates[isOdd() ? below(5) : 0] ?? 'healthy';
    const role = isOdd() ? 'learner' : 'voter';
    return node(nodeId, {
      state,
      role: state === 'leaving' ? 'none' : role,
      isLost: state === 'unreachable' && below(2) === 0,
      zone: zoneCount === 0 ? undefined : `z${below(zoneCount)}`,
      labels: below(3) === 0 ? [] : ['ssd'],
      electionPriority: isOdd() ? below(2) : 3,
    });
  });
  return layoutOf(nodes, 1 + below(12), () => {
    const leader = nodeIds[below(nodeIds.length)] ?? '';
    const voters = nodeIds.filter((nodeId) => nodeId === leader || below(2) === 0);
    const learners = nodeIds.filter((nodeId) => !voters.includes(nodeId) && below(6) === 0);
    const labels = below(4) === 0 ? ['ssd'] : [];
    return {
      leader,
      voters,
      learners,
      labels,
      replicationFactor: below(5),
      loadLevel: below(2) * below(6),
      isFixed: isOdd(),
    };
  });
}

/** Plans again after every move, until there is none. No layout may come twice. */
function settle(first: Layout): Layout & { readonly moves: readonly Move[] } {
  const seen = new Set<string>();
  const moves: Move[] = [];
  let { nodes, partitions } = first;
  for (;;) {
    const shape = partitions
      .map((each) => `${each.leader}:${each.voters}/${each.learners}`)
      .join(' ');
    assert.ok(!seen.has(shape), `back at ${shape} with ${JSON.stringify(nodes)}`);
    seen.add(shape);
    const [move] = planBalance({ nodes, partitions }, 1);
    if (move === undefined) return { nodes, partitions, moves };
    moves.push(move);
    partitions = partitions.map((each) => (each === move.partition ? afterMove(move) : each));
  }
}

function leaderCounts({ nodes, partitions }: Layout): number[] {
  return nodes.map(({ nodeId }) => partitions.filter(({ leader }) => leader === nodeId).length);
}

function shown(layout: Layout): string[] {
  return planBalance(layout, 8).map(({ from = '', to = '', reason }) => `${from}>${to} ${reason}`);
}

test('every plan ends, keeps the voters that are needed, and uses only nodes that may take part (slow)', () => {
  for (const seed of seedsOf(200, 50_000)) {
    const { nodes, moves } = settle(randomLayout(seed, true));
    for (const move of moves) {
      const { partition: before, kind } = move;
      const after = afterMove(move);
      const at = `seed ${seed}: ${move.reason}`;
      const needed =
        before.replicationFactor || nodes.filter((each) => mayVote(each, before)).length;
      assert.ok(!before.isFixed, at);
      assert.ok(after.voters.length >= Math.min(before.voters.length, needed), at);
      assert.ok(after.voters.includes(after.leader), at);
      assert.ok(canElect(votersOf(nodes, after)) || !canElect(votersOf(nodes, before)), at);
      const to = votersOf(nodes, after).find(({ nodeId }) => nodeId === move.to);
      if (to === undefined) continue;
      if (kind === 'leader') assert.ok(to.state === 'healthy' && to.electionPriority > 0, at);
      else assert.ok(mayVote(to, before) && ['healthy', 'slow'].includes(to.state), at);
    }
  }
});

test('in the end, partitions have their factor, their labels and as many zones as there are (slow)', () => {
  const zoneCount = (nodes: readonly PlacedNode[]): number =>
    new Set(nodes.map(({ zone, nodeId }) => zone ?? nodeId)).size;
  for (const seed of seedsOf(100, 20_000)) {
    const { nodes, partitions } = settle(randomLayout(seed, false));
    for (const partition of partitions) {
      const able = nodes.filter((each) => mayVote(each, partition));
      const count = partition.replicationFactor || able.length;
      if (count === 0 || able.length < count) continue;
      const voters = votersOf(able, partition);
      assert.deepEqual(
        [partition.voters.length, voters.length, zoneCount(voters), partition.learners],
        [count, count, Math.min(count, zoneCount(able)), []],
        `seed ${seed}`,
      );
    }
  }
});

test('two new nodes get their share of 64 partitions with the fewest copies, busy or not (slow)', () => {
  for (const loadLevel of [0, 1]) {
    const end = settle(layoutOf('abcde', 64, () => ({ loadLevel })));
    assert.equal(end.moves.filter(({ kind }) => kind === 'replica').length, 2 * 38);
    assert.deepEqual(
      leaderCounts(end).sort((a, b) => a - b),
      [12, 13, 13, 13, 13],
    );
  }
});

test('busy partitions go to different nodes, and quiet ones even out the numbers', () => {
  const end = settle(
    layoutOf('abc', 9, (at) => ({ leader: 'aaabbbccc'.charAt(at), loadLevel: at < 3 ? 3 : 0 })),
  );
  assert.deepEqual(leaderCounts({ ...end, partitions: end.partitions.slice(0, 3) }), [1, 1, 1]);
  assert.deepEqual(leaderCounts(end), [3, 3, 3]);
});

test('a load that varies by half in every sample soon moves nothing any more', () => {
  const random = seededRandom(1);
  const unit = (): number => random.unit();
  let layout = layoutOf('abcde', 20);
  let loads: Heated[] = layout.partitions.map(() => ({ rates: undefined, loadLevel: 0 }));
  const moveCounts = Array.from({ length: 300 }, () => {
    const sampled = loads.map(({ rates, loadLevel }, at) => {
      const sample = { writes: (10_000 / (at + 1)) * (0.5 + unit()), bytes: 0 };
      return { loadLevel, rates: averaged(rates, sample, 2) };
    });
    loads = nextHeats(sampled).map((loadLevel, at) => ({ loadLevel, rates: sampled[at]?.rates }));
    const partitions = layout.partitions.map((each, at) => ({
      ...each,
      loadLevel: loads[at]?.loadLevel ?? 0,
    }));
    const end = settle({ ...layout, partitions });
    layout = end;
    return end.moves.length;
  });
  assert.notEqual(moveCounts[0], 0);
  assert.deepEqual(moveCounts.slice(100).filter(Boolean), []);
});

test('a partition does not return to a node that it has left because of load', () => {
  const recentlyLeft = [{ kind: 'leader', nodeId: 'b' }] as const;
  assert.deepEqual(leaderCounts(settle(layoutOf('abc', 6, () => ({ recentlyLeft })))), [3, 0, 3]);
});

test('the healthy voters with the highest priority lead, and those with priority 0 never', () => {
  const others = [node('b', { electionPriority: 0 }), node('c', { electionPriority: 1 })];
  const slow = node('a', { state: 'slow' });
  assert.deepEqual(
    leaderCounts(settle(layoutOf(['a', ...others], 3, () => ({ leader: 'b' })))),
    [3, 0, 0],
  );
  assert.deepEqual(leaderCounts(settle(layoutOf([slow, ...others], 3))), [0, 0, 3]);
});

test('an unfinished move is continued if it helps, and given up otherwise', () => {
  const begun = (count: number): Layout =>
    layoutOf('abcde', count, (at) => ({ learners: at === 0 ? ['e'] : [] }));
  assert.equal(shown(begun(2))[0], 'c>e c holds 2 partitions, e holds 0');
  assert.deepEqual(shown(begun(1)), ['e> an unfinished move to e is given up']);
});

test('with factor 0, a partition gets the members of partition 0, and keeps other learners', () => {
  const nodes = [...'abcd'.split(''), node('e', { role: 'learner' }), node('f', { role: 'none' })];
  assert.deepEqual(shown(layoutOf(nodes, 1, () => ({ replicationFactor: 0, learners: ['f'] }))), [
    '>d the number of its voters is 3 and should be 4',
    '>e e is a learner of the cluster',
  ]);
});

test('a plan for 10,000 partitions ends at its limit', () => {
  assert.equal(planBalance(layoutOf('abcde', 10_000), 3).length, 3);
});

function layoutWithHosts(seed: number, hasTrouble: boolean): Layout {
  const random = seededRandom(seed);
  const layout = randomLayout(seed, hasTrouble);
  const hostCount = 1 + random.below(4);
  const nodes = layout.nodes.map((each) => {
    const host = random.below(hostCount);
    const zone = each.zone && `z${host % 2}`;
    return { ...each, zone, labels: withHost(each.labels, `h${host}`) };
  });
  return { ...layout, nodes };
}

/** Asserts that no step to these roles gives a host another voter beside one that it has. */
function checkSteps(
  nodes: readonly PlacedNode[],
  partition: LedPartition,
  wantedRoles: ReadonlyMap<string, MemberRole>,
): void {
  const surplusOf = (voters: readonly string[]): number =>
    voters.length - onePerHost(votersOf(nodes, { ...partition, voters })).length;
  const wishes = { wantedRoles, sites: nodes, isReachable: () => true, isCaughtUp: () => true };
  let before = partition.voters;
  for (const { voters } of planMembers([{ ...partition, isJoint: false }], wishes)) {
    // A sole voter has no quorum that could become weaker.
    if (before.length > 1) assert.ok(surplusOf(voters) <= surplusOf(before), `${before} ${voters}`);
    before = voters;
  }
}

test('no move, and no step of a move, puts a voter beside another one on a host (slow)', () => {
  for (const seed of seedsOf(300, 50_000)) {
    const { nodes, moves } = settle(layoutWithHosts(seed, seed % 2 === 0));
    for (const { partition, roles } of moves) checkSteps(nodes, partition, roles);
  }
});

test('plans end with one voter on each host, unless that would leave too few copies (slow)', () => {
  for (const seed of seedsOf(150, 50_000)) {
    const first = layoutWithHosts(seed, false);
    const { nodes, partitions } = settle(first);
    for (const [at, partition] of partitions.entries()) {
      const able = nodes.filter((each) => mayVote(each, partition));
      const hostCount = onePerHost(able).length;
      const voters = votersOf(nodes, partition);
      const possible = Math.min(partition.replicationFactor || hostCount, hostCount);
      assert.ok(onePerHost(voters).length >= possible, `seed ${seed}`);
      const needed = partition.replicationFactor || 3;
      if (hostCount >= needed) assert.deepEqual(onePerHost(voters), voters, `seed ${seed}`);
      const copies = votersOf(able, first.partitions[at] ?? partition).length;
      assert.ok(voters.length >= Math.min(copies, needed), `seed ${seed}`);
    }
  }
});

const onHosts = (hosts: string): PlacedNode[] =>
  hosts.split('').map((host, at) => node('abcdef'.charAt(at), { labels: withHost([], host) }));

test('all voters of a partition move within their hosts one after the other', () => {
  const { nodes, partitions } = layoutOf(onHosts('xyzxyz'), 1);
  const roles = nodes.map(({ nodeId }, at) => [nodeId, at < 3 ? 'none' : 'voter'] as const);
  for (const partition of partitions) checkSteps(nodes, partition, new Map(roles));
});

test('a host with several voters is a problem, and the text tells whether the quorum is at risk', () => {
  assert.match(hostProblem(onHosts('xyy')) ?? '', /host y has 2 of 3 voters, and the quorum/);
  assert.match(hostProblem(onHosts('xxyzw')) ?? '', /host x has 2 of 5 voters;/);
  for (const hosts of ['x', 'xyz']) assert.equal(hostProblem(onHosts(hosts)), undefined);
  assert.equal(hostProblem([node('a'), node('b')]), undefined);
  assert.deepEqual(siblingsOf(node('a'), [node('b')]), []);
});

test('a partition that keeps its leader stays on a slow node, and is still repaired', () => {
  const nodes = [node('a', { state: 'slow' }), 'b', 'c', 'd'];
  const layout = layoutOf(nodes, 8, (at) => ({ keepsLeader: at < 6, loadLevel: at % 3 }));
  const end = settle(layout);
  const kept = end.partitions.filter(({ leader }) => leader === 'a');
  assert.deepEqual(
    kept.map(({ partitionId }) => partitionId),
    [1, 2, 3, 4, 5, 6],
  );
  const lacking = layoutOf(nodes, 1, () => ({ keepsLeader: true, voters: ['a', 'b'] }));
  assert.equal(settle(lacking).partitions[0]?.voters.length, 3);
});

test('no repair and no even spread gives a node a partition whose machine it lacks', () => {
  const lackedMachines = ['shop'];
  const others = [node('d', { lackedMachines }), node('e', { lackedMachines, role: 'learner' })];
  for (const replicationFactor of [0, 3, 4]) {
    const changesOf = (at: number) => ({ replicationFactor, machine: at < 4 ? 'shop' : 'mail' });
    const { partitions } = settle(layoutOf(['a', 'b', 'c', ...others], 8, changesOf));
    for (const nodeId of ['d', 'e']) {
      const held = partitions.filter((each) => [...each.voters, ...each.learners].includes(nodeId));
      assert.deepEqual([...new Set(held.map(({ machine }) => machine))], ['mail']);
    }
  }
});
