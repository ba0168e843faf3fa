// How a doubt begins, grows, survives a restart and ends.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ComparedReplica,
  comparedReplica,
  refusal,
} from '../../../../test/support/compared-replica.ts';
import { metaKeys } from '../../shared/index.ts';
import { doubtElections, forgetWithheld, tryWithhold } from '../snapshots/withholding.ts';
import type { Difference, SuspectedDivergence } from '../state/outcomes.ts';
import { isInDoubt } from '../state/partition.ts';
import {
  type Evidence,
  forgetOutcomes,
  isUndecided,
  raiseDoubt,
  reviewDoubt,
  trustedSources,
} from './divergences.ts';
import { outcomesOf } from './outcome-history.ts';
import { factsOf, resumeDoubts, storeDoubts } from './stored-divergences.ts';
import { troubledReplicas } from './verdicts.ts';

/** The replica refuses a command, by default at index 5. A caller got another outcome from "b". */
function differ(replica: ComparedReplica, difference: Difference, more: Partial<Evidence> = {}) {
  const evidence = { difference, index: 5, dissenter: 'b', isTold: true, ...more };
  replica.apply([evidence.index, refusal]);
  raiseDoubt(replica.replicas, replica.partition, evidence);
  return review(replica);
}

function hear(replica: ComparedReplica, index: number, groups: string): string {
  replica.hear(index, groups);
  return review(replica);
}

function review({ replicas, partition }: ComparedReplica): string {
  reviewDoubt(replicas, partition);
  const doubt = partition.outcomes?.suspectedDivergence;
  assert.equal(replicas.outcomes.suspectedPartitions.has(partition), doubt !== undefined);
  if (doubt === undefined) return 'none';
  const state = isInDoubt(partition) ? 'fenced' : 'open';
  return `${state}: ${doubt.difference} at ${doubt.index} by ${[...doubt.dissenters].join('')}`;
}

function doubtOf({ partition }: ComparedReplica): SuspectedDivergence {
  return outcomesOf(partition).suspectedDivergence ?? assert.fail('there is no doubt');
}

function doubtEvents({ events }: ComparedReplica): string[] {
  return events.flatMap(({ level, name }) => (name.includes('doubt') ? `${level} ${name}` : []));
}

/** The replica after a restart with what it has stored. */
function restarted(replica: ComparedReplica): ComparedReplica {
  storeDoubts(replica.replicas);
  const next = comparedReplica();
  resumeDoubts(next.replicas, replica.meta);
  outcomesOf(next.partition).isComparisonPending = true;
  return next;
}

test('a worse difference replaces a doubt and keeps its dissenters, and a milder one joins it', () => {
  const replica = comparedReplica('abcd');
  assert.equal(differ(replica, 'result'), 'open: result at 5 by b');
  assert.equal(
    differ(replica, 'lacking', { index: 6, dissenter: 'c' }),
    'fenced: lacking at 6 by bc',
  );
  const milder = { index: 7, dissenter: 'd', isTold: false };
  assert.equal(differ(replica, 'surplus', milder), 'fenced: lacking at 6 by bcd');
  assert.deepEqual(factsOf(replica.replicas, doubtOf(replica)), {
    ...{ difference: 'lacking', index: 6, isTold: true },
    dissenters: ['b', 'c', 'd'],
    outcome: '2 0',
  });
});

test('a snapshot is withheld anew after one has arrived, or a dissenter has led', () => {
  const replica = comparedReplica();
  const { replicas, partition } = replica;
  const allTicks = doubtElections * replicas.settings.electionTicks;
  function withheldTicks(): number {
    let ticks = 0;
    while (tryWithhold(replicas, partition, 'c')) ticks += 1;
    return ticks;
  }
  function ledBy(leader: number): number {
    partition.raft.leader = leader;
    review(replica);
    return withheldTicks();
  }
  assert.equal(withheldTicks(), 0);
  differ(replica, 'lacking');
  assert.equal(withheldTicks(), allTicks);
  forgetWithheld(partition, 'c');
  assert.equal(withheldTicks(), allTicks);
  assert.deepEqual([ledBy(3), ledBy(2)], [0, allTicks]);
});

test('a fence stays when a difference follows that alone would raise none', () => {
  const replica = comparedReplica();
  differ(replica, 'result');
  assert.equal(hear(replica, 5, 'a b'), 'fenced: result at 5 by b');
  assert.equal(differ(replica, 'effects', { index: 6 }), 'fenced: effects at 6 by b');
  hear(replica, 6, 'a b');
  assert.deepEqual(doubtEvents(replica), ['error replica-in-doubt']);
});

test('only a leader without another doubt or a known difference takes up an untold one', () => {
  const [follower, leader, informed] = [comparedReplica(), comparedReplica(), comparedReplica()];
  for (const { partition } of [leader, informed]) Object.assign(partition.raft, { role: 'leader' });
  informed.hear(1, 'ab c');
  assert.equal(differ(follower, 'untold'), 'none');
  assert.equal(differ(informed, 'untold'), 'none');
  assert.equal(differ(leader, 'untold'), 'open: untold at 5 by b');
  assert.equal(isUndecided(leader.partition), false);
  assert.equal(differ(leader, 'untold', { dissenter: 'c' }), 'open: untold at 5 by b');
  assert.equal(differ(leader, 'result', { dissenter: 'c' }), 'open: result at 5 by c');
});

test('equal states end a doubt, and its kind of difference is then known to be harmless', () => {
  const replica = comparedReplica();
  differ(replica, 'surplus');
  assert.equal(isUndecided(replica.partition), true);
  assert.equal(hear(replica, 5, 'abc'), 'none');
  assert.deepEqual(doubtEvents(replica), []);
  assert.equal(differ(replica, 'result', { index: 6 }), 'open: result at 6 by b');
  assert.equal(isUndecided(replica.partition), false);
  hear(replica, 6, 'abc');
  assert.equal(outcomesOf(replica.partition).harmless, 'surplus');
});

test('a verdict from before a difference, or without either side, says nothing about it', () => {
  const replica = comparedReplica();
  const fenced = differ(replica, 'lacking');
  assert.equal(hear(replica, 4, 'abc'), fenced);
  assert.equal(hear(replica, 5, 'bc'), fenced);
  assert.equal(hear(replica, 5, 'ac'), fenced);
  assert.equal(outcomesOf(replica.partition).harmless, undefined);
});

test('equal states between two differences leave the doubt open for the later one', () => {
  const replica = comparedReplica();
  differ(replica, 'result');
  differ(replica, 'result', { index: 8 });
  doubtOf(replica).isChecked = true;
  assert.equal(hear(replica, 7, 'abc'), 'open: result at 5 by b');
  assert.equal(hear(replica, 8, 'abc'), 'none');
});

test('different states are logged once, and their later equality makes nothing harmless', () => {
  const replica = comparedReplica();
  const outcomes = outcomesOf(replica.partition);
  differ(replica, 'lacking');
  outcomes.contradicted.add('b');
  hear(replica, 5, 'bc a');
  review(replica);
  assert.equal(isUndecided(replica.partition), false);
  assert.deepEqual(replica.events.at(-1)?.fields, {
    partitionId: 1,
    index: 5,
    reason: 'the command of entry 5 failed here, but succeeded on b and c',
  });
  assert.equal(hear(replica, 6, 'abc'), 'none');
  assert.deepEqual(doubtEvents(replica), ['error replica-in-doubt', 'info doubt-ended']);
  assert.deepEqual([outcomes.harmless, outcomes.contradicted.size], [undefined, 0]);
});

test('a doubt outlasts the removal of a dissenter whose state another replica has too', () => {
  const replica = comparedReplica('abcde');
  differ(replica, 'lacking');
  assert.equal(hear(replica, 5, 'bc ae d'), 'fenced: lacking at 5 by bc');
  replica.remove('b');
  assert.equal(review(replica), 'fenced: lacking at 5 by c');
  replica.remove('c');
  assert.equal(review(replica), 'none');
});

test('a verdict about fewer replicas does not take the sources of a rebuild away', () => {
  const replica = comparedReplica();
  const { replicas, partition } = replica;
  outcomesOf(partition).comparedIndexes.set('b', 5).set('c', 5);
  differ(replica, 'lacking');
  hear(replica, 5, 'a b');
  assert.deepEqual(trustedSources(replicas, partition), []);
  hear(replica, 6, 'bc a');
  hear(replica, 7, 'a b');
  assert.deepEqual(trustedSources(replicas, partition), ['b', 'c']);
  Object.assign(replicas.settings, { rebuildReplicas: false });
  assert.deepEqual(trustedSources(replicas, partition), []);
});

test('a dissenter with a worse doubt of its own no longer fences a replica', () => {
  const replica = comparedReplica('ab');
  differ(replica, 'surplus');
  assert.equal(hear(replica, 5, 'a b'), 'fenced: surplus at 5 by b');
  outcomesOf(replica.partition).weights.set('b', 2);
  assert.equal(review(replica), 'none');
  assert.ok(replica.replicas.turns.dirty.has(replica.partition), 'it takes up its work again');
});

test('once all states differ, only a misfit raises a doubt until they are equal again', () => {
  const replica = comparedReplica();
  replica.hear(1, 'a b c');
  assert.equal(differ(replica, 'lacking'), 'none');
  replica.hear(2, 'a b');
  assert.equal(differ(replica, 'lacking'), 'none');
  replica.hear(3, 'abc');
  assert.equal(differ(replica, 'lacking'), 'fenced: lacking at 5 by b');
  assert.equal(hear(replica, 5, 'a b c'), 'none');
  assert.equal(differ(replica, 'misfit', { index: 6 }), 'fenced: misfit at 6 by b');
});

test('the time that another result may go unchecked counts from the doubt', () => {
  const replica = comparedReplica();
  replica.clock.stall(1_000);
  replica.replicas.peers.table.delete('c');
  differ(replica, 'result');
  doubtOf(replica).outcomes.set('b', 'other');
  replica.clock.stall(399);
  assert.equal(review(replica), 'open: result at 5 by b');
  replica.clock.stall(1);
  assert.equal(review(replica), 'fenced: result at 5 by b');
});

test('a doubt ends with the state that it is about', () => {
  const endings: ((replica: ComparedReplica) => void)[] = [
    ({ replicas, partition }) => forgetOutcomes(replicas, partition),
    ({ replicas }) => replicas.partitions.clear(),
    (replica) => replica.remove('a'),
  ];
  for (const end of endings) {
    const replica = comparedReplica();
    differ(replica, 'lacking');
    storeDoubts(replica.replicas);
    end(replica);
    assert.deepEqual([review(replica), replica.partition.outcomes], ['none', undefined]);
    assert.equal(review(restarted(replica)), 'none');
  }
});

test('a replica without a doubt has no sources, and nothing to end', () => {
  const { replicas, partition } = comparedReplica();
  for (let count = 0; count < 2; count++) {
    assert.deepEqual([trustedSources(replicas, partition), isUndecided(partition)], [[], false]);
    forgetOutcomes(replicas, partition);
  }
});

test('a replica with other effects waits for a third one that is in contact', () => {
  const replica = comparedReplica();
  assert.equal(differ(replica, 'effects'), 'open: effects at 5 by b');
  doubtOf(replica).outcomes.set('b', 'other');
  assert.equal(review(replica), 'open: effects at 5 by b');
  replica.replicas.peers.table.delete('c');
  assert.equal(review(replica), 'fenced: effects at 5 by b');
});

test('of two verdicts about the same replicas, the later one counts', () => {
  const replica = comparedReplica();
  differ(replica, 'lacking');
  hear(replica, 5, 'ac b');
  hear(replica, 6, 'bc a');
  assert.deepEqual(doubtOf(replica).groups, [['b', 'c'], ['a']]);
});

test('a replica that has stopped keeps its doubt', () => {
  const replica = comparedReplica();
  const fenced = differ(replica, 'lacking');
  Object.assign(replica.partition, { stopError: new Error('stopped') });
  assert.equal(review(replica), fenced);
});

test('a fence, its dissenters and its contradictions survive a restart', () => {
  const replica = comparedReplica();
  outcomesOf(replica.partition).contradicted.add('c');
  differ(replica, 'result');
  assert.equal(hear(replica, 5, 'a b'), 'fenced: result at 5 by b');
  storeDoubts(replica.replicas);
  differ(replica, 'result', { dissenter: 'c' });
  const next = restarted(replica);
  assert.ok(isInDoubt(next.partition), 'before the first review');
  assert.equal(review(next), 'fenced: result at 5 by bc');
  assert.deepEqual(
    factsOf(next.replicas, doubtOf(next)),
    factsOf(replica.replicas, doubtOf(replica)),
  );
  assert.deepEqual([...outcomesOf(next.partition).contradicted], ['c']);
  assert.equal(review(restarted(next)), 'fenced: result at 5 by bc');
});

test('a fence is stored when it rises, and again when a worse difference follows', () => {
  const replica = comparedReplica();
  outcomesOf(replica.partition).harmless = 'result';
  differ(replica, 'result');
  replica.replicas.outcomes.isUnstored = true;
  assert.equal(review(restarted(replica)), 'none');
  hear(replica, 5, 'a b');
  assert.equal(isInDoubt(restarted(replica).partition), true);
  differ(replica, 'lacking', { index: 6 });
  assert.equal(review(restarted(replica)), 'fenced: lacking at 6 by b');
});

test('a stored doubt is dropped if the partition is gone, or no longer compares outcomes', () => {
  const replica = comparedReplica();
  differ(replica, 'lacking');
  storeDoubts(replica.replicas);
  const [gone, plain] = [comparedReplica(), comparedReplica()];
  gone.replicas.partitions.clear();
  Object.assign(plain.partition, { machine: { stateDigest() {} } });
  for (const next of [gone, plain]) {
    resumeDoubts(next.replicas, replica.meta);
    assert.equal(review(restarted(next)), 'none');
  }
});

test('an open doubt survives a restart too, under a key that release 0.4.0 does not read', () => {
  const replica = comparedReplica();
  differ(replica, 'result', { isTold: false });
  storeDoubts(replica.replicas);
  differ(replica, 'result');
  const next = restarted(replica);
  assert.deepEqual([review(next), doubtOf(next).isTold], ['open: result at 5 by b', true]);
  assert.equal(review(restarted(next)), 'open: result at 5 by b');
  assert.deepEqual([...(replica.meta.get(metaKeys.doubts) ?? [])], [0]);
  hear(replica, 5, 'abc');
  assert.equal(review(restarted(replica)), 'none');
});

test('a difference that was harmless before, or is known already, costs no write', () => {
  const [harmless, fenced] = [comparedReplica(), comparedReplica()];
  outcomesOf(harmless.partition).harmless = 'result';
  differ(fenced, 'lacking');
  storeDoubts(fenced.replicas);
  fenced.meta.clear();
  for (const replica of [harmless, fenced]) {
    differ(replica, 'result', { index: 6 });
    storeDoubts(replica.replicas);
    assert.equal(replica.meta.size, 0);
  }
});

test('outcomes count again once states that all differed have agreed', () => {
  const replica = comparedReplica();
  replica.hear(1, 'a b c');
  assert.equal(differ(replica, 'result', { index: 2 }), 'none');
  replica.hear(3, 'ac b');
  assert.equal(differ(replica, 'result', { index: 4 }), 'none', 'the difference has not ended');
  replica.hear(4, 'abc');
  // The verdict on a new difference arrives before its outcomes.
  replica.hear(5, 'ac b');
  assert.equal(differ(replica, 'result'), 'fenced: result at 5 by b');
});

test('outcomes count again once the replicas that all differed have been removed', () => {
  const replica = comparedReplica('abcde');
  replica.hear(1, 'a d e');
  assert.equal(differ(replica, 'result', { index: 2, dissenter: 'd' }), 'none');
  replica.remove('d');
  replica.remove('e');
  assert.deepEqual(troubledReplicas(replica.replicas), []);
  replica.hear(5, 'ac b');
  assert.equal(differ(replica, 'result'), 'fenced: result at 5 by b');
});
