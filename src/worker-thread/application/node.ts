// With the option `worker`, the node runs in another thread, while its state machines stay in the
// application's thread. This file makes the `KommanderNode` that the application gets: a proxy,
// whose methods work in one of three ways.
//
// - `thread.call` sends an asynchronous method to the node's thread.
// - `thread.callSync` blocks until that thread has answered, for a synchronous method.
// - `view` answers the frequent getters from its copies of the partition map and of the leaders.
//
// The copy of the map may be out of date. So a read or write by partition id carries the version of
// that partition's key range, and fails with PARTITION_MOVED if the node has another version.
//
// A new method of `KommanderNode` does not compile until it is added here. `proxied` accepts only
// methods whose arguments and results are plain data.

import { isKommanderError } from '../../base/errors.ts';
import { hashOfKey, partitionOfHash } from '../../cluster/hash-ranges.ts';
import { isMerged, partitionIdsOf, spaceOf } from '../../cluster/partition-map.ts';
import { withAdviceOnPort } from '../../node/api/diagnosis/port-advice.ts';
import type { WriteArguments } from '../../node/replica/calls/arguments.ts';
import { checkedKey } from '../../node/replica/calls/arguments.ts';
import type {
  CommitResult,
  HandleOptions,
  ReadOptions,
  WriteOptions,
} from '../../node/shared/api/calls.ts';
import type { FeedEnd, FeedEntry, FeedOptions, KeyMove } from '../../node/shared/api/feed.ts';
import type { LogHold } from '../../node/shared/api/log.ts';
import type { KommanderNode, OwnNode } from '../../node/shared/api/node.ts';
import type { Route } from '../../node/shared/api/routing.ts';
import { badArgument } from '../../node/shared/bad-argument.ts';
import { checkedOptions } from '../../node/shared/call-options.ts';
import type { EventHub } from '../../node/shared/events.ts';
import type { Life } from '../../node/shared/life.ts';
import { factoryOf, nameOfMachine } from '../../node/shared/machine-options.ts';
import type { NodeSettings } from '../../node/shared/options.ts';
import type { Telemetry } from '../../node/shared/state/telemetry.ts';
import type { Metering } from '../../node/shared/telemetry/operations.ts';
import { aborted } from '../../node/shared/wait.ts';
import { keysByMachine } from '../../node-services/calls/machine-keys.ts';
import type { Owner } from '../../node-services/calls/typed-handles.ts';
import { serviceMethods } from '../../node-services/methods.ts';
import type { Clock, Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { momentOf } from '../../time/moments.ts';
import type {
  Methods,
  ProxiedMethods,
  SentCommit,
  TraceStep,
  WritingMethods,
} from '../protocol.ts';
import { receiveAll, type Sink } from '../streams.ts';
import type { Machines } from './machines.ts';
import type { Thread } from './thread.ts';
import type { View } from './view.ts';

export interface ProxyParts {
  readonly settings: NodeSettings;
  readonly thread: Thread;
  readonly view: View;
  readonly machines: Machines;
  readonly events: EventHub;
  readonly telemetry: Telemetry;
  readonly metering: Metering;
  /** Gives the node's thread what `metering` has counted. */
  readonly sendMeters: () => void;
  /** What must end with the node. Closing it closes the node. */
  readonly lifecycle: Life;
}

export function nodeProxy(parts: ProxyParts): KommanderNode {
  const { settings, thread, view, machines, events, lifecycle } = parts;
  const close = (): Promise<void> => lifecycle.close();
  const { nodeId } = settings;
  const proxied = <Name extends keyof ProxiedMethods>(name: Name) =>
    ((...given: Parameters<Methods[Name]>) =>
      thread.call(name, given)) as unknown as ProxiedMethods[Name];
  const node: OwnNode = {
    nodeId,
    _readLog: (range) => thread.call('_readLog', [range]),
    _noteHttpCertificates: (state) => thread.call('_noteHttpCertificates', [state]),
    _unreadyReasons: () => thread.call('_unreadyReasons', []),
    _readsHere: (...given) => thread.call('_readsHere', given),
    _countLeaderTask: (...given) => thread.call('_countLeaderTask', given),
    _memoryStatus: () => thread.call('_memoryStatus', []),
    _cancelTimers: (...given) => thread.call('_cancelTimers', given),
    _migrateFirst: (...given) => thread.call('_migrateFirst', given),
    _timeMs: () => settings.clock.monotonicMs() + Number(Atomics.load(thread.timeOffsetMs, 0)),
    _life: lifecycle,
    _lacksQuorum: (...given) => view.lacksQuorum(...given),
    // oxlint-disable-next-line typescript/no-deprecated -- This implements it.
    changeMembership: proxied('changeMembership'),
    createPartition: proxied('createPartition'),
    explain: async (options) => withAdviceOnPort(node, await thread.call('explain', [options])),
    explainBalance: proxied('explainBalance'),
    mergeTimestamp: proxied('mergeTimestamp'),
    overview: proxied('overview'),
    query: proxied('query'),
    readmit: proxied('readmit'),
    rebuild: proxied('rebuild'),
    removeMachine: proxied('removeMachine'),
    removePartition: proxied('removePartition'),
    requireVersion: proxied('requireVersion'),
    rollback: proxied('rollback'),
    setBalance: proxied('setBalance'),
    setMembers: proxied('setMembers'),
    setPlacement: proxied('setPlacement'),
    setRetention: proxied('setRetention'),
    tickets: proxied('tickets'),
    transferLeadership: proxied('transferLeadership'),
    upgradeStatus: proxied('upgradeStatus'),
    verify: proxied('verify'),
    waitForLeader: proxied('waitForLeader'),
    waitForReady: proxied('waitForReady'),

    replicate: ((id: PartitionId, ...[first, second, third]: WriteArguments) => {
      try {
        return write(parts, 'replicate', [view.rangeVersion(id), id, first, second, third]);
      } catch (error) {
        if (!isKommanderError(error)) throw error;
        return Promise.reject(error);
      }
    }) as KommanderNode['replicate'],
    commit: ((...given) => write(parts, 'commit', given)) as KommanderNode['commit'],
    checkpoint: (...given) => thread.call('checkpoint', given),
    async read(id, options) {
      const position = await thread.call('read', [view.rangeVersion(id), id, options]);
      machines.noteIndex(id, position.index);
      return position;
    },
    ...serviceMethods(() => owner, settings, {
      route: (key) => routeAt(parts, hashOfKey(checkedKey(key), view.map().keyRouting)),
      splitPartition: proxied('splitPartition'),
      mergePartitions: proxied('mergePartitions'),
    }),
    entries: (id, options) => feedFrom(thread, id, options, seekEnd(thread, id, options)),
    backup: (options) =>
      streamOf<Uint8Array>(thread, options?.signal, (sink, signal) =>
        thread.call('backup', [sink, { signal }]),
      ),
    retain: (...given) => logHoldProxy(thread, given),
    forgetLeader: (id) => void thread.callSync('ask', 'forgetLeader', [id]),
    timestamp: () => thread.callSync('ask', 'timestamp', []) as Timestamp,

    isLeader: (id) => view.followedLeader(id) === nodeId,
    leaderOf: (id) => view.leaderOf(id),
    partitionIds: () => partitionIdsOf(view.map()),
    partitionMap() {
      // Refreshes the copy of the map, so that a call which the application routes by this answer
      // does not count as routed by a later map.
      view.map();
      return view.get('partitionMap');
    },
    partitionNamed(name) {
      if (typeof name !== 'string') throw badArgument('name', name);
      return view.map().logIds.get(name);
    },
    status: (page) => view.status(page),
    metrics() {
      parts.sendMeters();
      return view.get('metrics');
    },
    report: () => view.get('report'),

    on(name, listener) {
      const isFirst = !events.has(name);
      events.on(name, listener);
      // Blocks until the thread listens, because no event after this call may be missed.
      if (isFirst && thread.endedBy === undefined) thread.callSync('listen', name, true);
    },
    off(name, listener) {
      if (!events.has(name)) return;
      events.off(name, listener);
      if (!events.has(name)) thread.channel.tell('listen', name, false);
    },
    leave: (options) => thread.call('leave', [options]).then(close),
    close,
    [Symbol.asyncDispose]: close,
  };
  const replicaOf = (id: PartitionId): ReturnType<Machines['replica']> => {
    const map = view.map();
    // Only the node's thread knows the machine of a partition that this copy of the map lacks.
    const isKnown = map.entries.has(id) || settings.machines.size === 0;
    return machines.replica(id, isKnown ? factoryOf(settings, map, spaceOf(map, id)) : undefined);
  };
  const machineOf: Owner['machineOf'] = (id) => {
    view.checkKnown(id);
    return replicaOf(id).machine;
  };
  // What the handles of typed services need of their node.
  const owner: Owner = {
    node,
    machineOf,
    isMerged: (id) => isMerged(view.map(), id),
    timeMs: () => Math.floor(parts.settings.clock.wallMs()),
    async awaitSwitch(call, options) {
      await thread.call('awaitSwitch', [call, options]);
    },
    awaitMessages: (machine, command, options) =>
      thread.call('awaitMessages', [
        { ...command, machine: nameOfMachine(settings, machine) },
        options,
      ]),
    indexOf: (id) => replicaOf(id).index,
    timing: { clock: settings.clock, attemptMs: settings.proposalTimeoutMs },
    lifecycle,
    parts: new Map(),
    metering: parts.metering,
    awaitEntry: (...given) => thread.call('awaitEntry', given),
    keysOf: keysByMachine({
      settings,
      map: () => view.map(),
      machineOf,
      routeAt: (hash) => routeAt(parts, hash),
      async awaitPartitions(name, options) {
        // The options of a feed or a subscription may hold functions, which cannot be sent.
        const { timeoutMs, signal, retry, idempotencyKey } = checkedOptions<WriteOptions>(options);
        const plain = { timeoutMs, signal, retry, idempotencyKey } as WriteOptions;
        await thread.call('awaitPlaced', [name, plain]);
        view.isMapStale = true;
      },
    }),
  };
  return node;
}

function write<Name extends keyof WritingMethods>(
  { thread, machines: { results }, telemetry, settings }: ProxyParts,
  name: Name,
  given: Parameters<Methods[Name]>,
): Promise<CommitResult> {
  const trace = name === 'commit' ? undefined : telemetry.traceWrite?.();
  const traceCallbackId =
    trace &&
    thread.channel.register<TraceStep>(
      (step, ...facts) => void Reflect.apply(trace[step], trace, facts),
    );
  // The machine runs in this thread, so its result need not come back from the node's thread as a
  // copy. `results` keeps what `apply` returns until `endWrite`, and `commitOf` looks it up.
  const batch = results.beginWrite();
  const sent = given.map((each) => withStartTime(settings.clock, each)) as typeof given;
  const sending: Promise<SentCommit> = thread.call(name, sent, traceCallbackId);
  const outcome = sending.then(
    (sent) => {
      try {
        return results.commitOf(sent);
      } finally {
        results.endWrite(batch);
      }
    },
    (error: unknown) => {
      results.endWrite(batch);
      throw error;
    },
  );
  if (trace === undefined || traceCallbackId === undefined) return outcome;
  outcome.then(trace.succeed, trace.fail);
  return outcome.finally(() => thread.channel.unregister(traceCallbackId));
}

/**
 * Adds the start time to a write's options, because its idempotency key may expire while
 * the node's thread is busy. The threads of a process share their monotonic clock.
 */
function withStartTime(clock: Clock, argument: unknown): unknown {
  const options = argument as HandleOptions | undefined;
  if (options?.idempotencyKey === undefined) return argument;
  return { ...options, _began: options._began ?? momentOf(clock), signal: options.signal };
}

function routeAt(parts: ProxyParts, hash: number): Route {
  const { thread, view, machines } = parts;
  return {
    get partitionId() {
      return partitionOfHash(view.map().ranges, hash);
    },
    replicate: ((...rest: WriteArguments) =>
      write(parts, 'replicateByKey', [hash, ...rest])) as Route['replicate'],
    async read<Result>(
      reader: (id: PartitionId) => Result | Promise<Result>,
      options?: ReadOptions,
    ) {
      if (typeof reader !== 'function') throw badArgument('reader', reader);
      // The node's thread calls `reader` back when the read is confirmed, and may repeat that. The
      // result or error of the last attempt counts, and never leaves this thread.
      let attempt: Promise<Result> | undefined;
      const callbackId = thread.channel.register(async (id: PartitionId, index: LogIndex) => {
        machines.noteIndex(id, index);
        attempt = (async () => reader(id))();
        await Promise.allSettled([attempt]);
      });
      await thread
        .call('readByKey', [hash, callbackId, options])
        .finally(() => thread.channel.unregister(callbackId));
      return attempt as Promise<Result>;
    },
    query: (request, options) => thread.call('queryByKey', [hash, request, options]),
  };
}

/** A feed reaches the node's thread only when its first entry is asked for. */
function seekEnd(
  thread: Thread,
  id: PartitionId,
  options: FeedOptions | undefined,
): Promise<FeedEnd> | undefined {
  if (options?.from !== 'end') return undefined;
  const { signal, timeoutMs } = options;
  const end = thread.call('findEnd', [
    id,
    { ...(signal && { signal }), ...(timeoutMs !== undefined && { timeoutMs }) },
  ]);
  // The feed fails with that error, if it is ever read.
  end.catch(() => {});
  return end;
}

async function* feedFrom(
  thread: Thread,
  id: PartitionId,
  given: FeedOptions | undefined,
  end: Promise<FeedEnd> | undefined,
): AsyncGenerator<FeedEntry, void> {
  const { onMove, ...rest } = checkedOptions(given);
  const options = end === undefined ? rest : { ...rest, _end: await end };
  if (onMove !== undefined && typeof onMove !== 'function') throw badArgument('onMove', onMove);
  const items = streamOf<FeedEntry | KeyMove>(thread, options.signal, (sink, signal) =>
    thread.call('entries', [sink, id, { ...options, signal, wantsMoves: onMove !== undefined }]),
  );
  for await (const item of items) {
    if ('kind' in item) await onMove?.(item);
    else yield item;
  }
}

/** A stream that the thread produces until the caller aborts or leaves it. */
async function* streamOf<Item>(
  { channel }: Thread,
  signal: AbortSignal | undefined,
  start: (sink: Sink<Item>, signal: AbortSignal) => Promise<void>,
): AsyncGenerator<Item, void> {
  const ending = new AbortController();
  const end = (): void => ending.abort(signal?.reason);
  if (signal?.aborted) end();
  signal?.addEventListener('abort', end);
  try {
    for await (const item of receiveAll<Item>(channel, (sink) => start(sink, ending.signal), end)) {
      if (signal?.aborted) throw aborted(signal, false);
      yield item;
    }
  } finally {
    signal?.removeEventListener('abort', end);
  }
}

function logHoldProxy(thread: Thread, given: Parameters<KommanderNode['retain']>): LogHold {
  const id = thread.callSync('retain', ...given);
  const [partitionId, , owner] = given;
  let [, fromIndex] = given;
  let isEnded = false;
  const release = (): void => {
    isEnded = true;
    thread.channel.tell('endHold', id);
  };
  return {
    partitionId,
    owner,
    get fromIndex() {
      return fromIndex;
    },
    moveTo(index) {
      if (isEnded) throw badArgument('hold', 'it was released; take a new one');
      thread.callSync('moveHold', id, index);
      fromIndex = index;
    },
    release,
    [Symbol.dispose]: release,
  };
}
