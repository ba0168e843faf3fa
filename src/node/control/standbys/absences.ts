// For how long each member has been absent, or has not worked. Neither its own restarts begin that
// time again, nor those of the nodes that watch it. The time in which this node was cut off itself
// does not count: after an outage, the members that return last must not be taken for lost.

import { list, nothing, record, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { replacedElections } from '../../../cluster/standbys.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { callInBackground, type Topic, takesCalls } from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Reports } from '../balance/reports.ts';
import type { Control } from '../state/context.ts';

/** A process has worked once it has run for so many election timeouts without a failure. */
const workedElections = 2;

interface Absence {
  readonly replicaId: ReplicaId;
  readonly absentMs: number;
}

/**
 * A node that has just started says nothing of a member that it knows nothing of. One without the
 * option `voters` says nothing at all, because it does not tell an outage from an absence.
 */
export const absencesTopic: Topic<void, readonly Absence[], Control> = {
  name: 'absences',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: list(record<Absence>({ replicaId: whole, absentMs: whole }), memberCountMax),
  answer: absencesOf,
};

function absencesOf(control: Control): Absence[] {
  return [...control.peers.replicaIds].flatMap(([nodeId, replicaId]) => {
    const isKnown = wasHeard(control, nodeId) || control.standbys.absentSinceTicks.has(replicaId);
    if (control.settings.voters === undefined || (isYoung(control) && !isKnown)) return [];
    return { replicaId, absentMs: absentTicks(control, nodeId) * control.settings.tickMs };
  });
}

/**
 * After a start, asks each peer once which members were absent before. The shortest absence counts,
 * because a single link may be at fault. Called at every tick.
 */
export function learnAbsences(control: Control): void {
  const { peers, standbys, node, settings } = control;
  standbys.runningSinceTick ??= node.tickCount;
  if (!isYoung(control)) return;
  for (const peer of peers.table.keys()) {
    if (standbys.askedIds.has(peer) || !takesCalls(peers, peer)) continue;
    standbys.askedIds.add(peer);
    const call = { topic: absencesTopic, request: undefined, limits: limitsIn(control) };
    void callInBackground(peers, peer, call).then((absences) => {
      for (const { replicaId, absentMs } of absences ?? []) {
        const sinceTick = node.tickCount - Math.floor(absentMs / settings.tickMs);
        const knownTick = standbys.absentSinceTicks.get(replicaId) ?? sinceTick;
        standbys.absentSinceTicks.set(replicaId, Math.max(knownTick, sinceTick));
      }
    });
  }
}

/**
 * A member is absent while it is silent, or while it is heard but does not answer, as over a link
 * that works one way.
 */
export function absentTicks(control: Control, nodeId: NodeId): number {
  const { standbys, peers, node } = control;
  const replicaId = peers.replicaIds.get(nodeId) ?? 0;
  const earlierTick = wasHeard(control, nodeId)
    ? undefined
    : standbys.absentSinceTicks.get(replicaId);
  const sinceTick = Math.min(
    node.tickCount - (peers.table.get(nodeId)?.silentTicks ?? 0),
    standbys.missedSinceTicks.get(replicaId) ?? Infinity,
    earlierTick ?? Infinity,
  );
  return node.tickCount - Math.max(sinceTick, standbys.cutOffAtTick);
}

/** Called with each survey. @param failingIds the members with a trouble of their own */
export function noteWorking(
  control: Control,
  reports: Reports,
  failingIds: ReadonlySet<NodeId>,
): void {
  const { peers, standbys, node, settings } = control;
  const { troubledSinceTicks } = standbys;
  for (const id of troubledSinceTicks.keys())
    if (!peers.nodeIds.has(id)) troubledSinceTicks.delete(id);
  for (const [nodeId, replicaId] of peers.replicaIds) {
    const upElections = (reports.get(nodeId)?.meters.tickCount ?? 0) / settings.electionTicks;
    const isFailing = failingIds.has(nodeId);
    // A node notices its failure up to a timeout late, and rounds its duration down.
    const lostElections = isFailing ? (standbys.reports.get(nodeId)?.failingElections ?? 0) + 2 : 0;
    if (upElections - lostElections >= workedElections) troubledSinceTicks.delete(replicaId);
    else if ((isFailing || !reports.has(nodeId)) && !troubledSinceTicks.has(replicaId))
      troubledSinceTicks.set(replicaId, node.tickCount);
  }
}

/** The election timeouts for which no process of a member has worked. */
export function troubledElections(control: Control, nodeId: NodeId): number {
  const { peers, standbys, node, settings } = control;
  const sinceTick = standbys.troubledSinceTicks.get(peers.replicaIds.get(nodeId) ?? 0);
  const ticks = node.tickCount - Math.max(sinceTick ?? node.tickCount, standbys.cutOffAtTick);
  return ticks / settings.electionTicks;
}

function wasHeard({ peers, settings }: Control, nodeId: NodeId): boolean {
  return nodeId === settings.nodeId || peers.table.get(nodeId)?.gossipedVersions !== undefined;
}

function isYoung({ node, settings, standbys }: Control): boolean {
  const ticks = node.tickCount - (standbys.runningSinceTick ?? node.tickCount);
  return ticks < replacedElections * settings.electionTicks;
}
