// With the option `worker`, the node runs in a thread of its own, and the application calls it
// through a proxy. This file is the node's end of the asynchronous calls. Most go straight to the
// method of the same name. But only plain data crosses threads, so some things are translated: an
// abort signal and a callback arrive as ids, a stream is sent to a `sink` (`streams.ts`), and a
// result of a state machine goes back as a reference (`sentCommit`).
//
// The state machines stay in the application's thread, and the node has stand-ins for them. So a
// write goes through `withFreeing`: if memory is short, that asks the real machine whether the
// write frees memory, and may therefore pass.

import { noteHttpCertificates } from '../../node/api/diagnosis/certificate-report.ts';
import { diagnosisMethods } from '../../node/api/diagnosis/methods.ts';
import { awaitEntry } from '../../node/api/feed/feed.ts';
import { findEnd } from '../../node/api/feed/start.ts';
import { unreadyReasons } from '../../node/api/readiness/verdict.ts';
import { routeAt } from '../../node/api/routing/route.ts';
import { cancelTimers } from '../../node/api/upgrade/cancel-timers.ts';
import { migrateFirst } from '../../node/api/upgrade/migrate-first.ts';
import { awaitMachinePartitions } from '../../node/control/partitions/named-partitions.ts';
import type { Layers } from '../../node/layers.ts';
import { leaveCluster } from '../../node/node.ts';
import { isReadHere } from '../../node/replica/calls/remote.ts';
import { countLeaderTask } from '../../node/replica/lag/busy-loop.ts';
import { partitionMoved, routedVersion } from '../../node/replica/range-versions.ts';
import { partitionOf } from '../../node/replica/replicas.ts';
import { awaitSwitch } from '../../node/replica/services/steps/switch-wait.ts';
import { deliveredIndex } from '../../node/replica/state/sessions.ts';
import type { FeedEntry, KeyMove } from '../../node/shared/api/feed.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { WriteTrace } from '../../node/shared/state/telemetry.ts';
import { awaitMessages } from '../../node-services/messages/delivery-wait.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { CallbackId } from '../channel.ts';
import type { ChannelToApplication, Methods, ThreadHandlers, TraceStep } from '../protocol.ts';
import { sendAll } from '../streams.ts';
import type { StandIns } from './machines.ts';
import { withFreeing } from './memory.ts';
import { sentCommit } from './results.ts';

interface ThreadParts {
  readonly channel: ChannelToApplication;
  readonly layers: Layers;
  readonly node: KommanderNode;
  readonly standIns: StandIns;
}

export function callHandlers(parts: ThreadParts): Pick<ThreadHandlers, 'call' | 'abort'> {
  const { channel, layers, node } = parts;
  const methods = methodsOf(parts);
  const controllers = new Map<number, AbortController>();
  return {
    call(name, given, signal, trace) {
      let controller: AbortController | undefined;
      if (signal !== undefined) {
        controller = new AbortController();
        if (signal.isAborted) controller.abort();
        given[signal.at] = { ...(given[signal.at] as object), signal: controller.signal };
      }
      // A write asks for its trace synchronously, so the hook is needed only during the call.
      layers.telemetry.traceWrite = trace === undefined ? undefined : () => traceOf(channel, trace);
      try {
        const outcome = Reflect.apply(methods[name], node, given) as Promise<unknown>;
        if (signal === undefined || controller === undefined) return outcome;
        controllers.set(signal.id, controller);
        return outcome.finally(() => controllers.delete(signal.id));
      } finally {
        layers.telemetry.traceWrite = undefined;
      }
    },
    abort: (signalId) => controllers.get(signalId)?.abort(),
  };
}

function methodsOf(parts: ThreadParts): Methods {
  const { channel, layers, node, standIns } = parts;
  /**
   * The application chooses the partition of a key by its own copy of the partition map, and sends
   * the partition's range version, which every split or merge raises. This rejects the call if that
   * version is outdated, since the key may have moved. The node's methods cannot check that: they
   * would assume the node's own map, which may be newer.
   */
  const fenced = (partitionId: PartitionId, rangeVersion: number): PartitionId => {
    if (routedVersion(layers.replicas, partitionId) !== rangeVersion)
      throw partitionMoved(partitionId);
    return partitionId;
  };
  return {
    ...node,
    // The node's own diagnosis adds advice about the HTTP port, and its `leave` closes the node.
    // These versions do neither. The application's proxy adds the advice itself, and closes the
    // node only after what is attached to it there, such as that port.
    ...diagnosisMethods(layers.api),
    leave: (options) => leaveCluster(layers, options),
    replicate: (rangeVersion, id, ...given) =>
      withFreeing(parts, id, given, (first, second, third) =>
        node.replicate(fenced(id, rangeVersion), first as string, second as Uint8Array, third),
      ).then(sentCommit),
    replicateByKey(hash, ...given) {
      const route = routeAt(layers.api, hash);
      return withFreeing(parts, route.partitionId, given, (first, second, third) =>
        route.replicate(first as string, second as Uint8Array, third),
      ).then(sentCommit);
    },
    commit: (ticket, options) => node.commit(ticket, options).then(sentCommit),
    read: (rangeVersion, id, options) => node.read(fenced(id, rangeVersion), options),
    readByKey: (hash, reader, options) =>
      routeAt(layers.api, hash).read(
        (id) => channel.call(reader, id, deliveredIndex(partitionOf(layers.replicas, id))),
        options,
      ),
    awaitEntry: (...given) => awaitEntry(layers.api, ...given),
    findEnd: (...given) => findEnd(layers.api, ...given),
    queryByKey: (hash, request, options) => routeAt(layers.api, hash).query(request, options),
    entries(sink, id, { wantsMoves, ...options }) {
      const onMove = (move: KeyMove): void => channel.tell(sink.put, move);
      return sendAll<FeedEntry>(
        channel,
        sink,
        node.entries(id, wantsMoves ? { ...options, onMove } : options),
      );
    },
    _readLog: (range) => layers.replicas.wal.read(range),
    _noteHttpCertificates: async (state) => noteHttpCertificates(layers.api, state),
    _unreadyReasons: async () => unreadyReasons(layers.api),
    _readsHere: async (id) => isReadHere(layers.replicas, partitionOf(layers.replicas, id)),
    _countLeaderTask: async (id, change) => countLeaderTask(layers.replicas, id, change),
    _memoryStatus: async () => layers.replicas.memoryWatch.status,
    _cancelTimers: (timers, options) => cancelTimers(layers.api, timers, options),
    _migrateFirst: (order, options) => migrateFirst(layers.api, order, options),
    awaitPlaced: (name, options) => awaitMachinePartitions(layers.control, name, options),
    awaitSwitch: (call, options) => awaitSwitch(layers.replicas, call, options),
    awaitMessages: (command, options) => awaitMessages(layers.api, command, options),
    backup: (sink, options) => sendAll(channel, sink, node.backup(options)),
    async splitPartition(id, options) {
      await standIns.prepareSplit(id);
      return node.splitPartition(id, options);
    },
  };
}

/** The span lives in the application's thread, which ends the span when the answer arrives. */
function traceOf(channel: ChannelToApplication, step: CallbackId<TraceStep>): WriteTrace {
  return {
    routed: (partitionId) => channel.tell(step, 'routed', partitionId),
    forwarded: (peer) => channel.tell(step, 'forwarded', peer),
    appended: (index, term) => channel.tell(step, 'appended', index, term),
    attemptFailed: (error) => channel.tell(step, 'attemptFailed', error),
    succeed() {},
    fail() {},
  };
}
