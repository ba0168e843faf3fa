// The rules of the option `voters`, for random clusters.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seedsOf } from '../../test/support/test-size.ts';
import { type Random, seededRandom } from '../base/random.ts';
import { onePerHost, siblingsOf, withHost } from './hosts.ts';
import { canElect, lostAfterTimeouts, type PlacedNode } from './placement.ts';
import {
  dueRemovals,
  expectsVoteChange,
  failingAlone,
  followingRoles,
  keptVoterCount,
  nextVoteChange,
  placingNodes,
  replacedElections,
  type SurveyedNode,
  type VoterSurvey,
} from './standbys.ts';

function oneOf<Value>(random: Random, values: readonly Value[]): Value {
  return values[random.below(values.length)] as Value;
}

function drawSurvey(random: Random): VoterSurvey {
  const ids = 'abcdefghi'.slice(0, 1 + random.below(9)).split('');
  const voters = ids.filter((_, at) => at === 0 || random.below(2) === 0);
  const count = oneOf(random, [1, 2, 3, 3, 3, 5]);
  const [hasZones, hasHosts] = [random.below(2) === 0, random.below(3) === 0];
  const isRare = (): boolean => random.below(10) === 0;
  const nodes = ids.map((nodeId): SurveyedNode => {
    const usual = isRare() ? oneOf(random, ['slow', 'joining'] as const) : 'healthy';
    const state = random.below(5) === 0 ? 'unreachable' : usual;
    const absences = [
      0,
      replacedElections - 1,
      replacedElections,
      lostAfterTimeouts - 1,
      lostAfterTimeouts,
    ];
    const host = hasHosts ? `host-${random.below(5)}` : undefined;
    const isLeaving = isRare() && isRare();
    const role = voters.includes(nodeId) ? 'voter' : 'learner';
    const isFailing = state !== 'unreachable' && isRare();
    return {
      nodeId,
      zone: hasZones ? `zone-${random.below(3)}` : undefined,
      labels: withHost(random.below(3) === 0 ? [] : ['fast'], host),
      role: isLeaving ? 'none' : role,
      state,
      isLost: false,
      electionPriority: isRare() ? 0 : 3,
      wantedCount: nodeId !== 'a' && isRare() ? oneOf(random, [undefined, 1, 4]) : count,
      isWilling: !isRare(),
      isCaughtUp: !isFailing && !isRare(),
      failingElections: isFailing ? oneOf(random, absences) : undefined,
      isStopping: state !== 'unreachable' && isRare(),
      isLeaving,
      absentElections: state === 'unreachable' ? oneOf(random, absences) : 0,
    };
  });
  const demand = { replicationFactor: oneOf(random, [0, 0, 3]), labels: isRare() ? ['fast'] : [] };
  return { nodes, voters, leader: 'a', demands: [demand] };
}

function forSurveys(check: (survey: VoterSurvey, random: Random) => void): void {
  for (const seed of seedsOf(3_000, 300_000)) {
    const random = seededRandom(seed);
    try {
      check(drawSurvey(random), random);
    } catch (cause) {
      throw new Error(`seed ${seed}`, { cause });
    }
  }
}

const isReachable = ({ state }: PlacedNode): boolean => state !== 'unreachable';
const reachableCount = (nodes: readonly PlacedNode[]): number => nodes.filter(isReachable).length;

function votersIn({ nodes, voters }: VoterSurvey): SurveyedNode[] {
  return nodes.filter(({ nodeId }) => voters.includes(nodeId));
}

/** The survey after its next change; undefined if there is none. */
function changed(survey: VoterSurvey): VoterSurvey | undefined {
  const roles = nextVoteChange(survey)?.roles;
  if (roles === undefined) return undefined;
  const voters = survey.nodes
    .map(({ nodeId }) => nodeId)
    .filter((id) => (roles.has(id) ? roles.get(id) === 'voter' : survey.voters.includes(id)));
  const nodes = survey.nodes.map((node) => ({
    ...node,
    role: roles.get(node.nodeId) ?? node.role,
  }));
  return { ...survey, nodes, voters };
}

function checkChange(survey: VoterSurvey, next: VoterSurvey): void {
  const [before, after] = [votersIn(survey), votersIn(next)];
  const count = keptVoterCount(survey);
  const from = before.find(({ nodeId }) => !next.voters.includes(nodeId));
  const to = after.find(({ nodeId }) => !survey.voters.includes(nodeId));
  assert.ok(2 * reachableCount(before) > before.length, 'there is a quorum');
  assert.ok(reachableCount(after) >= Math.min(reachableCount(before), count), 'reachable voters');
  assert.ok(after.length >= Math.min(before.length, count), 'the number of voters holds');
  assert.ok(after.length <= Math.max(before.length, count), 'no voter is added beyond it');
  assert.ok(canElect(after) || !canElect(before), 'a voter can campaign');
  const lacking = before.filter((node) => node.wantedCount === undefined);
  if (lacking.some(isReachable) && 2 * lacking.length >= before.length)
    assert.ok(after.length >= before.length, 'a minority with the option makes no voters fewer');
  if (to !== undefined) {
    assert.ok(isReachable(to) && to.state !== 'joining' && to.isCaughtUp, 'it has caught up');
    assert.ok(to.isWilling && !to.isStopping && !to.isLeaving, 'it stands by');
    assert.deepEqual(siblingsOf(to, after), [], 'a host gets one vote');
  }
  if (from === undefined || from.isStopping || from.isLeaving) return;
  if (from.failingElections !== undefined)
    return assert.ok(from.failingElections >= replacedElections, 'a short failure costs no vote');
  if (isReachable(from))
    assert.ok(
      before.every((node) => node.failingElections === undefined),
      'a failing voter goes first',
    );
  if (isReachable(from)) assert.ok(before.every(isReachable), 'an absent voter goes first');
  else assert.ok(from.absentElections >= replacedElections, 'a short absence costs no vote');
}

/** Makes all changes, and checks each. */
function settled(first: VoterSurvey): VoterSurvey {
  let survey = first;
  for (let count = 0; count < 30; count++) {
    const next = changed(survey);
    if (next === undefined) return survey;
    checkChange(survey, next);
    survey = next;
  }
  return assert.fail('the changes come to an end');
}

test('every change of the voters keeps the rules, and at their end no standby is of use (slow)', () => {
  forSurveys((first) => {
    const survey = settled(first);
    const voters = votersIn(survey);
    if (2 * reachableCount(voters) <= voters.length) return;
    const isUsable = (node: SurveyedNode): boolean =>
      node.role === 'learner' &&
      node.state === 'healthy' &&
      node.isWilling &&
      node.isCaughtUp &&
      !node.isStopping &&
      node.electionPriority > 0 &&
      siblingsOf(node, voters).length === 0;
    if (!survey.nodes.some(isUsable)) return;
    assert.ok(voters.length >= keptVoterCount(survey));
    assert.ok(voters.every((node) => !node.isStopping && node.absentElections < replacedElections));
    assert.ok(voters.every(({ failingElections = 0 }) => failingElections < replacedElections));
  });
});

test('a healthy cluster ends with the wanted number of voters, in as many zones as it can (slow)', () => {
  forSurveys((drawn) => {
    const nodes = drawn.nodes.map((node): SurveyedNode => {
      const role = drawn.voters.includes(node.nodeId) ? 'voter' : 'learner';
      const well = { isWilling: true, isCaughtUp: true, isStopping: false, isLeaving: false };
      const plain = { labels: [], electionPriority: 3, wantedCount: 3, absentElections: 0 };
      return { ...node, ...well, ...plain, role, state: 'healthy', failingElections: undefined };
    });
    const voters = votersIn(settled({ ...drawn, nodes }));
    const zoneCount = (all: readonly PlacedNode[]): number =>
      new Set(all.map(({ zone, nodeId }) => zone ?? nodeId)).size;
    assert.equal(voters.length, Math.min(3, nodes.length));
    assert.equal(zoneCount(voters), Math.min(3, zoneCount(nodes)));
  });
});

/** Healthy nodes with the option `voters: 3`, of which a, b and c vote. */
function plainSurvey(own: Readonly<Record<string, Partial<SurveyedNode>>>): VoterSurvey {
  const voters = ['a', 'b', 'c'];
  const nodes = [...voters, 'd', 'e'].map(
    (nodeId): SurveyedNode => ({
      ...{ nodeId, zone: undefined, labels: [], isLost: false, electionPriority: 3 },
      ...{ role: voters.includes(nodeId) ? 'voter' : 'learner', state: 'healthy' },
      ...{ wantedCount: 3, isWilling: true, isCaughtUp: true },
      ...{ isStopping: false, isLeaving: false, absentElections: 0 },
      ...own[nodeId],
    }),
  );
  return { nodes, voters, leader: 'a', demands: [] };
}

test('a replication factor above the option raises the number of voters', () => {
  const survey = { ...plainSurvey({}), demands: [{ replicationFactor: 4, labels: [] }] };
  assert.deepEqual(settled(survey).voters, ['a', 'b', 'c', 'd']);
});

test('a vote goes to the standby with the labels that a partition would lack', () => {
  const survey = plainSurvey({
    a: { labels: ['fast'], isStopping: true },
    e: { labels: ['fast'] },
  });
  const demands = [{ replicationFactor: 1, labels: ['fast'] }];
  assert.equal(nextVoteChange({ ...survey, demands })?.to, 'e');
});

test('a new node expects every promotion that is due, and is not sure without a quorum', () => {
  forSurveys((survey) => {
    const voters = votersIn(survey);
    const isDue = nextVoteChange(survey)?.to !== undefined;
    if (isDue || 2 * reachableCount(voters) <= voters.length)
      assert.ok(expectsVoteChange(survey, 'b'));
  });
});

test('a partition follows partition 0 in a few steps, none of which costs it a reachable voter (slow)', () => {
  forSurveys((first, random) => {
    const survey = settled(first);
    const all = placingNodes(survey, new Map());
    const [demand = assert.fail()] = survey.demands;
    const countMin = demand.replicationFactor || keptVoterCount(survey);
    let voters = onePerHost(all.nodes.filter(() => random.below(2) === 0));
    for (let count = 0; ; count++) {
      assert.ok(count < 20, 'the steps come to an end');
      const ids = voters.map(({ nodeId }) => nodeId);
      const partition = { ...demand, partitionId: 1, voters: ids, learners: [], mayGrow: true };
      const roles = followingRoles(all, partition, keptVoterCount(survey));
      if (roles === undefined) return;
      const next = all.nodes.filter(({ nodeId }) =>
        roles.has(nodeId) ? roles.get(nodeId) === 'voter' : ids.includes(nodeId),
      );
      assert.ok(2 * reachableCount(voters) > voters.length, 'there is a quorum');
      assert.ok(reachableCount(next) >= Math.min(reachableCount(voters), countMin));
      assert.ok(next.length >= Math.min(voters.length, countMin), 'the replication factor holds');
      assert.equal(onePerHost(next).length, next.length, 'a host gets one vote');
      voters = next;
    }
  });
});

test('exactly the members without any vote that stay away, or are leaving, are removed', () => {
  forSurveys((survey, random) => {
    const votes = new Map(survey.nodes.map(({ nodeId }) => [nodeId, oneOf(random, [0, 0, 1])]));
    const removed = dueRemovals(survey, votes, lostAfterTimeouts);
    for (const { nodeId, absentElections, isLeaving } of survey.nodes) {
      const hasVote = survey.voters.includes(nodeId) || votes.get(nodeId) === 1;
      const isDue = absentElections >= lostAfterTimeouts || isLeaving;
      assert.equal(removed.includes(nodeId), isDue && !hasVote);
    }
  });
});

test('a member fails alone only in a partition that has a leader, and a majority without it', () => {
  const partitions = [{ partitionId: 1, voters: ['a', 'b', 'c'] }];
  const alone = (failures: Record<string, number[]>): string => {
    const sets = Object.entries(failures).map(([id, ids]) => [id, new Set(ids)] as const);
    return [...failingAlone(partitions, new Map(sets))].join('');
  };
  assert.equal(alone({ a: [1], b: [], c: [], d: [1] }), 'ad');
  assert.equal(alone({ a: [1], b: [1], c: [], d: [] }), '');
  assert.equal(alone({ a: [1], b: [], d: [] }), '');
  assert.equal(alone({ a: [2], b: [], c: [], d: [] }), '');
});

test('a new node expects the vote of a voter that has just begun to fail', () => {
  assert.ok(!expectsVoteChange(plainSurvey({}), 'd'));
  assert.ok(expectsVoteChange(plainSurvey({ a: { failingElections: 0 } }), 'd'));
});

test('a low value does not shrink a cluster because the voter with the right one is away', () => {
  const away = { state: 'unreachable', absentElections: replacedElections } as const;
  const survey = plainSurvey({
    a: { wantedCount: 1 },
    b: { wantedCount: undefined },
    c: away,
    d: away,
    e: away,
  });
  assert.equal(nextVoteChange(survey), undefined);
});
