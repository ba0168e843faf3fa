// One state of the search: the replicas, the events under way, and what has ever been decided.
// Every input to a replica is followed by the checks of safety (Figure 3 of the Raft paper).

import { assert } from '../../../src/base/assert.ts';
import { isVoter } from '../../../src/raft/membership.ts';
import type { ConfState } from '../../../src/raft/types.ts';
import type { Disk, Log } from './disk.ts';
import { type Event, type Input, type Replica, react } from './replica.ts';
import { hashOf, intern } from './values.ts';

/** Holds back the events of one channel, or all that cross a cut of the network. */
export interface Stall {
  readonly name: string;
  readonly channel: number | undefined;
  /** A bit for each replica on one side of the cut. */
  readonly sideBits: number;
}

export interface Cluster {
  /** By id, from 1 on. */
  readonly replicas: Replica[];
  /** By channel, and then by age. */
  events: Event[];
  stalls: readonly Stall[];
  past: {
    readonly ledTerms: readonly number[];
    readonly committed: Log;
    /** The term in which each of those entries was committed. */
    readonly commitTerms: readonly number[];
  };
}

export const stepsMax = 2_000;

export function fork({ replicas, events, stalls, past }: Cluster): Cluster {
  return { replicas: replicas.slice(), events: events.slice(), stalls, past };
}

export function keyOf({ replicas, events, stalls, past }: Cluster): number {
  return hashOf([replicas, events, stalls, past]);
}

export function replicaOf({ replicas }: Cluster, id: number): Replica {
  return replicas[id - 1] as Replica;
}

export function holdsBack({ channel, sideBits }: Stall, event: Event): boolean {
  return channel === event.channel || (((sideBits >> event.from) ^ (sideBits >> event.to)) & 1) > 0;
}

/** What the fair schedule does next; undefined if the cluster is at rest. */
export function dueEvent({ events, stalls }: Cluster): Event | undefined {
  return events.find((event) => !stalls.some((stall) => holdsBack(stall, event)));
}

export function enqueue({ events }: Cluster, event: Event): void {
  events.splice(events.findLastIndex(({ channel }) => channel <= event.channel) + 1, 0, event);
}

export function dequeue({ events }: Cluster, event: Event): void {
  events.splice(events.indexOf(event), 1);
}

/** Takes one step of the fair schedule. @returns false if the cluster is at rest */
export function tryStep(cluster: Cluster): boolean {
  const event = dueEvent(cluster);
  if (event === undefined) return false;
  dequeue(cluster, event);
  give(cluster, event.to, event.input);
  return true;
}

export function settle(cluster: Cluster): void {
  for (let count = 0; tryStep(cluster); count++)
    assert(count < stepsMax, 'messages come to an end');
}

export function give(cluster: Cluster, id: number, input: Input): void {
  const { past } = cluster;
  const before = replicaOf(cluster, id);
  const { after, events } = react(before, intern(input));
  cluster.replicas[id - 1] = after;
  for (const event of events) enqueue(cluster, event);
  if (after.raft.role === 'leader' && before.raft.role !== 'leader') noteElected(cluster, after);
  noteCommitted(cluster, after);
  if (after.disk !== before.disk || cluster.past !== past) checkDisks(cluster, after.disk);
}

/** The search does not count with the core's own function, which is under test. */
export function hasQuorum(members: ConfState, counts: (id: number) => boolean): boolean {
  return [members.voters, members.votersOutgoing].every(
    (ids) => ids.length === 0 || 2 * ids.filter(counts).length > ids.length,
  );
}

function noteElected(cluster: Cluster, { raft: { currentTerm }, log }: Replica): void {
  const { ledTerms, committed, commitTerms } = cluster.past;
  assert(!ledTerms.includes(currentTerm), 'a term has one leader');
  assert(
    commitTerms.every((term, at) => term > currentTerm || log[at] === committed[at]),
    'a leader has every entry that was committed before its term',
  );
  const terms = [...ledTerms, currentTerm].sort((one, other) => one - other);
  cluster.past = intern({ ledTerms: terms, committed, commitTerms });
}

function noteCommitted(cluster: Cluster, { raft, log }: Replica): void {
  const { past } = cluster;
  const { commitIndex } = raft.log;
  for (let at = 0; at < Math.min(commitIndex, past.committed.length); at++)
    assert(log[at] === past.committed[at], 'one entry is committed at an index');
  if (commitIndex <= past.committed.length) return;
  const committed = log.slice(0, commitIndex);
  const commitTerms = committed.map((_, at) => past.commitTerms[at] ?? raft.currentTerm);
  cluster.past = intern({ ledTerms: past.ledTerms, committed, commitTerms });
}

function checkDisks(cluster: Cluster, changed: Disk): void {
  const { committed } = cluster.past;
  for (const { raft, disk } of cluster.replicas) {
    const sharedAt = changed.log.findLastIndex(({ term }, at) => disk.log[at]?.term === term);
    for (let at = 0; at <= sharedAt; at++)
      assert(changed.log[at] === disk.log[at], 'logs are equal up to an entry that they share');
    // Looking ahead saves the departures that a power cut and an election would cost.
    const isComplete = disk.log[committed.length - 1] === committed.at(-1);
    if (isComplete || !isVoter(disk.members, raft.id)) continue;
    assert(
      !hasQuorum(disk.members, (voter) => replicaOf(cluster, voter).disk.rank <= disk.rank),
      'a replica that lacks a committed entry cannot be elected',
    );
  }
}
