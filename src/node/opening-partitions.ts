// Opens the partitions of a node with their state machines: the stored partitions at the start, and
// new partitions while the node runs.

import { invalidOption } from '../base/errors.ts';
import { seededRandom } from '../base/random.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId, StoredPartition, Wal } from '../ports/wal.ts';
import type { LogStorage } from '../raft/log.ts';
import { storageReady } from '../raft/raft.ts';
import type { TraceEvent } from '../raft/trace.ts';
import { type Entry, emptyConfState, type LogIndex, type Snapshot } from '../raft/types.ts';
import type { ApplyBug } from '../typed/instance.ts';
import { instanceOf } from '../typed/machine.ts';
import { systemMachine } from './control/system-machine.ts';
import type { Host } from './host.ts';
import { ownReplicaId } from './peers/members.ts';
import { checkCopyFits } from './replica/memory/fitting.ts';
import { machineFailed } from './replica/ranges/range-machine.ts';
import { isCrowded, registerPartition } from './replica/replicas.ts';
import { seeksLongerLog } from './replica/snapshots/longer-logs.ts';
import { wantSnapshot } from './replica/snapshots/snapshots.ts';
import { baseDescriptor } from './replica/snapshots/stored.ts';
import { LogPages, type PageSource } from './replica/state/log-pages.ts';
import { openPartition, type Partition, snapshotOf } from './replica/state/partition.ts';
import { guard, markDirty } from './replica/turns.ts';
import { noteBug } from './services/diagnosis/bugs.ts';
import { gapsOf, originalIndex } from './shared/formats/gaps.ts';

/** Receives the trace events of the cores. */
export type CoreTrace = (partitionId: PartitionId, event: TraceEvent) => void;

/** Opens a partition of the store. @throws INVALID_OPTION, and what the option `stateMachine` throws */
export function openStored(
  host: Host,
  stored: StoredPartition,
  trace: CoreTrace | undefined,
): Partition {
  const partition = openOne(host, stored, { machine: machineFor(host, stored.partitionId), trace });
  registerPartition(host.replicas, partition);
  return partition;
}

/** Opens a new partition. If the application gives no state machine, only this replica stops. */
export function openAdded(
  host: Host,
  stored: StoredPartition,
  trace: CoreTrace | undefined,
): Partition {
  try {
    return openStored(host, stored, trace);
  } catch (cause) {
    const partition = openOne(host, stored, { machine: undefined, trace });
    registerPartition(host.replicas, partition);
    host.replicas.loop.stopPartition(
      partition,
      machineFailed(partition, 'could not be created', cause),
    );
    return partition;
  }
}

function openOne(
  host: Host,
  stored: StoredPartition,
  {
    machine,
    trace,
  }: { readonly machine: StateMachine | undefined; readonly trace: CoreTrace | undefined },
): Partition {
  const { partitionId, base } = stored;
  const gaps = gapsOf(host.cluster.genesis.gaps, partitionId);
  const baseIndex = originalIndex(gaps, base.index);
  if (machine !== undefined && baseIndex > 0 && baseDescriptor(partitionId, base) === undefined) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId}, but its log was written without one and starts after entry ${baseIndex}: the earlier entries are lost`,
    );
  }
  return openPartition({
    stored,
    descriptor: baseDescriptor(partitionId, stored.base),
    gaps,
    replicaId: ownReplicaId(host.peers),
    settings: host.settings,
    log: new StoredLog(host, partitionId),
    machine,
    partitionCount: host.cluster.map.entries.size + 1,
    firstReadContext: host.node.nextRequestId,
    // A generator of random numbers takes 300 bytes, so many partitions share one.
    random: isCrowded(host.replicas) ? host.random : seededRandom(host.random.below(0x7fff_ffff)),
    trace: trace === undefined ? undefined : (event) => trace(partitionId, event),
  });
}

/** A stored log as its core sees it. Closures would take ten times the memory of this class. */
class StoredLog implements LogStorage, PageSource {
  readonly #host: Host;
  readonly #partitionId: PartitionId;
  readonly wal: Wal;
  readonly pages: LogPages;

  constructor(host: Host, partitionId: PartitionId) {
    this.#host = host;
    this.#partitionId = partitionId;
    this.wal = host.replicas.wal;
    this.pages = new LogPages(this, partitionId);
  }

  entries(fromIndex: LogIndex, endIndex: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    return this.pages.entries(fromIndex, endIndex, bytesMax);
  }

  snapshot(): Snapshot | undefined {
    const partition = this.#host.replicas.partitions.get(this.#partitionId);
    if (partition === undefined || seeksLongerLog(this.#host.replicas, partition)) return undefined;
    const beginning = beginningOf(this.#host, partition);
    if (beginning !== undefined) return beginning;
    if (partition.snapshots.latest === undefined)
      wantSnapshot(this.#host.replicas, partition, 'peer');
    return partition.snapshots.latest;
  }

  loaded(): void {
    withPartition(this.#host, this.#partitionId, ({ raft }) => storageReady(raft));
  }

  failed(error: unknown): void {
    stopReplica(this.#host, this.#partitionId, error);
  }
}

/**
 * A snapshot without a state, which tells a new replica at which index the entries begin. It exists
 * only if a gap has moved the whole log up, and the state machine takes no snapshots.
 */
function beginningOf(host: Host, { id, machine, gaps, raft }: Partition): Snapshot | undefined {
  const { compactedIndex: index, compactedTerm: term } = raft.log;
  if (machine?.snapshot !== undefined || originalIndex(gaps, index) !== 0) return undefined;
  const origin = host.cluster.map.entries.get(id)?.origin;
  const { voters, learners } =
    origin?.kind === 'created'
      ? origin
      : {
          voters: host.cluster.genesis.record.members.map(({ replicaId }) => replicaId),
          learners: [],
        };
  const confState = { ...emptyConfState, voters, learners };
  return snapshotOf({ index, term, confState, data: undefined });
}

/** Stops a replica whose stored log cannot be read. */
export function stopReplica(host: Host, partitionId: PartitionId, error: unknown): void {
  withPartition(host, partitionId, (partition) =>
    host.replicas.loop.stopPartition(partition, error),
  );
}

function withPartition(
  host: Host,
  partitionId: PartitionId,
  call: (partition: Partition) => void,
): void {
  const partition = host.replicas.partitions.get(partitionId);
  if (partition === undefined) return;
  guard(host.replicas, partition, () => call(partition));
  markDirty(host.replicas, partition);
}

function machineFor(host: Host, partitionId: PartitionId): StateMachine | undefined {
  if (partitionId === 0) return systemMachine(host.control);
  return applicationMachine(host.settings, partitionId, (bug) => noteBug(host.services, bug));
}

/** @throws INVALID_OPTION, and what the option `stateMachine` throws */
export function applicationMachine(
  settings: Host['settings'],
  partitionId: PartitionId,
  onBug: (bug: ApplyBug) => void,
): StateMachine | undefined {
  const machine = settings.stateMachine?.(partitionId);
  if (machine !== undefined && typeof machine?.apply !== 'function') {
    throw invalidOption(
      'stateMachine',
      `did not return a state machine for partition ${partitionId}: it must return an object with apply(), not a promise`,
    );
  }
  if (machine?.snapshot !== undefined && machine.restore === undefined) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with snapshot() but without restore(): its state would be lost at a restart`,
    );
  }
  const isHalf = machine?.snapshot === undefined || machine.restore === undefined;
  if (machine?.appliedIndex !== undefined && isHalf) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with appliedIndex() but without snapshot() and restore(): new replicas, and those far behind, could not get its state`,
    );
  }
  const typed = instanceOf(machine);
  const checkHeap = (imminentBytes: number): void => checkCopyFits(settings, imminentBytes);
  if (typed !== undefined) Object.assign(typed, { observe: settings.logger, onBug, checkHeap });
  return machine;
}
