// The public interface of a node. `opening.ts` opens it, and `closing.ts` closes it.

import { withoutEffect } from '../base/errors.ts';
import { hashOfKey, partitionOfKey } from '../cluster/hash-ranges.ts';
import { isMerged, partitionIdsOf } from '../cluster/partition-map.ts';
import type { MembershipResult } from '../ports/calls.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { forgetLeader } from '../raft/raft.ts';
import type {
  CommitResult,
  KommanderNode,
  ReadmissionResult,
  ReplicateOptions,
  SetMembersOptions,
  SetMembersResult,
  WaitOptions,
} from './api.ts';
import {
  checkedKey,
  checkedOptions,
  checkedRead,
  checkedWrite,
  checkOpen,
  limitsOf,
  type WriteArguments,
} from './arguments.ts';
import { backUp } from './backup/backup.ts';
import { badArgument } from './bad-argument.ts';
import { balanceMethods } from './balance/balancer.ts';
import { closeHost } from './closing.ts';
import { rebuild } from './comparison/rebuilding.ts';
import { verify } from './comparison/verifying.ts';
import { diagnosisMethods } from './diagnosis/methods.ts';
import { feedOf } from './feed/feed.ts';
import { type Host, isLeading, leaderNode, partitionOf } from './host.ts';
import { writeOnce } from './ledger/sessions.ts';
import { deliveredIndex } from './ledger/state.ts';
import { ticketMethods } from './ledger/tickets.ts';
import { partitionMethods } from './map/changing.ts';
import { submitLeaderWait, submitTransfer } from './membership/leadership.ts';
import { membershipProposal } from './membership/membership.ts';
import { readmissionOf, readmissionPayload, readmissionResult } from './membership/readmission.ts';
import { setMembers } from './membership/set-members.ts';
import { checkRoom } from './memory/admission.ts';
import { openHost } from './opening.ts';
import type { NodeOptions } from './option-types.ts';
import { hasReplica, type Partition } from './partition.ts';
import { checkpointProposal, LocalOrigin, Proposal } from './proposals/proposal.ts';
import { submitProposal } from './proposals/proposals.ts';
import { partitionMoved, routedVersion } from './ranges/fence.ts';
import { checkServing, readHere, writeHere } from './requests.ts';
import { hasLeft } from './roster/adoption.ts';
import { isServedHere, transferThere } from './routing/remote.ts';
import { queryReplica } from './routing/replica-query.ts';
import { query, routeOf } from './routing/route.ts';
import { holdLog } from './snapshots/retention.ts';
import { statusOf } from './status.ts';
import { metricsOf } from './telemetry/collecting.ts';
import { writeProbe } from './telemetry/probes.ts';
import { guard, markDirty } from './turns.ts';
import { type Owner, typedPartition, typedRoute } from './typed/handles.ts';
import type { Machine } from './typed/machine.ts';
import { upgradeStatus } from './upgrade/status.ts';
import { type Wait, waited } from './wait.ts';

/** Milliseconds for `setMembers` by default: new replicas may need many gigabytes. */
const setMembersMsMax = 600_000;

/** Opens a node in this thread. The public function is in `worker/open.ts`. */
export async function openNode(options: NodeOptions): Promise<KommanderNode> {
  return nodeOf(await openHost(options, nodeOf));
}

/** The public interface of an open host. */
export function nodeOf(host: Host): KommanderNode {
  const node: KommanderNode = {
    nodeId: host.settings.nodeId,
    ...partitionMethods(host),
    ...balanceMethods(host),
    ...diagnosisMethods(host),
    ...ticketMethods(host),
    replicate: ((
      partitionId: PartitionId,
      first: WriteArguments[0],
      second?: WriteArguments[1],
      third?: WriteArguments[2],
    ) => {
      const probe = writeProbe(host);
      // Not `rejecting`: its closure would cost every write.
      try {
        const write = checkedWrite(host, first, second, third);
        write.trace = probe.trace;
        write.trace?.routed(partitionId);
        const partition = namedPartition(host, partitionId, write.key);
        checkRoom(host, partition, write);
        if (write.once === undefined)
          return writeHere(host, partition, write, routedVersion(host, partitionId), probe);
        const hash =
          write.key === undefined ? undefined : hashOfKey(write.key, host.map.keyRouting);
        return writeOnce(host, write, { partitionId, hash }, probe);
      } catch (error) {
        probe.fail(error);
        return rejection(error);
      }
    }) as KommanderNode['replicate'],
    checkpoint: (partitionId, options) =>
      waiting<CommitResult>(host, partitionId, options, (partition, wait, { forward = true }) =>
        submitProposal(host, partition, checkpointProposal(wait, forward)),
      ),
    entries: (partitionId, options) => feedOf(host, partitionId, options),
    retain: (partitionId, fromIndex, owner) => {
      checkOpen(host);
      return holdLog(host, partitionOf(host, partitionId), { fromIndex, owner });
    },
    isLeader: (partitionId) => isLeading(host, partitionOf(host, partitionId)),
    leaderOf: (partitionId) => {
      const partition = partitionOf(host, partitionId);
      const found =
        hasReplica(partition) || host.state !== 'running' ? undefined : partition.leadership.found;
      return found ?? leaderNode(host, partition);
    },
    waitForLeader: (partitionId, options) =>
      waiting(host, partitionId, options, (partition, wait) =>
        submitLeaderWait(host, partition, wait),
      ),
    read: (partitionId, options) =>
      rejecting(() => {
        const read = checkedRead(host, options);
        const partition = namedPartition(host, partitionId, options?.key);
        return readHere(host, partition, read, routedVersion(host, partitionId));
      }),
    query: (partitionId, request, options) =>
      options?.replica === undefined
        ? query(host, () => partitionId, request, options)
        : queryReplica(host, { partitionId, nodeId: options.replica }, request, options),
    partition: (partitionId, machine) => typedPartition(owner, partitionId, machine),
    route: ((key: unknown, machine?: Machine<unknown, unknown, unknown>) => {
      const route = routeOf(host, key);
      return typeof machine === 'function' ? typedRoute(owner, route, machine) : route;
    }) as KommanderNode['route'],
    transferLeadership: async (partitionId, to, options) => {
      const { tickMs, electionTicks } = host.settings;
      const limits = limitsOf(host, checkedOptions(options), 3 * tickMs * electionTicks);
      checkOpen(host);
      const partition = partitionOf(host, partitionId);
      if (!isServedHere(host, partition)) return transferThere(host, partition, to, limits);
      checkServing(host, partition);
      await waited<NodeId>(limits, (wait) => submitTransfer(host, partition, to, wait));
    },
    changeMembership: (partitionId, changes, options) =>
      waiting<MembershipResult>(host, partitionId, options, (partition, wait, { forward = true }) =>
        submitProposal(
          host,
          partition,
          membershipProposal(
            host,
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
          if (!hasLeft(host)) throw error;
        },
      );
      await closeHost(host);
    },
    readmit: (nodeId, options) => readmit(host, nodeId, options),
    forgetLeader: (partitionId) => {
      checkOpen(host);
      const partition = partitionOf(host, partitionId);
      if (partition.stopped !== undefined) throw withoutEffect(partition.stopped);
      guard(host, partition, () => forgetLeader(partition.raft));
      markDirty(host, partition);
    },
    verify: (partitionId, options) => verify(host, partitionId, options),
    rebuild: (partitionId, options) => rebuild(host, partitionId, options),
    backup: ({ signal } = {}) => backUp(host, signal),
    partitionOf: (key) => partitionOfKey(host.map.ranges, checkedKey(key), host.map.keyRouting),
    partitionIds: () => partitionIdsOf(host.map),
    status: (page) => statusOf(host, page),
    upgradeStatus: (options) => upgradeStatus(host, options),
    metrics: () => metricsOf(host),
    on: host.events.on,
    off: host.events.off,
    close: () => closeHost(host),
    [Symbol.asyncDispose]: () => closeHost(host),
  };
  const owner: Owner = {
    node,
    machineOf: (partitionId) => partitionOf(host, partitionId).machine,
    isMerged: (partitionId) => isMerged(host.map, partitionId),
    indexOf: (partitionId) => deliveredIndex(partitionOf(host, partitionId)),
  };
  return node;
}

async function changeMembers(
  host: Host,
  wanted: unknown,
  options: SetMembersOptions | undefined,
): Promise<SetMembersResult> {
  checkOpen(host);
  const { partitions, plan = false, ...given } = checkedOptions(options);
  if (typeof plan !== 'boolean') throw badArgument('plan', plan);
  const ids: unknown = partitions ?? partitionIdsOf(host.map);
  if (!Array.isArray(ids)) throw badArgument('partitions', ids);
  return setMembers(host, {
    wanted,
    partitionIds: [...new Set<PartitionId>(ids)],
    isPlan: plan,
    ...limitsOf(host, given, setMembersMsMax),
  });
}

async function readmit(
  host: Host,
  nodeId: NodeId,
  options: WaitOptions | undefined,
): Promise<ReadmissionResult> {
  checkOpen(host);
  const readmission = readmissionOf(host, nodeId);
  if (readmission !== undefined) {
    const payloads = [readmissionPayload(readmission)];
    await waiting<CommitResult>(host, 0, options, (system, wait) => {
      const origin = new LocalOrigin(wait);
      submitProposal(
        host,
        system,
        new Proposal(payloads, { isBatch: false, mayForward: true, origin }),
      );
    });
  }
  return readmissionResult(host, nodeId, readmission);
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
    checkOpen(host);
    const partition = partitionOf(host, partitionId);
    const limits = limitsOf(host, options);
    checkServing(host, partition);
    return waited(limits, (wait) => begin(partition, wait, options));
  });
}

/** Turns an exception into a rejection, without the second promise that an `async` function would cost every write. */
function rejecting<Result>(call: () => Promise<Result>): Promise<Result> {
  try {
    return call();
  } catch (error) {
    return rejection(error);
  }
}

function rejection(error: unknown): Promise<never> {
  return Promise.reject(error instanceof Error ? error : new Error(String(error)));
}

/** The partition that a caller has named, for `key` if there is one. @throws UNKNOWN_PARTITION, PARTITION_MOVED */
function namedPartition(
  host: Host,
  partitionId: PartitionId,
  key?: string | Uint8Array,
): Partition {
  const { ranges, keyRouting } = host.map;
  if (isMerged(host.map, partitionId)) throw partitionMoved(partitionId);
  if (key !== undefined && partitionOfKey(ranges, checkedKey(key), keyRouting) !== partitionId)
    throw partitionMoved(partitionId);
  return partitionOf(host, partitionId);
}
