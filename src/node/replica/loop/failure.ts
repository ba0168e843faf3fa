// Stops a replica, or the whole node, after a failure. Waiting callers get an error, and the cause is logged with its
// crash report.

import { isKommanderError, KommanderError, withoutEffect } from '../../../base/errors.ts';
import type { Host } from '../../host.ts';
import { failCalls } from '../../peers/calls.ts';
import { keepCrashReport } from '../crash-reports/crash-report.ts';
import { noReplica, outcomeUnknown } from '../proposals/errors.ts';
import { failProposals, failUnforwarded } from '../proposals/proposals.ts';
import { failReads } from '../reads/reads.ts';
import { wakeFeeds } from '../state/feed.ts';
import type { Partition } from '../state/partition.ts';
import { watch } from '../turns.ts';

/** Stops a replica after a failed internal check or a failure of the state machine. */
export function stopPartition(host: Host, partition: Partition, cause: unknown): void {
  // After closing, no caller waits and there is nothing left to protect.
  if (partition.stopped !== undefined || host.state === 'closed') return;
  // The state machine failed or found no room, not the core, so its recorded inputs would not help.
  const isOfMachine =
    isKommanderError(cause, 'APPLY_FAILED') || isKommanderError(cause, 'MEMORY_FULL');
  const evidence = isOfMachine ? undefined : keepCrashReport(host, partition, cause);
  const kept = evidence === undefined ? {} : { evidence };
  const error = isOfMachine ? cause : replicaStopped(partition, cause, kept);
  partition.stopped = error;
  watch(host, partition);
  host.observe({
    level: 'error',
    name: 'replica-stopped',
    fields: { partitionId: partition.id, error, ...kept },
  });
  host.events.emit('replicationError', { partitionId: partition.id, error });
  failCallers(host, partition, error);
}

function replicaStopped(
  { id: partitionId }: Partition,
  cause: unknown,
  kept: { readonly evidence?: string },
): KommanderError {
  const reason = cause instanceof Error ? cause.message : String(cause);
  const file = kept.evidence === undefined ? '' : `; see the crash report ${kept.evidence}`;
  return new KommanderError(
    `partition ${partitionId} stopped on this node: ${reason}; see the cause, then restart the node${file}`,
    { code: 'REPLICA_STOPPED', details: { partitionId, ...kept }, cause },
  );
}

/**
 * Stops the node: its callers get an error, and it stops sending, so that other nodes take over.
 */
export function failNode(host: Host, error: KommanderError): void {
  if (host.state === 'failed' || host.state === 'closed') return;
  host.state = 'failed';
  host.failure = error;
  const isRemoval = error.code === 'NODE_REMOVED';
  if (isRemoval)
    host.observe({ level: 'warn', name: 'node-removed', fields: { reason: error.message } });
  else host.observe({ level: 'error', name: 'node-failed', fields: { error } });
  host.stopTimer();
  failCalls(host);
  for (const partition of host.partitions.values()) {
    if (!isRemoval) host.events.emit('replicationError', { partitionId: partition.id, error });
    failCallers(host, partition, error);
  }
  if (isRemoval) host.events.emit('removed', { version: host.roster.version });
  // Closing the transport makes the followers elect a new leader after an election timeout. The delay lets the last
  // messages out.
  host.settings.clock.setTimer(host.settings.tickMs, () => {
    host.transport.close().catch((cause: unknown) => {
      host.observe({ level: 'error', name: 'transport-close-failed', fields: { error: cause } });
    });
  });
}

/**
 * Handles an empty data directory that the cluster does not know: callers get an error, and the node waits to be
 * readmitted.
 */
export function refuseNode(host: Host, error: KommanderError): void {
  if (host.state !== 'forming') return;
  host.state = 'refused';
  host.failure = error;
  host.observe({ level: 'error', name: 'node-refused', fields: { error } });
  for (const partition of host.partitions.values()) failCallers(host, partition, error);
}

/**
 * Fails everything that callers wait for in this partition.
 *
 * @param unwritten for the calls that write nothing
 */
export function failCallers(
  host: Host,
  partition: Partition,
  error: KommanderError,
  unwritten: KommanderError = withoutEffect(error),
): void {
  failProposals(host, partition, error);
  // A membership change may have taken effect.
  partition.membership.waits.fail(error);
  failReads(partition, unwritten);
  wakeFeeds(partition);
  partition.leadership.waits.fail(unwritten);
  partition.snapshots.wait?.wait.fail(unwritten);
}

/** No more entries arrive at a replica that was removed, so its callers would wait for their time-outs. */
export function failCallersOfRemoved(host: Host, partition: Partition): void {
  const refusal = noReplica(host, partition);
  const unknown = outcomeUnknown(partition, "this node's replica was removed");
  // The leader refuses the others, so their callers may try elsewhere.
  failUnforwarded(host, partition, unknown, refusal);
  failReads(partition, refusal);
  wakeFeeds(partition);
}
