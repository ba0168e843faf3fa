// A systematic search of the real core. One fair schedule does the pending events (writes, applies
// and messages) until none is left. The search visits every history that departs from that schedule
// at most `depth` times, the fewest departures first, so the first violation has a shortest
// history.

import { assert } from '../../../src/base/assert.ts';
import { messageOf } from '../../../src/base/thrown.ts';
import { isMember } from '../../../src/raft/membership.ts';
import { priorityMax } from '../../../src/raft/state.ts';
import { EntryKind, emptyConfState, proposedEntry } from '../../../src/raft/types.ts';
import { type Cluster, dueEvent, fork, keyOf, settle, stepsMax, tryStep } from './cluster.ts';
import { diskOf, snapshotOf } from './disk.ts';
import { departures, move } from './moves.ts';
import { checkProgress } from './progress.ts';
import { newReplica } from './replica.ts';
import type { Scenario } from './scenarios.ts';
import { HashSet, intern } from './values.ts';

/** A state, and the last departure of the history that has led to it. */
interface Visit {
  readonly cluster: Cluster;
  readonly stepCount: number;
  readonly departure: Departure | undefined;
}

interface Departure {
  readonly from: Visit;
  readonly text: string;
}

/**
 * @returns the number of states
 * @throws the first broken rule, with its history
 */
export function search(scenario: Scenario, depth: number): number {
  const seen = new HashSet();
  const frontier: Visit[] = [];
  let stateCount = 0;

  function followFairSchedule(departure: Departure | undefined, departureCount: number): void {
    try {
      const cluster = departure ? fork(departure.from.cluster) : firstCluster(scenario);
      if (departure !== undefined) move(cluster, departure.text);
      let stepCount = departure?.from.stepCount ?? 0;
      for (let key = keyOf(cluster); !seen.has(key); key = keyOf(cluster)) {
        seen.add(key);
        stateCount += 1;
        if (departureCount < depth) frontier.push({ cluster: fork(cluster), stepCount, departure });
        if (!tryStep(cluster)) return checkProgress(cluster);
        assert(++stepCount < stepsMax, 'messages come to an end');
      }
    } catch (cause) {
      throw new Error([messageOf(cause), ...historyOf(departure)].join('\n  '), { cause });
    }
  }

  followFairSchedule(undefined, 0);
  for (let count = 1; count <= depth; count++) {
    for (const from of frontier.splice(0)) {
      for (const text of departures(from.cluster, scenario))
        followFairSchedule({ from, text }, count);
    }
  }
  return stateCount;
}

function firstCluster(scenario: Scenario): Cluster {
  const { voters = [1, 2, 3], learners = [], emptyCount = 0 } = scenario;
  const members = { ...emptyConfState, voters, learners };
  const committed = [intern({ index: 1, term: 1, ...proposedEntry(EntryKind.normal) })];
  const replicas = Array.from({ length: voters.length + learners.length + emptyCount }, (_, at) => {
    const id = at + 1;
    const base = isMember(members, id)
      ? snapshotOf(committed, members)
      : snapshotOf([], emptyConfState);
    const hardState = { term: base.term, votedFor: undefined, commitIndex: base.index };
    const priority = id === scenario.priority0 ? 0 : priorityMax;
    const commitMax = (id === 1 ? scenario.commitMax : undefined) ?? Infinity;
    return newReplica({ id, priority, commitMax }, diskOf(hardState, base, base.log));
  });
  const past = intern({ ledTerms: [], committed, commitTerms: [1] });
  const cluster: Cluster = { replicas, events: [], stalls: [], past };
  for (const moves of scenario.start) {
    settle(cluster);
    for (const text of moves.split(', ')) move(cluster, text);
  }
  return cluster;
}

function historyOf(departure: Departure | undefined): string[] {
  if (departure === undefined) return [];
  const { from, text } = departure;
  const due = dueEvent(from.cluster);
  const what = due?.input.verb === 'receive' ? due.input.message.type : due?.input.verb;
  const moment = due === undefined ? 'at rest' : `before ${what} from ${due.from} to ${due.to}`;
  return [...historyOf(from.departure), `step ${from.stepCount}, ${moment}: ${text}`];
}
