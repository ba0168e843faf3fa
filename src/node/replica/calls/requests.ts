// Submits writes, reads and queries to this node's replica ("here"), after `arguments.ts` has
// checked them. A read only waits until the replica's state is as fresh as the caller has asked
// for; a query then also runs the state machine's `query`. Each call carries the version of the
// partition's key range by which it was routed (`rangeVersion`). If a split or merge has changed
// the range since, the call fails with PARTITION_MOVED.

import type { ErrorDetailsOf } from '../../../base/error-details.ts';
import { KommanderError, withoutEffect } from '../../../base/errors.ts';
import { asError } from '../../../base/thrown.ts';
import { isEverywhere } from '../../../cluster/partition-map.ts';
import type { ReadAnswer } from '../../../ports/calls.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import { Role } from '../../../raft/types.ts';
import type { LimitedQuery, QueryLimits } from '../../../services/instance.ts';
import { instanceOf } from '../../../services/machine.ts';
import { isGettingReplicas } from '../../peers/index.ts';
import type { CommitResult, Probe, ReadResult, Wait } from '../../shared/index.ts';
import { checkOpen, readProbe, waited } from '../../shared/index.ts';
import { notLeader } from '../leadership/errors.ts';
import { refusedByMachine } from '../machine-failed.ts';
import { damageOf } from '../machine-store/store-troubles.ts';
import { noReplica } from '../proposals/errors.ts';
import { submitProposal } from '../proposals/proposals.ts';
import { tryShareProposal } from '../proposals/shared-proposals.ts';
import { sendUrgent } from '../proposals/urgent-writes.ts';
import type { Write } from '../proposals/write.ts';
import { isAtVersion, partitionMoved } from '../range-versions.ts';
import { awaitedParent } from '../ranges/split.ts';
import { knownIndex, queryLimitsOf, type Read, submitWaitingRead } from '../reads/consistency.ts';
import { isReadable, positionOf } from '../reads/reads.ts';
import { isRestoring } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, isUnusable, type Partition } from '../state/partition.ts';
import { LocalOrigin, Proposal } from '../state/proposals.ts';

export interface RoutedRead extends Read {
  readonly rangeVersion: number;
}

/**
 * Copies field by field, because a spread would cost more than a whole read that needs no message.
 */
export function routedRead(read: Read, rangeVersion: number, mayMove = false): RoutedRead {
  const { consistency, maxStalenessMs, mayForward, deadlineMs, signal, work } = read;
  return {
    consistency,
    maxStalenessMs,
    mayForward,
    deadlineMs,
    signal,
    work,
    mayMove,
    rangeVersion,
  };
}

/**
 * @throws NO_REPLICA unless this node has a replica or is about to get one; the error that has
 *   stopped the replica
 */
export function checkServing(replicas: Replicas, partition: Partition): void {
  if (partition.stopError !== undefined) throw withoutEffect(partition.stopError);
  if (hasReplica(partition) || awaitedParent(replicas, partition) !== undefined) return;
  if (!isGettingReplicas(replicas.peers) || !isEverywhere(replicas.cluster.map, partition.id))
    throw noReplica(replicas, partition);
}

/**
 * A new replica does not know where its log will begin, so it could not promise to keep an entry.
 * The target of a split does know.
 * @throws NO_REPLICA
 */
export function checkHoldable(replicas: Replicas, partition: Partition): void {
  if (hasReplica(partition) || awaitedParent(replicas, partition) !== undefined) return;
  const { message, details } = noReplica(replicas, partition);
  throw new KommanderError(
    `no entries can be kept here, because ${message}. On a node that has just joined, await waitForReady() first`,
    { code: 'NO_REPLICA', details: details as ErrorDetailsOf<'NO_REPLICA'> },
  );
}

/** @param probe measures the call, and ends when the promise settles @throws as `checkServing` */
export function writeHere(
  replicas: Replicas,
  partition: Partition,
  write: Write,
  rangeVersion: number,
  probe?: Probe,
): Promise<CommitResult> {
  checkServing(replicas, partition);
  if (write.isUrgent === true)
    return sendUrgent(partition, write.payloads, (isUrgent) =>
      writeHere(replicas, partition, { ...write, isUrgent }, rangeVersion, probe),
    );
  try {
    // Concurrent writes share one proposal where they can.
    const shared = tryShareProposal(replicas, partition, write, rangeVersion, probe);
    return shared ?? writeAlone(replicas, partition, write, rangeVersion, probe);
  } catch (error) {
    probe?.fail(error);
    return Promise.reject(asError(error));
  }
}

function writeAlone(
  replicas: Replicas,
  partition: Partition,
  write: Write,
  rangeVersion: number,
  probe: Probe | undefined,
): Promise<CommitResult> {
  const { payloads, isBatch, mayForward } = write;
  const submit = (wait: Wait<CommitResult>): void => {
    const handling = { isBatch, mayForward, origin: new LocalOrigin(wait), rangeVersion };
    submitProposal(replicas, partition, new Proposal(payloads, handling));
  };
  return waited(write, submit, probe);
}

export async function readHere(
  replicas: Replicas,
  partition: Partition,
  read: Read,
  rangeVersion: number,
): Promise<ReadResult> {
  const probe = readProbe(replicas);
  try {
    checkServing(replicas, partition);
    const { consistency, mayForward, signal } = read;
    const isAborted = signal?.aborted === true;
    const needsOtherLeader =
      !mayForward && consistency !== 'local' && partition.raft.role !== Role.leader;
    // The index that the read must see, if it is known without asking other nodes, as under a
    // lease. If that index is applied, the read is answered at once.
    const index = isAborted || needsOtherLeader ? undefined : knownIndex(replicas, partition, read);
    const result = isReadable(partition, index)
      ? positionOf(partition)
      : await waited<ReadResult>(read, (wait) => {
          if (needsOtherLeader) throw notLeader(replicas, partition);
          submitWaitingRead(replicas, partition, wait, index ?? consistency);
        });
    if (!isAtVersion(partition, rangeVersion)) throw partitionMoved(partition.id);
    probe.succeed(result);
    return result;
  } catch (error) {
    probe.fail(error);
    throw error;
  }
}

/**
 * Reads, then calls `use`.
 * @throws PARTITION_MOVED also if the range has changed, or the state was restored, while `use` ran
 */
export async function readAndUse<Result>(
  replicas: Replicas,
  partition: Partition,
  read: RoutedRead,
  use: (position: ReadResult) => Result | Promise<Result>,
): Promise<Result> {
  const position = await readHere(replicas, partition, read, read.rangeVersion);
  // A restore may have begun since the read was answered.
  if (isRestoring(partition.applyState)) throw partitionMoved(partition.id);
  const { applied } = partition.keyRange;
  const check = (): void => {
    const isSame = partition.keyRange.applied === applied && replicas.partitions.has(partition.id);
    if (!isSame || !isAtVersion(partition, read.rangeVersion)) throw partitionMoved(partition.id);
  };
  try {
    return await use(position);
  } finally {
    // An error of `use` may be due to the change as well.
    check();
  }
}

/** @throws NOT_OFFERED, REQUEST_REFUSED, and as a read */
export async function queryHere(
  replicas: Replicas,
  partition: Partition,
  read: RoutedRead,
  query: Uint8Array,
): Promise<ReadAnswer> {
  const { id, machine } = partition;
  if (machine?.query === undefined) throw notOffered(id, 'reads', 'query');
  return readAndUse(replicas, partition, read, async ({ index, term }) => ({
    index,
    term,
    answer: await answerOf(machine, query, queryLimitsOf(replicas, read)).catch(
      (error: unknown) => {
        // The query has hit a failure of this replica, which is no fault of its caller.
        if (partition.stopError !== undefined && partition.trouble !== undefined)
          throw withoutEffect(partition.stopError);
        // A slow query ends when its node closes.
        checkOpen(replicas);
        if (!isUnusable(partition)) throw error;
        // The machine's store is damaged. NOT_LEADER makes a caller that can do so retry at the
        // leader.
        throw read.mayMove === true ? notLeader(replicas, partition) : damageOf(partition);
      },
    ),
  }));
}

/** Queries the state machine, which may take any time. The caller's signal ends the wait. */
async function answerOf(
  machine: StateMachine,
  query: Uint8Array,
  limits: QueryLimits,
): Promise<Uint8Array> {
  const { signal } = limits;
  const runQuery = async (): Promise<unknown> =>
    instanceOf(machine) === undefined
      ? await machine.query?.(query)
      : await (machine.query as LimitedQuery).call(machine, query, limits);
  const answer = await waited({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
    runQuery().then(
      (value) => wait.succeed(value),
      (error: unknown) => wait.fail(refusedByMachine('query', error)),
    );
  });
  if (answer instanceof Uint8Array) return answer;
  throw new KommanderError('query() of the state machine did not return a Uint8Array', {
    code: 'INTERNAL_ERROR',
    mayHaveCommitted: false,
  });
}

export function notOffered(partitionId: number, what: string, method: string): KommanderError {
  return new KommanderError(
    `partition ${partitionId} does not support ${what} from clients: its state machine has no ${method}()`,
    { code: 'NOT_OFFERED', details: { partitionId, method } },
  );
}
