// Runs queries of services directly on this node's replica, without encoding them. A query first
// waits like any read until the replica is recent enough, and then joins `reads.readyQueries`. The
// queries that one read-index request has confirmed run together, in one pass after the main loop's
// turn, so that no code of the application runs inside the loop.
//
// This is a shortcut. Where it does not work, `caller.fail()` without an error makes the caller
// send the query again by the usual, encoded path. `instance` is the service behind the partition's
// state machine, and `direct` its interface for unencoded queries.

import { isKommanderError } from '../../../base/errors.ts';
import { asError } from '../../../base/thrown.ts';
import type { CallAnswer, Instance, QueryLimits } from '../../../services/instance.ts';
import { instanceOf } from '../../../services/machine.ts';
import { versionFailure } from '../../../services/service/apply-entry.ts';
import { readProbe, Wait } from '../../shared/index.ts';
import { refusedByMachine } from '../machine-failed.ts';
import { isAtVersion, partitionMoved, routedVersion } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import { isInDoubt, isUnusable, type Partition } from '../state/partition.ts';
import type { QueryCaller, ReadableQuery } from '../state/reads.ts';
import { knownIndex, queryLimitsOf, type Read, submitWaitingRead } from './consistency.ts';
import { isReadable } from './reads.ts';

/**
 * Runs a query once the replica is as recent as `read` asks. If the replica lags, the wait fails
 * early, so that the caller can retry at the leader (`mayMove`).
 */
export function submitQuery(
  replicas: Replicas,
  partition: Partition,
  read: Read,
  caller: QueryCaller,
): void {
  const rangeVersion = routedVersion(replicas, partition.id);
  const probe = readProbe(replicas);
  const limits = (): QueryLimits => queryLimitsOf(replicas, read);
  const addToPass = (): void => {
    if (partition.reads.readyQueries.push({ caller, rangeVersion, probe, limits }) === 1)
      queueMicrotask(() => runPass(replicas, partition));
  };
  const fail = (error: Error): void => {
    probe.fail(error);
    caller.fail(error);
  };
  const { deadlineMs, signal } = read;
  const wait = new Wait(addToPass, fail, { deadlineMs, signal, mayMove: true });
  if (wait.isSettled) return;
  try {
    const index = knownIndex(replicas, partition, read);
    if (isReadable(partition, index)) wait.succeed(undefined);
    else submitWaitingRead(replicas, partition, wait, index ?? read.consistency);
  } catch (error) {
    wait.fail(asError(error));
  }
}

function runPass(replicas: Replicas, partition: Partition): void {
  const queries = partition.reads.readyQueries.splice(0);
  const instance = instanceOf(partition.machine);
  if (queries.length > 1 && instance?.direct !== undefined) {
    instance.direct.inOnePass(() => {
      for (const query of queries) run(replicas, partition, instance, query);
    });
  } else for (const query of queries) run(replicas, partition, instance, query);
}

/** Never throws. */
function run(
  replicas: Replicas,
  partition: Partition,
  instance: Instance<unknown> | undefined,
  query: ReadableQuery,
): void {
  const { caller, probe } = query;
  if (hasMoved(replicas, partition, query)) {
    const error = partitionMoved(partition.id);
    probe.fail(error);
    return caller.fail(error);
  }
  // A restore may have begun since the query became readable.
  if (instance?.direct === undefined || instance.restoring !== undefined) return caller.fail();
  probe.succeed(undefined);
  const limits = query.limits();
  try {
    const answer = instance.direct.answer(caller.query.call, caller.query.timeMs, limits);
    if (answer instanceof Promise) awaitAnswer(replicas, partition, query, { answer, limits });
    else giveAnswer(partition, caller, answer);
  } catch (error) {
    giveError(partition, caller, error);
  }
}

/**
 * Waits for a slow query. It reads a later state, in which the replica may have lost the right to
 * answer, so the key range and divergence (`isInDoubt`) are checked again.
 */
function awaitAnswer(
  replicas: Replicas,
  partition: Partition,
  query: ReadableQuery,
  { answer, limits }: { readonly answer: Promise<CallAnswer>; readonly limits: QueryLimits },
): void {
  const { caller } = query;
  const { applied } = partition.keyRange;
  const fail = (error?: Error): void => caller.fail(error);
  const wait = new Wait<() => void>((give) => give(), fail, limits);
  const settle = (give: () => void): void => {
    if (partition.keyRange.applied !== applied || hasMoved(replicas, partition, query))
      wait.fail(partitionMoved(partition.id));
    else wait.succeed(isInDoubt(partition) ? fail : give);
  };
  answer.then(
    (slowAnswer) => settle(() => giveAnswer(partition, caller, slowAnswer)),
    (error: unknown) => settle(() => giveError(partition, caller, error)),
  );
}

function hasMoved(replicas: Replicas, partition: Partition, query: ReadableQuery): boolean {
  return !isAtVersion(partition, query.rangeVersion) || !replicas.partitions.has(partition.id);
}

function giveAnswer(
  { id: partitionId, versionState }: Partition,
  caller: QueryCaller,
  answer: CallAnswer,
): void {
  // An answer is `[version, result]`.
  if (answer.length > 1) return caller.resolve(answer[1]);
  // The answer has only a version: the service's version does not support the query. If the
  // partition has no version yet (0), or runs builds, `fail()` resends the query by the encoded
  // path, which waits for the first version, or retries with another build.
  if (answer[0] === 0 || versionState?.facts._build !== undefined) return caller.fail();
  const refusal = { command: caller.query.call.name, partitionId, version: answer[0] };
  caller.fail(versionFailure(refusal).toError(false));
}

function giveError(partition: Partition, caller: QueryCaller, error: unknown): void {
  // The query has hit a failure of this replica, which is no fault of its caller. So it is sent
  // again by the encoded path.
  const isClosed = isKommanderError(error, 'NODE_CLOSED');
  if (isClosed || partition.stopError !== undefined || isUnusable(partition)) caller.fail();
  else
    caller.fail(isKommanderError(error, 'MEMORY_FULL') ? error : refusedByMachine('query', error));
}
