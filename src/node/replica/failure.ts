// Ends a replica that has failed or was removed, and answers its waiting callers. A failure is
// logged with its crash report.

import {
  isKommanderError,
  KommanderError,
  withoutEffect,
  withUnknownEffect,
} from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { keepCrashReport } from './crash-reports/crash-report.ts';
import { tryHandOverAtOnce } from './leadership/giving-up.ts';
import { noReplica, outcomeUnknown } from './proposals/errors.ts';
import { failProposals, failUnforwarded } from './proposals/proposals.ts';
import { failReads } from './reads/reads.ts';
import { unregisterPartition } from './replicas.ts';
import type { Replicas } from './state/context.ts';
import { wakeFeeds } from './state/feed.ts';
import type { Partition } from './state/partition.ts';
import { scheduleTurn, watch } from './turns.ts';

/** Stops a replica after a failed internal check or a failure of the state machine. */
export function stopPartition(replicas: Replicas, partition: Partition, cause: unknown): void {
  // After closing, no caller waits and there is nothing left to protect.
  if (partition.stopError !== undefined || replicas.node.state === 'closed') return;
  // The state machine failed or ran out of memory, or the program lacks its state. The core's
  // recorded inputs would not help.
  const isMachineFailure =
    isKommanderError(cause, 'APPLY_FAILED') ||
    isKommanderError(cause, 'MEMORY_FULL') ||
    isKommanderError(cause, 'ENTRIES_COMPACTED');
  const crashReportPath = isMachineFailure
    ? undefined
    : keepCrashReport(replicas, partition, cause);
  const reportFields = crashReportPath === undefined ? {} : { evidence: crashReportPath };
  const error = isMachineFailure ? cause : replicaStopped(partition, cause, reportFields);
  if (tryHandOverAtOnce(replicas, partition)) scheduleTurn(replicas);
  partition.stopError = error;
  watch(replicas, partition);
  replicas.observe({
    level: 'error',
    name: 'replica-stopped',
    fields: { partitionId: partition.id, error, ...reportFields },
  });
  replicas.events.emit('replicationError', { partitionId: partition.id, error });
  failCallers(replicas, partition, error);
}

/**
 * Keeps a new replica from starting, without reporting a failure. An undefined `reason` lets it
 * start.
 */
export function keepStopped(partition: Partition, reason: KommanderError | undefined): void {
  partition.stopError = reason;
}

/**
 * Ends a partition that has left the map. @param gone the error for the callers whose calls had no
 * effect
 */
export function retirePartition(
  replicas: Replicas,
  partition: Partition,
  gone: KommanderError,
): void {
  unregisterPartition(replicas, partition);
  partition.stopError = gone;
  const unknown = outcomeUnknown(partition, 'the partition no longer exists');
  failProposals(replicas, partition, unknown, gone);
  partition.membership.waits.fail(unknown);
  failCallers(replicas, partition, gone);
}

function replicaStopped(
  { id: partitionId }: Partition,
  cause: unknown,
  reportFields: { readonly evidence?: string },
): KommanderError {
  const reason = messageOf(cause);
  const file =
    reportFields.evidence === undefined ? '' : `; see the crash report ${reportFields.evidence}`;
  return new KommanderError(
    `partition ${partitionId} stopped on this node: ${reason}; see the cause, then restart the node${file}`,
    { code: 'REPLICA_STOPPED', details: { partitionId, ...reportFields }, cause },
  );
}

/**
 * Fails everything that callers wait for in this partition.
 *
 * @param unwritten the error for the calls that write nothing
 */
export function failCallers(
  replicas: Replicas,
  partition: Partition,
  error: KommanderError,
  unwritten: KommanderError = withoutEffect(error),
): void {
  failProposals(replicas, partition, error);
  // A membership change may have taken effect.
  partition.membership.waits.fail(withUnknownEffect(error));
  failReads(partition, unwritten);
  wakeFeeds(partition);
  partition.leadership.waits.fail(unwritten);
  partition.snapshots.wait?.wait.fail(unwritten);
}

/**
 * No more entries arrive at a replica that was removed, so its callers would wait for their
 * time-outs.
 */
export function failCallersOfRemoved(replicas: Replicas, partition: Partition): void {
  const refusal = noReplica(replicas, partition);
  const unknown = outcomeUnknown(partition, "this node's replica was removed");
  // The leader refuses the writes that were forwarded already, so their callers may try elsewhere.
  failUnforwarded(replicas, partition, unknown, refusal);
  failReads(partition, refusal);
  wakeFeeds(partition);
}
