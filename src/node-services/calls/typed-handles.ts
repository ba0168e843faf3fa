// The handles for calling a typed state machine (a result of `defineMachine`) on a partition or by
// key. They wrap the node's calls, which work with bytes: they encode commands, decode answers, and
// turn failed commands into rejections. `typedRoute` has the calls that all handles share.
// `typedPartition` adds the feed of entries for one partition, and `onlyPartition` finds that
// partition for a machine that has just one. An `Instance` is the machine's running state in one
// replica on this node.

import { KommanderError } from '../../base/errors.ts';
import { timerMsMax } from '../../base/option-table.ts';
import type { Parts } from '../../base/parts.ts';
import { rejectSoon } from '../../base/sleep.ts';
import type { EarlyCall } from '../../node/replica/index.ts';
import { partitionMoved } from '../../node/replica/index.ts';
import type {
  CommitResult,
  KommanderNode,
  Life,
  Metering,
  ReadOptions,
  Route,
  TypedPartition,
  TypedRoute,
  WaitOptions,
  WriteOptions,
} from '../../node/shared/index.ts';
import { badArgument } from '../../node/shared/index.ts';
import type { ProposalInput, StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { resultOf } from '../../services/commands/outcome.ts';
import { copyOf } from '../../services/data/copy.ts';
import { jsonCodec } from '../../services/data/json-codec.ts';
import { NotDataError } from '../../services/data/rows.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import type { Instance } from '../../services/instance.ts';
import { instanceOf, sharedEntryOf, type TypedMachine } from '../../services/machine.ts';
import { refusedArgument } from '../../services/service/calls.ts';
import { throwUnpacked } from '../../services/service/query-errors.ts';
import { storageOf } from '../../services/service/store.ts';
import { dataCodec, tableIn } from '../../services/table/data-codec.ts';
import { TableReader } from '../../services/table/reader.ts';
import type { SendingCommand } from '../state.ts';
import { type Timing, withQueryTimeLimit } from './call-time.ts';
import type { Direct } from './direct.ts';
import type { MachineKeys } from './machine-keys.ts';
import { outcomeFinder } from './outcomes.ts';
import { keyedCallOf, replacingOptions } from './repeated-failures.ts';

/**
 * What a typed handle needs of its node. It has no access to the node's internals, because they may
 * be in another thread.
 */
export interface Owner {
  readonly node: KommanderNode;
  /** Absent if the node is in another thread. */
  readonly directCalls?: Direct;
  /** @throws UNKNOWN_PARTITION */
  readonly machineOf: (partitionId: PartitionId) => StateMachine | undefined;
  /** Whether the partition has ended in a merge. */
  readonly isMerged: (partitionId: PartitionId) => boolean;
  /** The index up to which that machine has all commands. */
  readonly indexOf: (partitionId: PartitionId) => LogIndex;
  /** The node's time in milliseconds since 1970. */
  readonly timeMs: () => number;
  readonly timing: Timing;
  readonly lifecycle: Life;
  /** What the node keeps of each service that was called. */
  readonly parts: Parts;
  readonly metering: Metering;
  /** Waits until some replica has applied this entry. @throws as `entries` */
  readonly awaitEntry: (id: PartitionId, index: LogIndex, options: WaitOptions) => Promise<void>;
  /** @throws INVALID_ARGUMENT this node was not given the machine */
  readonly keysOf: (machine: object) => MachineKeys;
  /** Resolves once the partition has left the version. @throws MACHINE_VERSION */
  readonly awaitSwitch: (call: EarlyCall, options: WaitOptions) => Promise<void>;
  /** Resolves once the messages that the command's key has sent have run. @throws WAIT_TIMEOUT */
  readonly awaitMessages: (
    machine: object,
    command: Omit<SendingCommand, 'machine'>,
    options: WaitOptions,
  ) => Promise<void>;
}

/** The untyped calls for a partition or a key. */
interface Target extends Pick<Route, 'partitionId' | 'read' | 'query'> {
  replicate(type: string, data: Uint8Array, options?: WriteOptions): Promise<CommitResult>;
  replicate(entries: readonly ProposalInput[], options?: WriteOptions): Promise<CommitResult>;
}

/** @throws UNKNOWN_PARTITION, INVALID_ARGUMENT the partition runs another machine */
export function typedPartition<State, Command, Result, Queries>(
  owner: Owner,
  partitionId: PartitionId,
  machine: TypedMachine<State, Command, Result, Queries>,
): TypedPartition<State, Command, Result, Queries> {
  const { node } = owner;
  const target: Target = {
    partitionId,
    replicate: node.replicate.bind(node, partitionId) as Target['replicate'],
    read: (reader, options) => node.read(partitionId, options).then(() => reader(partitionId)),
    query: (request, options) => node.query(partitionId, request, options),
  };
  const calls = typedRoute(owner, target, machine);
  const to = { partitionId, hash: undefined };
  const instance = owner.isMerged(partitionId)
    ? undefined
    : instanceOf(owner.machineOf(partitionId));
  return {
    ...calls,
    partitionId,
    replicate: ((command: Command, options?: WriteOptions) => {
      // Under overload, encoding the refused commands would take the time of the accepted ones.
      const refusal =
        options?.retry === true ? owner.directCalls?.refusalOf(to, options) : undefined;
      return refusal ? rejectSoon(refusal) : calls.replicate(command, options as never);
    }) as typeof calls.replicate,
    async *entries(options) {
      const outcomeAt = outcomeFinder({ node, partitionId, instance, signal: options?.signal });
      for await (const { type, data, ...entryPosition } of node.entries(partitionId, options)) {
        let command: Command;
        try {
          command = machine.decode({ type, data });
        } catch {
          // The machine has skipped this entry too.
          continue;
        }
        yield { ...entryPosition, command, outcome: await outcomeAt(entryPosition.index) };
      }
    },
    tickets: (options) => node.tickets(partitionId, options),
  };
}

/** @throws INVALID_ARGUMENT this node was not given the machine, or it has several partitions */
export function onlyPartition<State, Command, Result, Queries>(
  owner: Owner,
  machine: TypedMachine<State, Command, Result, Queries>,
): TypedPartition<State, Command, Result, Queries> {
  const keys = owner.keysOf(machine);
  const route = keys.routeAt(0);
  const handle = (): TypedPartition<State, Command, Result, Queries> => {
    const { length } = keys.ranges();
    if (length === 1) return typedPartition(owner, route.partitionId, machine);
    throw badArgument('machine', `it has ${length} partitions; use node.route(key, machine)`);
  };
  if (keys.hasPartitions()) return handle();
  // The machine's partition is not created ("placed") yet. Return a handle whose calls wait for it.
  let placedHandle: TypedPartition<State, Command, Result, Queries> | undefined;
  const deferUntilPlaced = (name: keyof typeof optionsArgumentIndex) => {
    const callOn = (placed: NonNullable<typeof placedHandle>, given: unknown[]): Promise<unknown> =>
      Reflect.apply(placed[name], placed, given) as Promise<unknown>;
    return (...given: unknown[]): Promise<unknown> => {
      if (placedHandle !== undefined && keys.hasPartitions()) return callOn(placedHandle, given);
      return keys.callWhenPartitionsExist(
        given[optionsArgumentIndex[name]] as WaitOptions | undefined,
        async (rest) => {
          placedHandle ??= handle();
          given[optionsArgumentIndex[name]] = rest;
          return await callOn(placedHandle, given);
        },
      );
    };
  };
  return {
    ...Object.fromEntries(
      Object.keys(optionsArgumentIndex).map((name) => [name, deferUntilPlaced(name as never)]),
    ),
    get partitionId() {
      return route.partitionId;
    },
    async *entries(options) {
      await keys.whenPartitionsExist({ timeoutMs: timerMsMax, ...options });
      yield* handle().entries(options);
    },
  } as TypedPartition<State, Command, Result, Queries>;
}

/** Which argument of each call of a handle has the options. */
const optionsArgumentIndex = {
  replicate: 1,
  replicateAll: 1,
  commit: 1,
  rollback: 1,
  read: 1,
  query: 2,
  tickets: 0,
} as const;

/**
 * @param isNamed the target was found by the machine's name, so it runs that machine, and its
 *   partition may not exist yet
 * @throws INVALID_ARGUMENT the target runs another machine
 */
export function typedRoute<State, Command, Result, Queries>(
  owner: Owner,
  target: Target,
  machine: TypedMachine<State, Command, Result, Queries>,
  isNamed = false,
): TypedRoute<State, Command, Result, Queries> {
  const { node } = owner;
  // One check is enough for a key too: a range passes only to partitions of the same machine. A
  // merged partition has no machine any more. Its feed may still be served, and the other calls say
  // where to go.
  const instanceNow = (): ReturnType<typeof instanceOf> => {
    const id = target.partitionId;
    return owner.isMerged(id) ? undefined : instanceFor(owner, id, machine);
  };
  const initialInstance = isNamed ? undefined : instanceNow();
  const withPartitionId = (commit: CommitResult): unknown => ({
    partitionId: target.partitionId,
    ...commit,
  });
  const calls: Omit<TypedRoute<State, Command, Result, Queries>, 'partitionId'> = {
    async replicate(command: Command, options?: WriteOptions) {
      const keyed = keyedCallOf(owner.timing.clock, options);
      const { type, data } = keyed ? machine.encode(command) : sharedEntryOf(machine, command);
      const first = await target.replicate(type, data, options);
      const again = keyed && replacingOptions(keyed, first);
      const commit = again === undefined ? first : await target.replicate(type, data, again);
      // With a ticket, the write waits for `commit` or `rollback`, and has no result yet.
      return (
        commit.ticket === undefined ? resultOf(commit.result) : withPartitionId(commit)
      ) as never;
    },
    async replicateAll(commands: readonly Command[], options?: WriteOptions) {
      if (!Array.isArray(commands)) throw badArgument('commands', typeof commands);
      const commit = await target.replicate(
        Array.from(commands, (command: Command) => sharedEntryOf(machine, command)),
        options,
      );
      return withPartitionId({ ...commit, result: resultOf(commit.result) }) as never;
    },
    commit: async (ticket, options) => resultOf((await node.commit(ticket, options)).result),
    rollback: (ticket, options) => node.rollback(ticket, options),
    async read(reader: (state: State, index: LogIndex) => unknown, options?: ReadOptions) {
      if (typeof reader !== 'function') throw badArgument('reader', reader);
      for (;;) {
        let restoring: Promise<void> | undefined;
        const answer = await target.read((id) => {
          if (owner.isMerged(id)) throw partitionMoved(id);
          const instance = instanceFor(owner, id, machine);
          restoring = instance.restoring;
          const ask = (state: unknown): unknown => reader(state as State, owner.indexOf(id));
          return restoring ?? detached(instance, instance.read(ask));
        }, options);
        // If the state was being restored from a snapshot, `reader` was not called, and the read
        // has only waited for the restore. It then begins again, with a new check of its
        // consistency.
        if (restoring === undefined) return answer as never;
      }
    },
    async query(name: string, ...[argument, options]: readonly unknown[]) {
      const readOptions = options as ReadOptions;
      const hasStorage = storageOf(machine.definition as unknown as AnyDefinition) !== undefined;
      const pendingAnswer = target.query(
        requestOf(name, argument),
        hasStorage ? withQueryTimeLimit(readOptions) : readOptions,
      );
      const { answer } = await pendingAnswer.catch(throwUnpacked);
      return (await decodeAnswer(answer, (initialInstance ?? instanceNow())?.checkHeap)) as never;
    },
  };
  return Object.assign(new PartitionIdView(target), calls);
}

/** A class, because making an object with a getter of its own costs more than a write. */
class PartitionIdView {
  readonly #target: Target;

  constructor(target: Target) {
    this.#target = target;
  }

  get partitionId(): PartitionId {
    return this.#target.partitionId;
  }
}

function instanceFor(owner: Owner, partitionId: PartitionId, machine: unknown): Instance<unknown> {
  const instance = instanceOf(owner.machineOf(partitionId));
  if (instance !== undefined && instance.machine === machine) return instance;
  const runs = instance === undefined ? 'no machine of defineMachine' : 'another machine';
  throw new KommanderError(
    `partition ${partitionId} runs ${runs}; pass the same result of defineMachine here and to the option stateMachine, or give each of several machines keys of its own with the option machines`,
    { code: 'INVALID_ARGUMENT', details: { argument: 'machine', partitionId } },
  );
}

/**
 * Copies an answer, which may refer to the live state. Without the copy, later commands would
 * change the caller's value, and a change by the caller would make this replica diverge.
 */
function detached({ checkHeap }: Instance<unknown>, answer: unknown): unknown {
  try {
    return copyOf(answer, checkHeap);
  } catch (error) {
    if (error instanceof NotDataError) return answer;
    throw error;
  }
}

/** A longer answer is read in chunks, with a check of the heap after each. */
const answerPieceBytes = 262_144;
/** A longer answer is decoded over several turns of the event loop. */
const answerBytesAtOnce = 16_384;

export async function decodeAnswer(
  bytes: Uint8Array,
  checkHeap: Instance<unknown>['checkHeap'],
): Promise<unknown> {
  if (bytes.byteLength <= answerBytesAtOnce) return dataCodec.decode(bytes);
  const reader = new TableReader(bytes.byteLength);
  function* pieces(): Iterable<Uint8Array> {
    for (let at = 0; at < bytes.byteLength; at += answerPieceBytes) {
      if (at > 0) checkHeap?.(reader.imminentHeapBytes);
      yield bytes.subarray(at, at + answerPieceBytes);
    }
  }
  return (await tableIn(pieces(), bytes.byteLength, reader)).value;
}

function requestOf(name: string, argument: unknown): Uint8Array {
  try {
    return jsonCodec.encode({ name, argument });
  } catch (cause) {
    throw refusedArgument('argument', cause);
  }
}
