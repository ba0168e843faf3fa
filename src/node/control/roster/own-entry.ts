// Brings this node's own entry in the roster up to date: it commits its endpoint after a move, and gets its replicas after
// it was admitted. The roster says what is left to do, so the work continues after a restart.

import { isKommanderError } from '../../../base/errors.ts';
import { isEverywhere, isRetired, partitionIdsOf } from '../../../cluster/partition-map.ts';
import { hasLabels } from '../../../cluster/placement.ts';
import {
  isJoining,
  memberNamed,
  type Roster,
  type RosterMember,
  withEndpoint,
  withPhases,
} from '../../../cluster/roster.ts';
import { type Host, partitionOf } from '../../host.ts';
import { hasReplica } from '../../replica/state/partition.ts';
import { ownEndpoint } from '../formation/endpoints.ts';
import { refreshMap } from '../map/committing.ts';
import { backgroundCall, type Call, pause } from '../members/leader-calls.ts';
import { changeWithNewPartitions, type Goal } from '../members/partition-steps.ts';
import { commitRoster } from './committing.ts';

/** Begins what is to be done, unless it is under way. */
export function advanceOwnEntry(host: Host): void {
  const { rosterWork: work, roster } = host;
  const own = memberNamed(roster, host.settings.nodeId);
  if (own === undefined || (!isJoining(own) && afterMove(host, roster) === undefined)) {
    work.ownChange?.abort();
    return;
  }
  if (work.ownChange !== undefined) return;
  work.ownChange = new AbortController();
  void update(backgroundCall(host, work.ownChange.signal), own);
}

/** Never rejects: what has failed is logged, and begun again. */
async function update(call: Call, own: RosterMember): Promise<void> {
  const { host } = call;
  const { rosterWork: work } = host;
  try {
    if (afterMove(host, host.roster) === undefined) await takeReplicas(call, own);
    else await commitRoster(call, (roster) => afterMove(host, roster));
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    const isOver = isKommanderError(error, 'ABORTED') || host.state !== 'running';
    if (isOver || reason === work.ownProblem) return;
    work.ownProblem = reason;
    const level = isKommanderError(error) ? 'info' : 'error';
    if (isJoining(own)) host.observe({ level, name: 'join-waits', fields: { reason } });
    else host.observe({ level, name: 'move-waits', fields: { reason } });
  } finally {
    work.ownChange = undefined;
  }
}

/** The next roster, if this node is not where the present one says. */
export function afterMove(host: Host, roster: Roster): Roster | undefined {
  const { nodeId } = host.settings;
  const endpoint = ownEndpoint(host);
  // A cluster gets no new format merely because it was upgraded.
  const isLeftOpen = memberNamed(roster, nodeId)?.endpoint === undefined;
  const isAsBefore = isLeftOpen || endpoint === host.releases.inheritedEndpoint;
  if (endpoint === undefined || (roster.version === 0 && isAsBefore)) return undefined;
  return withEndpoint(roster, { nodeId, endpoint, movedAt: host.startedAt });
}

async function takeReplicas(call: Call, { nodeId, phase }: RosterMember): Promise<void> {
  const { host } = call;
  await refreshMap(host, call.limits);
  const role = phase === 'joiningAsVoter' ? 'voter' : 'learner';
  // A voter gets its share of the other partitions from the balancer.
  const isMeant = (id: number): boolean =>
    role === 'voter'
      ? isEverywhere(host.map, id)
      : hasLabels(host.settings, host.map.entries.get(id)?.placement.labels ?? []);
  const partitions = partitionIdsOf(host.map)
    .filter(isMeant)
    .map((id) => partitionOf(host, id));
  const goal: Goal = {
    partitions,
    roles: new Map([[nodeId, role]]),
    replicaIds: host.replicaIds,
  };
  await changeWithNewPartitions(call, goal, isMeant);
  for (const partition of partitions) {
    while (!hasReplica(partition) && !isRetired(host.map, partition.id) && isMeant(partition.id))
      await pause(call, partition, `${nodeId} must catch up first`);
  }
  await commitRoster(call, (roster) =>
    withPhases(roster, (each) =>
      each.nodeId === nodeId && isJoining(each) ? 'member' : each.phase,
    ),
  );
}
