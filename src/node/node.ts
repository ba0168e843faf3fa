// The public interface of a node. `opening.ts` opens it, and `closing.ts` closes it.

import { KommanderError, withoutEffect } from '../base/errors.ts';
import { listOf } from '../base/plain-object.ts';
import { partitionOfKey } from '../cluster/hash-ranges.ts';
import { partitionIdsOf } from '../cluster/system-state.ts';
import type { MembershipResult } from '../ports/calls.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { forgetLeader } from '../raft/raft.ts';
import { Role } from '../raft/types.ts';
import type {
  CommitResult,
  KommanderNode,
  NodeOptions,
  ProposalInput,
  ReadmissionResult,
  ReadOptions,
  ReadResult,
  ReplicateOptions,
  SetMembersOptions,
  SetMembersResult,
  WaitOptions,
} from './api.ts';
import { reservedPrefix } from './apply/system-types.ts';
import { backUp } from './backup/backup.ts';
import { badArgument } from './bad-argument.ts';
import { closeHost } from './closing.ts';
import { type Host, isGettingReplicas, isLeading, leaderNode, nowMs, partitionOf } from './host.ts';
import { submitLeaderWait, submitTransfer } from './membership/leadership.ts';
import { membershipProposal } from './membership/membership.ts';
import { readmissionOf, readmissionPayload, readmissionResult } from './membership/readmission.ts';
import { setMembers } from './membership/set-members.ts';
import { openHost } from './opening.ts';
import { hasReplica, type Partition } from './partition.ts';
import {
  copiedPayload,
  type OutgoingPayload,
  typeBytes,
  typeBytesMax,
} from './proposals/payload.ts';
import { checkpointProposal, LocalOrigin, Proposal } from './proposals/proposal.ts';
import { noReplica, notEncoded, notLeader } from './proposals/proposal-errors.ts';
import { submitProposal } from './proposals/proposals.ts';
import { submitLocalRead, submitRead } from './reads/reads.ts';
import { hasLeft } from './roster/adoption.ts';
import { holdLog } from './snapshots/retention.ts';
import { statusOf } from './status.ts';
import { guard, markDirty } from './turns.ts';
import { Wait, type WaitLimits } from './wait.ts';

/** Milliseconds for `setMembers` by default: new replicas may need many gigabytes. */
const setMembersMsMax = 600_000;

/**
 * Opens a node. Resolves once the node has read its store, applied the entries that were already committed, and
 * started to listen. It joins the cluster as soon as it reaches its peers; use `waitForLeader` to learn when a
 * partition accepts writes. With `join` or `bootstrapExpect` and an empty store, it resolves once a cluster has admitted it.
 *
 * @throws INVALID_OPTION, WAL_LOCKED, WAL_CORRUPT, WAL_VERSION, DISK_FULL, MISSING_DEPENDENCY, TRANSPORT_FAILED,
 * APPLY_FAILED, NODE_REMOVED
 * @throws JOIN_TIMEOUT, NODE_ID_TAKEN, NODE_WIPED, WRONG_CLUSTER, MEMBERSHIP_REFUSED, NOT_AUTHENTICATED, PROTOCOL_VERSION it
 * could not join
 */
export async function openNode(options: NodeOptions): Promise<KommanderNode> {
  return nodeOf(await openHost(options, nodeOf));
}

/** The public interface of an open host. */
export function nodeOf(host: Host): KommanderNode {
  return {
    nodeId: host.settings.nodeId,
    replicate: (
      partitionId: PartitionId,
      first: string | readonly ProposalInput[],
      second?: Uint8Array | ReplicateOptions,
      third?: ReplicateOptions,
    ) => replicate(host, partitionId, first, second, third),
    checkpoint: (partitionId, options) =>
      waiting<CommitResult>(host, partitionId, options, (partition, wait, { forward = true }) =>
        submitProposal(host, partition, checkpointProposal(wait, forward)),
      ),
    retain: (partitionId, fromIndex, owner) => {
      checkOpen(host);
      return holdLog(host, partitionOf(host, partitionId), { fromIndex, owner });
    },
    isLeader: (partitionId) => isLeading(host, partitionOf(host, partitionId)),
    leaderOf: (partitionId) => leaderNode(host, partitionOf(host, partitionId)),
    waitForLeader: (partitionId, options) =>
      waiting(host, partitionId, options, (partition, wait) =>
        submitLeaderWait(host, partition, wait),
      ),
    read: (partitionId, options) =>
      waiting(host, partitionId, options, (partition, wait, wanted) => {
        const { consistency = 'linearizable', forward = true } = wanted;
        if (consistency === 'local') return submitLocalRead(host, partition, wait);
        if (consistency !== 'linearizable') throw badArgument('consistency', consistency);
        if (!forward && partition.raft.role !== Role.leader) throw notLeader(host, partition);
        return submitRead(host, partition, wait);
      }),
    transferLeadership: async (partitionId, to, options) => {
      const { tickMs, electionTicks } = host.settings;
      const { timeoutMs = 3 * tickMs * electionTicks } = checkedOptions(options);
      await waiting<string>(host, partitionId, { ...options, timeoutMs }, (partition, wait) =>
        submitTransfer(host, partition, to, wait),
      );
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
    backup: ({ signal } = {}) =>
      backUp(host, {
        signal,
        read: (partitionId) =>
          waiting<ReadResult>(
            host,
            partitionId,
            signal === undefined ? {} : { signal },
            (partition, wait) => submitRead(host, partition, wait),
          ),
      }),
    partitionOf: (key) => {
      const isKey = typeof key === 'string' || key instanceof Uint8Array;
      if (!isKey) throw badArgument('key', key);
      return partitionOfKey(host.system.ranges, key);
    },
    partitionIds: () => partitionIdsOf(host.system),
    status: () => statusOf(host),
    on: host.events.on,
    off: host.events.off,
    close: () => closeHost(host),
    [Symbol.asyncDispose]: () => closeHost(host),
  };
}

function replicate(
  host: Host,
  partitionId: PartitionId,
  first: string | readonly ProposalInput[],
  second: Uint8Array | ReplicateOptions | undefined,
  third: ReplicateOptions | undefined,
): Promise<CommitResult> {
  if (typeof first !== 'string') {
    const options = second as ReplicateOptions | undefined;
    return write(host, partitionId, options, true, () => checkedBatch(host, first));
  }
  return write(host, partitionId, third, false, () =>
    listOf(checkedPayload(host, first, second as Uint8Array)),
  );
}

function checkedBatch(host: Host, entries: readonly ProposalInput[]): readonly OutgoingPayload[] {
  if (!Array.isArray(entries)) throw badArgument('type', entries);
  if (entries.length === 0) throw badArgument('entries', 'an empty list');
  return entries.map((entry: ProposalInput | null | undefined) => {
    if (typeof entry !== 'object' || entry === null) throw badArgument('entries', `has ${entry}`);
    return checkedPayload(host, entry.type, entry.data);
  });
}

function checkedPayload(host: Host, type: string, data: Uint8Array): OutgoingPayload {
  if (typeof type !== 'string' || type === '') throw badArgument('type', type);
  if (type.startsWith(reservedPrefix)) {
    throw new KommanderError(
      `the entry type "${type}" starts with "_", which is reserved for the library; choose another type`,
      { code: 'RESERVED_TYPE', details: { type } },
    );
  }
  const bytes = typeBytes(type);
  if (bytes.byteLength > typeBytesMax) throw badArgument('type', `${bytes.byteLength} bytes long`);
  if (!(data instanceof Uint8Array)) throw badArgument('data', typeof data);
  const { entryBytesMax } = host.settings;
  const { byteLength } = data;
  if (byteLength > entryBytesMax) throw tooLarge(byteLength, entryBytesMax);
  if (byteLength === 0 && data.buffer instanceof ArrayBuffer && data.buffer.detached) {
    throw badArgument('data', 'its buffer was transferred');
  }
  try {
    return copiedPayload(bytes, data);
  } catch (error) {
    throw notEncoded(error);
  }
}

async function changeMembers(
  host: Host,
  wanted: unknown,
  options: SetMembersOptions | undefined,
): Promise<SetMembersResult> {
  checkOpen(host);
  const { partitions, plan = false, ...given } = checkedOptions(options);
  if (typeof plan !== 'boolean') throw badArgument('plan', plan);
  const ids: unknown = partitions ?? partitionIdsOf(host.system);
  if (!Array.isArray(ids)) throw badArgument('partitions', ids);
  return setMembers(host, {
    wanted,
    partitionIds: [...new Set<PartitionId>(ids)],
    isPlan: plan,
    ...limitsOf(host, { timeoutMs: setMembersMsMax, ...given }),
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
    await write(host, 0, options, false, () => payloads);
  }
  return readmissionResult(host, nodeId, readmission);
}

function write(
  host: Host,
  partitionId: PartitionId,
  options: ReplicateOptions | undefined,
  isBatch: boolean,
  payloadsOf: () => readonly OutgoingPayload[],
): Promise<CommitResult> {
  return waiting<CommitResult>(host, partitionId, options, (partition, wait, { forward }) => {
    const payloads = payloadsOf();
    const proposal = new Proposal(payloads, {
      isBatch,
      mayForward: forward ?? true,
      origin: new LocalOrigin(wait),
    });
    if (payloads.length > 1) checkBatchBytes(host, proposal.bytes);
    submitProposal(host, partition, proposal);
  });
}

function checkBatchBytes(host: Host, bytes: number): void {
  const { entryBytesMax, appendBytesMax } = host.settings;
  const batchBytesMax = Math.max(appendBytesMax, entryBytesMax);
  if (bytes > batchBytesMax) throw tooLarge(bytes, batchBytesMax);
}

/**
 * Returns a promise that settles with the wait passed to `begin`. If `begin` throws, the promise is rejected.
 */
function waiting<Result>(
  host: Host,
  partitionId: PartitionId,
  given: CallOptions | undefined,
  begin: (partition: Partition, wait: Wait<Result>, options: CallOptions) => void,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    const options = checkedOptions(given);
    checkOpen(host);
    const partition = partitionOf(host, partitionId);
    if (partition.stopped !== undefined) throw withoutEffect(partition.stopped);
    const limits = limitsOf(host, options);
    if (!hasReplica(partition) && !isGettingReplicas(host)) throw noReplica(host, partition);
    const wait = new Wait(resolve, reject, limits);
    if (wait.isSettled) return;
    try {
      begin(partition, wait, options);
    } catch (error) {
      // Fail through the wait, which also removes its listener from the caller's signal.
      wait.fail(error instanceof Error ? error : new Error(String(error)));
    }
  });
}

/** @throws INVALID_ARGUMENT */
function limitsOf(host: Host, options: WaitOptions): WaitLimits {
  const { timeoutMs = host.settings.proposalTimeoutMs, signal } = options;
  const isTime = typeof timeoutMs === 'number' && timeoutMs >= 1 && timeoutMs <= 2_147_483_647;
  if (!isTime) throw badArgument('timeoutMs', timeoutMs);
  return { deadlineMs: nowMs(host) + timeoutMs, signal: signal ?? undefined };
}

/** The options of all methods that wait. */
type CallOptions = ReplicateOptions & ReadOptions & SetMembersOptions;

const noOptions: CallOptions = {};

/**
 * Checks options from JavaScript callers. As in `fetch`, null means none. @throws INVALID_ARGUMENT
 */
function checkedOptions(given: CallOptions | null | undefined): CallOptions {
  if (given === undefined || given === null) return noOptions;
  if (typeof given !== 'object') throw badArgument('options', given);
  const { forward, signal } = given;
  if (forward !== undefined && typeof forward !== 'boolean') throw badArgument('forward', forward);
  const isSignal = typeof signal?.aborted === 'boolean' && 'addEventListener' in signal;
  if (!isSignal && (signal ?? undefined) !== undefined) throw badArgument('signal', signal);
  return given;
}

function checkOpen(host: Host): void {
  if (host.failure !== undefined) throw withoutEffect(host.failure);
  if (host.state === 'forming' || host.state === 'running') return;
  throw new KommanderError('this node is closing or closed; nothing was written', {
    code: 'NODE_CLOSED',
    details: { nodeId: host.settings.nodeId },
    mayHaveCommitted: false,
  });
}

function tooLarge(bytes: number, bytesMax: number): KommanderError {
  return new KommanderError(
    `the data has ${bytes} bytes, more than ${bytesMax}; split it, or raise the limit`,
    { code: 'ENTRY_TOO_LARGE', details: { bytes, bytesMax, entryBytesMax: bytesMax } },
  );
}
