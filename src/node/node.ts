// Builds the public object of a node, whose methods are documented in `shared/api/node.ts`.
// `opening.ts` opens the node, and its `Life` (the lifecycle object) closes it. `src/whole-node`
// adds the methods of services and backups.
//
// Each method checks its arguments and delegates to one of the node's layers: `api` (routing,
// sessions, feeds), `control` (members and partitions), `replicas` (the Raft groups on this node)
// and `peers` (other nodes). In names, "here" is this node's replica, and "there" is the leader's.

import { invalidArgument, withoutEffect } from '../base/errors.ts';
import { asError } from '../base/thrown.ts';
import { hashEnd, hashOfKey, partitionOfHash } from '../cluster/hash-ranges.ts';
import { isMerged, logSpace, partitionIdsOf } from '../cluster/partition-map.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { forgetLeader } from '../raft/raft.ts';
import { systemClock } from '../time/system-clock.ts';
import {
  cancelTimers,
  diagnosisMethods,
  feedOf,
  flushPendingWrites,
  metricsOf,
  migrateFirst,
  noteHttpCertificates,
  query,
  queryReplica,
  rebuild,
  requireVersion,
  routeOf,
  ticketMethods,
  timeMethods,
  unreadyReasons,
  upgradeStatus,
  verify,
  waitForReady,
  withAdviceOnPort,
  writeOnce,
} from './api/index.ts';
import {
  balanceMethods,
  hasLeft,
  makeSingleChange,
  partitionMethods,
  readmissionOf,
  readmissionPayload,
  readmissionResult,
  setMembers,
} from './control/index.ts';
import type { Layers } from './layers.ts';
import type { Partition, WriteArguments } from './replica/index.ts';
import {
  checkedKey,
  checkedRead,
  checkedWrite,
  checkHoldable,
  checkpointProposal,
  checkRoom,
  checkServing,
  countLeaderTask,
  guard,
  hasReplica,
  holdLog,
  isLeading,
  isReadHere,
  isServedHere,
  LocalOrigin,
  lacksQuorum,
  leaderNode,
  markDirty,
  Proposal,
  partitionMoved,
  partitionOf,
  readHere,
  routedVersion,
  spaceHere,
  submitLeaderWait,
  submitProposal,
  submitTransfer,
  transferThere,
  writeHere,
} from './replica/index.ts';
import type {
  CommitResult,
  KommanderNode,
  RaftNode,
  ReadmissionResult,
  ReplicateOptions,
  SetMembersOptions,
  SetMembersResult,
  Wait,
  WaitOptions,
} from './shared/index.ts';
import {
  badArgument,
  checkedOptions,
  checkOpen,
  limitsOf,
  waited,
  warnOfCheckpointOptions,
  warnOfSystemWrite,
  writeProbe,
} from './shared/index.ts';
import { statusOf } from './status.ts';

/** The default timeout of `setMembers`. New replicas may need many gigabytes. */
const setMembersMsMax = 600_000;

/** The public interface of an open node, without the methods of services and backups. */
export function raftNodeOf(layers: Layers): RaftNode {
  const close = (): Promise<void> => layers.lifecycle.close();
  const diagnosis = diagnosisMethods(layers.api);
  const node: RaftNode = {
    nodeId: layers.settings.nodeId,
    ...(layers.settings.clock !== systemClock && { clock: layers.settings.clock }),
    ...partitionMethods(layers.control),
    route: (key) => routeOf(layers.api, key),
    ...balanceMethods(layers.control),
    ...diagnosis,
    explain: async (options) => withAdviceOnPort(node, await diagnosis.explain(options)),
    ...ticketMethods(layers.api),
    ...timeMethods(layers.peers),
    replicate: ((
      partitionId: PartitionId,
      first: WriteArguments[0],
      second?: WriteArguments[1],
      third?: WriteArguments[2],
    ) => {
      // The probe counts the call for the metrics, and may time and trace it.
      const probe = writeProbe(layers);
      // This avoids `rejecting`, whose closure would cost every write an allocation.
      try {
        const write = checkedWrite(layers.replicas, first, second, third);
        write.trace = probe.trace;
        write.trace?.routed(partitionId);
        const partition = namedPartition(layers, partitionId, write.key);
        if (partitionId === 0) warnOfSystemWrite(layers);
        checkRoom(layers.replicas, partition, write);
        // `once` is set if the write may be retried, and a session must deduplicate it. Any other
        // write is proposed directly, after those that wait to be batched, to keep the order.
        if (write.once === undefined) {
          flushPendingWrites(layers.api, partitionId);
          return writeHere(
            layers.replicas,
            partition,
            write,
            routedVersion(layers.replicas, partitionId),
            probe,
          );
        }
        const hash =
          write.key === undefined ? undefined : hashInSpaceOf(layers, partitionId, write.key);
        return writeOnce(layers.api, write, { partitionId, hash }, probe);
      } catch (error) {
        probe.fail(error);
        return rejection(error);
      }
    }) as KommanderNode['replicate'],
    checkpoint: (partitionId, options) =>
      waitOnReplica<CommitResult>(layers, partitionId, options, (partition, wait, checked) => {
        warnOfCheckpointOptions(layers, checked);
        flushPendingWrites(layers.api, partitionId);
        submitProposal(
          layers.replicas,
          partition,
          checkpointProposal(wait, checked.forward ?? true),
        );
      }),
    entries: (partitionId, options) => feedOf(layers.api, partitionId, options),
    retain: (partitionId, fromIndex, owner) => {
      checkOpen(layers.replicas);
      const partition = partitionOf(layers.replicas, partitionId);
      checkHoldable(layers.replicas, partition);
      return holdLog(layers.replicas, partition, { fromIndex, owner });
    },
    isLeader: (partitionId) =>
      isLeading(layers.replicas, partitionOf(layers.replicas, partitionId)),
    leaderOf: (partitionId) => {
      const partition = partitionOf(layers.replicas, partitionId);
      const lastReportedLeader =
        hasReplica(partition) || layers.node.state !== 'running'
          ? undefined
          : partition.leadership.discoveredLeader;
      return lastReportedLeader ?? leaderNode(layers.replicas, partition);
    },
    waitForLeader: (partitionId, options) =>
      waitOnReplica(layers, partitionId, options, (partition, wait) =>
        submitLeaderWait(layers.replicas, partition, wait),
      ),
    waitForReady: (options) => waitForReady(layers.api, options),
    read: (partitionId, options) =>
      rejecting(() => {
        const read = checkedRead(layers.replicas, options);
        const partition = namedPartition(layers, partitionId, options?.key);
        return readHere(
          layers.replicas,
          partition,
          read,
          routedVersion(layers.replicas, partitionId),
        );
      }),
    query: (partitionId, request, options) =>
      options?.replica === undefined
        ? query(layers.api, () => partitionId, request, options)
        : queryReplica(layers.api, { partitionId, nodeId: options.replica }, request, options),
    transferLeadership: async (partitionId, to, options) => {
      const limits = limitsOf(
        layers.replicas,
        checkedOptions(options),
        3 * layers.settings.electionMs,
      );
      checkOpen(layers.replicas);
      const partition = partitionOf(layers.replicas, partitionId);
      if (!isServedHere(layers.replicas, partition))
        return transferThere(layers.replicas, partition, to, limits);
      checkServing(layers.replicas, partition);
      await waited<NodeId>(limits, (wait) => submitTransfer(layers.replicas, partition, to, wait));
    },
    _readLog: (range) => layers.replicas.wal.read(range),
    _noteHttpCertificates: async (state) => noteHttpCertificates(layers.api, state),
    _unreadyReasons: async () => unreadyReasons(layers.api),
    _readsHere: async (id) => isReadHere(layers.replicas, partitionOf(layers.replicas, id)),
    _countLeaderTask: async (id, change) => countLeaderTask(layers.replicas, id, change),
    _memoryStatus: async () => layers.replicas.memoryWatch.status,
    _cancelTimers: (timers, options) => cancelTimers(layers.api, timers, options),
    _migrateFirst: (order, options) => migrateFirst(layers.api, order, options),
    _timeMs: () => layers.time.steadyClock.wallMs(),
    _life: layers.lifecycle,
    _lacksQuorum: (...given) => lacksQuorum(layers.replicas, ...given),
    // oxlint-disable-next-line typescript/no-deprecated -- This implements it.
    changeMembership: async (partitionId, changes, given) => {
      const { forward: mayForward = true, ...options } = checkedOptions(given);
      checkOpen(layers.replicas);
      const partition = partitionOf(layers.replicas, partitionId);
      const limits = limitsOf(layers.replicas, options);
      return makeSingleChange(layers.control, partition, { changes, mayForward, limits });
    },
    setMembers: (wanted, options) => changeMembers(layers, wanted, options),
    leave: (options) => leaveCluster(layers, options).then(close),
    readmit: (nodeId, options) => readmit(layers, nodeId, options),
    forgetLeader: (partitionId) => {
      checkOpen(layers.replicas);
      const partition = partitionOf(layers.replicas, partitionId);
      if (partition.stopError !== undefined) throw withoutEffect(partition.stopError);
      guard(layers.replicas, partition, () => forgetLeader(partition.raft));
      markDirty(layers.replicas, partition);
    },
    verify: (partitionId, options) => verify(layers.api, partitionId, options),
    rebuild: (partitionId, options) => rebuild(layers.api, partitionId, options),
    partitionIds: () => partitionIdsOf(layers.cluster.map),
    status: (page) => statusOf(layers, page),
    upgradeStatus: (options) => upgradeStatus(layers.api, options),
    requireVersion: (partitionId, version, options) =>
      requireVersion(layers.api, { partitionId, version }, options),
    metrics: () => metricsOf(layers.api),
    on: layers.events.on,
    off: layers.events.off,
    close,
    [Symbol.asyncDispose]: close,
  };
  return node;
}

/** The first half of `leave`: the node is no member any more, but still open. */
export async function leaveCluster(layers: Layers, options?: WaitOptions): Promise<void> {
  const { timeoutMs = setMembersMsMax, signal } = checkedOptions(options);
  const limits = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
  try {
    await changeMembers(layers, { [layers.settings.nodeId]: 'removed' }, limits);
  } catch (error) {
    if (!hasLeft(layers.control)) throw error;
  }
}

async function changeMembers(
  layers: Layers,
  wanted: unknown,
  options: SetMembersOptions | undefined,
): Promise<SetMembersResult> {
  checkOpen(layers.replicas);
  const { partitions, plan = false, ...given } = checkedOptions(options);
  if (typeof plan !== 'boolean') throw badArgument('plan', plan);
  const ids: unknown = partitions ?? partitionIdsOf(layers.cluster.map);
  if (!Array.isArray(ids)) throw badArgument('partitions', ids);
  return setMembers(layers.control, {
    wanted,
    partitionIds: [...new Set<PartitionId>(ids)],
    isPlan: plan,
    ...limitsOf(layers.replicas, given, setMembersMsMax),
  });
}

async function readmit(
  layers: Layers,
  nodeId: NodeId,
  options: WaitOptions | undefined,
): Promise<ReadmissionResult> {
  checkOpen(layers.replicas);
  const readmission = readmissionOf(layers.control, nodeId);
  if (readmission !== undefined) {
    const payloads = [readmissionPayload(readmission)];
    await waitOnReplica<CommitResult>(layers, 0, options, (system, wait) => {
      const origin = new LocalOrigin(wait);
      submitProposal(
        layers.replicas,
        system,
        new Proposal(payloads, { isBatch: false, mayForward: true, origin }),
      );
    });
  }
  return readmissionResult(layers.control, nodeId, readmission);
}

/** Checks a call for one of this node's replicas, and settles with the wait passed to `begin`. */
function waitOnReplica<Result>(
  layers: Layers,
  partitionId: PartitionId,
  given: ReplicateOptions | undefined,
  begin: (partition: Partition, wait: Wait<Result>, options: ReplicateOptions) => void,
): Promise<Result> {
  return rejecting(() => {
    const options = checkedOptions(given);
    checkOpen(layers.replicas);
    const partition = partitionOf(layers.replicas, partitionId);
    const limits = limitsOf(layers.replicas, options);
    checkServing(layers.replicas, partition);
    return waited(limits, (wait) => begin(partition, wait, options));
  });
}

/** Turns an exception into a rejection. An `async` function would cost a second promise. */
function rejecting<Result>(call: () => Promise<Result>): Promise<Result> {
  try {
    return call();
  } catch (error) {
    return rejection(error);
  }
}

function rejection(error: unknown): Promise<never> {
  return Promise.reject(asError(error));
}

/** The named partition, which must own any `key`. @throws UNKNOWN_PARTITION, PARTITION_MOVED */
function namedPartition(
  layers: Layers,
  partitionId: PartitionId,
  key?: string | Uint8Array,
): Partition {
  const { map } = layers.cluster;
  if (isMerged(map, partitionId)) throw partitionMoved(partitionId);
  // With named machines, a key's hash depends on the machine of the partition, which is not known
  // for a partition that this map lacks. So throw UNKNOWN_PARTITION before checking the key.
  if (map.machines.length > 0) partitionOf(layers.replicas, partitionId);
  if (
    key !== undefined &&
    partitionOfHash(map.ranges, hashInSpaceOf(layers, partitionId, key)) !== partitionId
  )
    throw partitionMoved(partitionId);
  return partitionOf(layers.replicas, partitionId);
}

/**
 * The hash by which the partition map routes a key of this partition's state machine. Each machine
 * has a range of hashes of its own, its hash space. @throws INVALID_ARGUMENT
 */
function hashInSpaceOf(layers: Layers, partitionId: PartitionId, key: string | Uint8Array): number {
  const space = spaceHere(layers.replicas, partitionId) ?? 0;
  if (space === logSpace)
    throw invalidArgument(
      'key',
      `partition ${partitionId} is a named log, and has no keys; leave the option key out`,
    );
  return space * hashEnd + hashOfKey(checkedKey(key), layers.cluster.map.keyRouting);
}
