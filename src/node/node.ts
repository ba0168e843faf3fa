// The public interface of a node. `opening.ts` opens it, and `closing.ts` closes it.

import { withoutEffect } from '../base/errors.ts';
import { asError } from '../base/thrown.ts';
import { hashEnd, hashOfKey, partitionOfHash } from '../cluster/hash-ranges.ts';
import { isMerged, partitionIdsOf } from '../cluster/partition-map.ts';
import type { MembershipResult } from '../ports/calls.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { forgetLeader } from '../raft/raft.ts';
import { closeHost } from './closing.ts';
import {
  awaitPlaced,
  balanceMethods,
  hasLeft,
  partitionMethods,
  readmissionOf,
  readmissionPayload,
  readmissionResult,
  setMembers,
} from './control/index.ts';
import type { Host } from './host.ts';
import { openHost } from './opening.ts';
import type { Partition, WriteArguments } from './replica/index.ts';
import {
  awaitSwitch,
  checkedKey,
  checkedRead,
  checkedWrite,
  checkpointProposal,
  checkRoom,
  checkServing,
  deliveredIndex,
  guard,
  hasReplica,
  holdLog,
  isLeading,
  isServedHere,
  LocalOrigin,
  leaderNode,
  markDirty,
  membershipProposal,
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
import type { Owner } from './services/index.ts';
import {
  awaitEntry,
  backUp,
  diagnosisMethods,
  eventMethods,
  feedOf,
  keysByMachine,
  liveOf,
  machineMethods,
  metricsOf,
  query,
  queryReplica,
  rebuild,
  requireVersion,
  routeAt,
  routeOf,
  sendGathered,
  serviceHandle,
  ticketMethods,
  timeMethods,
  upgradeStatus,
  verify,
  writeOnce,
} from './services/index.ts';
import type {
  CommitResult,
  KommanderNode,
  NodeOptions,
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
  writeProbe,
} from './shared/index.ts';
import { statusOf } from './status.ts';

/** The default timeout of `setMembers`. New replicas may need many gigabytes. */
const setMembersMsMax = 600_000;

/** Opens a node in this thread. The public function is in `start/open.ts`. */
export async function openNode(options: NodeOptions): Promise<KommanderNode> {
  return nodeOf(await openHost(options, nodeOf));
}

/** The public interface of an open host. */
export function nodeOf(host: Host): KommanderNode {
  const byId = partitionMethods(host.control);
  const close = (): Promise<void> =>
    closeHost(host).finally(() => {
      for (const listener of owner.onClose) listener();
    });
  const node: KommanderNode = {
    nodeId: host.settings.nodeId,
    ...byId,
    ...machineMethods(() => owner, host.settings, {
      ...byId,
      route: (key) => routeOf(host.services, key),
    }),
    ...balanceMethods(host.control),
    ...diagnosisMethods(host.services),
    ...ticketMethods(host.services),
    ...timeMethods(host.peers),
    ...eventMethods(() => owner),
    replicate: ((
      partitionId: PartitionId,
      first: WriteArguments[0],
      second?: WriteArguments[1],
      third?: WriteArguments[2],
    ) => {
      const probe = writeProbe(host);
      // This avoids `rejecting`, whose closure would cost every write an allocation.
      try {
        const write = checkedWrite(host.replicas, first, second, third);
        write.trace = probe.trace;
        write.trace?.routed(partitionId);
        const partition = namedPartition(host, partitionId, write.key);
        checkRoom(host.replicas, partition, write);
        if (write.once === undefined) {
          sendGathered(host.services, partitionId);
          return writeHere(
            host.replicas,
            partition,
            write,
            routedVersion(host.replicas, partitionId),
            probe,
          );
        }
        const hash = write.key === undefined ? undefined : hashBeside(host, partitionId, write.key);
        return writeOnce(host.services, write, { partitionId, hash }, probe);
      } catch (error) {
        probe.fail(error);
        return rejection(error);
      }
    }) as KommanderNode['replicate'],
    checkpoint: (partitionId, options) =>
      waiting<CommitResult>(host, partitionId, options, (partition, wait, checked) => {
        warnOfCheckpointOptions(host, checked);
        sendGathered(host.services, partitionId);
        submitProposal(host.replicas, partition, checkpointProposal(wait, checked.forward ?? true));
      }),
    entries: (partitionId, options) => feedOf(host.services, partitionId, options),
    retain: (partitionId, fromIndex, owner) => {
      checkOpen(host.replicas);
      return holdLog(host.replicas, partitionOf(host.replicas, partitionId), { fromIndex, owner });
    },
    isLeader: (partitionId) => isLeading(host.replicas, partitionOf(host.replicas, partitionId)),
    leaderOf: (partitionId) => {
      const partition = partitionOf(host.replicas, partitionId);
      const found =
        hasReplica(partition) || host.node.state !== 'running'
          ? undefined
          : partition.leadership.found;
      return found ?? leaderNode(host.replicas, partition);
    },
    waitForLeader: (partitionId, options) =>
      waiting(host, partitionId, options, (partition, wait) =>
        submitLeaderWait(host.replicas, partition, wait),
      ),
    read: (partitionId, options) =>
      rejecting(() => {
        const read = checkedRead(host.replicas, options);
        const partition = namedPartition(host, partitionId, options?.key);
        return readHere(host.replicas, partition, read, routedVersion(host.replicas, partitionId));
      }),
    query: (partitionId, request, options) =>
      options?.replica === undefined
        ? query(host.services, () => partitionId, request, options)
        : queryReplica(host.services, { partitionId, nodeId: options.replica }, request, options),
    service: (machine) => serviceHandle(owner, machine, liveOf) as never,
    transferLeadership: async (partitionId, to, options) => {
      const limits = limitsOf(host.replicas, checkedOptions(options), 3 * host.settings.electionMs);
      checkOpen(host.replicas);
      const partition = partitionOf(host.replicas, partitionId);
      if (!isServedHere(host.replicas, partition))
        return transferThere(host.replicas, partition, to, limits);
      checkServing(host.replicas, partition);
      await waited<NodeId>(limits, (wait) => submitTransfer(host.replicas, partition, to, wait));
    },
    _readLog: (range) => host.replicas.wal.read(range),
    changeMembership: (partitionId, changes, options) =>
      waiting<MembershipResult>(host, partitionId, options, (partition, wait, { forward = true }) =>
        submitProposal(
          host.replicas,
          partition,
          membershipProposal(
            host.replicas,
            { changes, plannedAtIndex: undefined },
            {
              origin: { kind: 'membership', wait },
              mayForward: forward,
            },
          ),
        ),
      ),
    setMembers: (wanted, options) => changeMembers(host, wanted, options),
    leave: async (options) => {
      const { timeoutMs = setMembersMsMax, signal } = checkedOptions(options);
      const limits = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
      await changeMembers(host, { [host.settings.nodeId]: 'removed' }, limits).catch(
        (error: unknown) => {
          if (!hasLeft(host.control)) throw error;
        },
      );
      await closeHost(host);
    },
    readmit: (nodeId, options) => readmit(host, nodeId, options),
    forgetLeader: (partitionId) => {
      checkOpen(host.replicas);
      const partition = partitionOf(host.replicas, partitionId);
      if (partition.stopped !== undefined) throw withoutEffect(partition.stopped);
      guard(host.replicas, partition, () => forgetLeader(partition.raft));
      markDirty(host.replicas, partition);
    },
    verify: (partitionId, options) => verify(host.services, partitionId, options),
    rebuild: (partitionId, options) => rebuild(host.services, partitionId, options),
    backup: ({ signal } = {}) => backUp(host.services, signal),
    partitionIds: () => partitionIdsOf(host.cluster.map),
    status: (page) => statusOf(host, page),
    upgradeStatus: (options) => upgradeStatus(host.services, options),
    requireVersion: (partitionId, version, options) =>
      requireVersion(host.services, { partitionId, version }, options),
    metrics: () => metricsOf(host.services),
    on: host.events.on,
    off: host.events.off,
    close,
    [Symbol.asyncDispose]: close,
  };
  const machineOf: Owner['machineOf'] = (id) => partitionOf(host.replicas, id).machine;
  const owner: Owner = {
    node,
    machineOf,
    isMerged: (partitionId) => isMerged(host.cluster.map, partitionId),
    indexOf: (partitionId) => deliveredIndex(partitionOf(host.replicas, partitionId)),
    timeMs: () => Math.floor(host.time.steady.wallMs()),
    timing: { clock: host.settings.clock, attemptMs: host.settings.proposalTimeoutMs },
    onClose: new Set(),
    metering: host,
    awaitEntry: (...given) => awaitEntry(host.services, ...given),
    awaitSwitch: (call, options) => awaitSwitch(host.replicas, call, options),
    keysOf: keysByMachine({
      settings: host.settings,
      map: () => host.cluster.map,
      machineOf,
      routeAt: (hash) => routeAt(host.services, hash),
      awaitPlaced: (name, options) => awaitPlaced(host.control, name, options),
    }),
  };
  return node;
}

async function changeMembers(
  host: Host,
  wanted: unknown,
  options: SetMembersOptions | undefined,
): Promise<SetMembersResult> {
  checkOpen(host.replicas);
  const { partitions, plan = false, ...given } = checkedOptions(options);
  if (typeof plan !== 'boolean') throw badArgument('plan', plan);
  const ids: unknown = partitions ?? partitionIdsOf(host.cluster.map);
  if (!Array.isArray(ids)) throw badArgument('partitions', ids);
  return setMembers(host.control, {
    wanted,
    partitionIds: [...new Set<PartitionId>(ids)],
    isPlan: plan,
    ...limitsOf(host.replicas, given, setMembersMsMax),
  });
}

async function readmit(
  host: Host,
  nodeId: NodeId,
  options: WaitOptions | undefined,
): Promise<ReadmissionResult> {
  checkOpen(host.replicas);
  const readmission = readmissionOf(host.control, nodeId);
  if (readmission !== undefined) {
    const payloads = [readmissionPayload(readmission)];
    await waiting<CommitResult>(host, 0, options, (system, wait) => {
      const origin = new LocalOrigin(wait);
      submitProposal(
        host.replicas,
        system,
        new Proposal(payloads, { isBatch: false, mayForward: true, origin }),
      );
    });
  }
  return readmissionResult(host.control, nodeId, readmission);
}

/** Checks a call for one of this node's replicas, and settles with the wait passed to `begin`. */
function waiting<Result>(
  host: Host,
  partitionId: PartitionId,
  given: ReplicateOptions | undefined,
  begin: (partition: Partition, wait: Wait<Result>, options: ReplicateOptions) => void,
): Promise<Result> {
  return rejecting(() => {
    const options = checkedOptions(given);
    checkOpen(host.replicas);
    const partition = partitionOf(host.replicas, partitionId);
    const limits = limitsOf(host.replicas, options);
    checkServing(host.replicas, partition);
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
  host: Host,
  partitionId: PartitionId,
  key?: string | Uint8Array,
): Partition {
  const { map } = host.cluster;
  if (isMerged(map, partitionId)) throw partitionMoved(partitionId);
  // A partition that this map lacks has no known hash space.
  if (map.machines.length > 0) partitionOf(host.replicas, partitionId);
  if (
    key !== undefined &&
    partitionOfHash(map.ranges, hashBeside(host, partitionId, key)) !== partitionId
  )
    throw partitionMoved(partitionId);
  return partitionOf(host.replicas, partitionId);
}

/** The hash of a key in the hash space of a partition. @throws INVALID_ARGUMENT */
function hashBeside(host: Host, partitionId: PartitionId, key: string | Uint8Array): number {
  const space = spaceHere(host.replicas, partitionId) ?? 0;
  return space * hashEnd + hashOfKey(checkedKey(key), host.cluster.map.keyRouting);
}
