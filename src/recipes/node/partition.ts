// Finds the partition of the recipes on a node, and makes their `Link`: the object through which
// locks, queues and the like write and query. The partition may be created only at its first use
// (on demand).
//
// The recipes' state machine has four versions, and a partition stays in its version until somebody
// needs a later one. So the link migrates the partition before it writes a command that does.

import { emitWarning } from '../../base/standard-error.ts';
import {
  type Clock,
  isKommanderError,
  type KommanderNode,
  type PartitionId,
  type TypedMachine,
  type TypedPartition,
} from '../../index.ts';
import type { Context, Link, RecipeWriteOptions } from '../calls/context.ts';
import { waitedMsOf } from '../calls/start-time.ts';
import { isUrgent } from '../calls/urgent-commands.ts';
import { falseIfRefused } from '../calls/version-check.ts';
import { momentOf } from '../leases/moments.ts';
import { jsonTextOf, type OperationCall, type Version } from '../operation.ts';
import type { State } from '../state.ts';
import { idle, type Queries, versionOf } from './all-operations.ts';
import type { OwnMethods } from './own-methods.ts';

export interface NodeLink extends Link {
  readonly node: KommanderNode;
  readonly partition: TypedPartition<State, OperationCall, unknown, Queries>;
}

export type NodeContext = Context & NodeLink;

/**
 * With a sequence, a key keeps STATE_FULL as its result. A push needs that, because it has then
 * gone on with another key, perhaps with success (`pushAlone`).
 */
function fixedSequenceOf(
  { kind }: OperationCall,
  options?: RecipeWriteOptions,
): object | undefined {
  return kind === 'queue.push' && options?.idempotencyKey ? { sequence: 0 } : undefined;
}

/** @param versionMin every command waits for this version */
export function linkOf(
  node: KommanderNode,
  partition: NodeLink['partition'],
  clock: Clock,
  versionMin: Version = 1,
): NodeLink {
  /** The partition is known to have this version. */
  let knownVersion = 1;
  const neededBy = (call: OperationCall): number => Math.max(versionMin, versionOf(call));
  const replicate: Link['write'] = (call, options) =>
    partition.replicate(call, {
      ...fixedSequenceOf(call, options),
      ...options,
      ...urgencyOf(call),
      retry: true,
    });

  /**
   * An idempotency key may expire while its call waits, so this tells the node when the call began,
   * unless the HTTP port has done that.
   */
  function withBeganMs(options: RecipeWriteOptions | undefined): RecipeWriteOptions | undefined {
    if (options?.idempotencyKey === undefined) return options;
    const { monotonicMs, wallMs } = momentOf(node.clock ?? clock);
    const waitedMs = waitedMsOf(clock, options);
    const began = { _began: { monotonicMs: monotonicMs - waitedMs, wallMs: wallMs - waitedMs } };
    return { ...began, ...options };
  }

  /**
   * Migrates the partition to the version that the command needs, and then writes the command. A
   * replica would stop at a command of a later version than its state has, or skip it.
   */
  async function migrateThenWrite(
    call: OperationCall,
    options: RecipeWriteOptions = {},
  ): Promise<unknown> {
    // The caller may change its value while this function waits.
    const copy = JSON.parse(jsonTextOf(call)) as OperationCall;
    const version = neededBy(call);
    const { timeoutMs = 30_000, signal } = options;
    const beganMs = clock.monotonicMs();
    const remainingLimits = () => ({
      timeoutMs: Math.max(1, timeoutMs - (clock.monotonicMs() - beganMs)),
      ...(signal && { signal }),
    });
    // A dummy query, because a read waits until an on-demand partition exists.
    await partition.query(
      'run',
      { kind: 'lock.holder', name: '-' } as OperationCall,
      remainingLimits(),
    );
    // Skip the migration to version 3 if the command would change nothing.
    if (version === 3) {
      const asking = partition.query(
        'run',
        { kind: idle.kind, call: copy } as OperationCall,
        remainingLimits(),
      );
      const noOp = await asking.catch(falseIfRefused);
      if (noOp) return (noOp as { readonly result: unknown }).result;
    }
    await node.requireVersion(partition.partitionId, version, remainingLimits());
    knownVersion = Math.max(knownVersion, version);
    return replicate(copy, { ...options, ...remainingLimits() });
  }

  return {
    node,
    partition,
    clock,
    ownerId: node.nodeId,
    write: (call, options) =>
      (neededBy(call) <= knownVersion ? replicate : migrateThenWrite)(call, withBeganMs(options)),
    query: (call, options) => partition.query('run', call, options),
    // Which errors are transient. After MEMORY_FULL a write may succeed once memory is free, but a
    // replica that had no memory for its snapshot stays stopped.
    isTransient({ code, retryable }) {
      if (code !== 'MEMORY_FULL') return retryable;
      const [status] = node.status({ fromPartition: partition.partitionId, limit: 1 }).partitions;
      return status?.stopped === undefined;
    },
    lacksQuorum: () => lacksQuorum(node, partition),
    warn: emitWarning,
  };
}

/** A holder has one of these under way for each lease, and the number of leases is bounded. */
const leaseKinds: ReadonlySet<string> = new Set(['lease.renew', 'lease.release']);

function urgencyOf(call: OperationCall): object | undefined {
  if (!isUrgent(call)) return undefined;
  return { _isUrgent: leaseKinds.has(call.kind) ? 'always' : true };
}

function lacksQuorum(node: KommanderNode, partition: NodeLink['partition']): boolean {
  let partitionId: PartitionId | undefined;
  try {
    partitionId = partition.partitionId;
  } catch (error) {
    // An on-demand partition may not exist yet.
    if (!isKommanderError(error)) throw error;
  }
  return (node as OwnMethods)._lacksQuorum?.(partitionId) === true;
}

/** @throws INVALID_ARGUMENT, UNKNOWN_PARTITION */
export function partitionOf(
  node: KommanderNode,
  machine: TypedMachine<State, OperationCall, unknown, Queries>,
  partitionId: PartitionId | undefined,
): NodeLink['partition'] {
  if (partitionId !== undefined) return node.partition(partitionId, machine);
  try {
    return node.partition(machine);
  } catch (error) {
    // The option `stateMachine` may give the recipes to several partitions.
    if (!isKommanderError(error) || !node.partitionIds().includes(1)) throw error;
    return node.partition(1, machine);
  }
}

/** Undefined until the partition exists. */
export function partitionIdOf({ partition }: NodeLink): PartitionId | undefined {
  try {
    return partition.partitionId;
  } catch (error) {
    if (isKommanderError(error, 'NO_LEADER')) return undefined;
    throw error;
  }
}
