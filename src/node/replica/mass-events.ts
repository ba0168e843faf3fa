// Keeps the log readable when thousands of partitions do the same at once: on a node with many
// partitions (`isCrowded`), only the first events of a name keep their level. The others are
// `debug`, and one line gives their number. Leaders change together whenever a node comes or goes,
// so their changes are summed up on smaller nodes too.

import type { ObservedEvent } from '../../ports/observer.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { isCrowded } from './replicas.ts';
import type { Replicas } from './state/context.ts';
import type { LeaderLog } from './state/leadership.ts';

/** Events of one name per election timeout. */
export const massEventsMax = 16;

/** Logs an event that all partitions may have at the same time. */
export function observeMassEvent(replicas: Replicas, event: ObservedEvent): void {
  const count = (replicas.massEvents.get(event.name) ?? 0) + 1;
  if (isCrowded(replicas)) replicas.massEvents.set(event.name, count);
  replicas.observe(count > massEventsMax ? { ...event, level: 'debug' } : event);
}

/**
 * Logs `leader-changed`. The first new leader of an election timeout is `info`, and so is each on a
 * node with only one partition besides the system partition. The loss of a leader is left to the
 * summary, because the next leader usually follows at once.
 */
export function observeLeaderChange(
  replicas: Replicas,
  fields: { readonly partitionId: PartitionId; readonly leader: NodeId | undefined },
): void {
  const { leaderLog, partitions } = replicas;
  const isShown = fields.leader !== undefined && (!leaderLog.hasLine || partitions.size <= 2);
  if (isShown) {
    leaderLog.hasLine = true;
    leaderLog.untold.delete(fields.partitionId);
  } else {
    leaderLog.omittedCount += 1;
    leaderLog.untold.set(fields.partitionId, fields.leader);
  }
  replicas.observe({ level: isShown ? 'info' : 'debug', name: 'leader-changed', fields });
}

/** Called once per election timeout, and when the node closes. */
export function sumUpMassEvents(replicas: Replicas): void {
  sumUpLeaderChanges(replicas);
  for (const [eventName, total] of replicas.massEvents) {
    const fields = { eventName, count: total - massEventsMax };
    if (fields.count > 0) replicas.observe({ level: 'info', name: 'events-omitted', fields });
  }
  replicas.massEvents.clear();
}

function sumUpLeaderChanges(replicas: Replicas): void {
  const { leaderLog } = replicas;
  if (leaderLog.untold.size > 0) {
    // Thousands of partition ids would make the line too long.
    const outcome = isCrowded(replicas) ? {} : partitionsByLeader(leaderLog.untold);
    const fields = { eventName: 'leader-changed', count: leaderLog.omittedCount, ...outcome };
    replicas.observe({ level: 'info', name: 'events-omitted', fields });
  }
  leaderLog.hasLine = false;
  leaderLog.omittedCount = 0;
  leaderLog.untold.clear();
}

function partitionsByLeader(untold: LeaderLog['untold']): ObservedEvent['fields'] {
  const ids = [...untold.keys()].sort((one, other) => one - other);
  const groups = Map.groupBy(ids, (id) => untold.get(id));
  const leaderless = groups.get(undefined);
  groups.delete(undefined);
  return { leaders: Object.fromEntries(groups), ...(leaderless && { leaderless }) };
}
