// A node without consensus for tests of the HTTP layer: it gives every write the next index and
// applies it at once. A test can make the next calls fail, or hold them until it lets them go.

import { type ErrorCode, type ErrorDetails, UntypedKommanderError } from '../../src/base/errors.ts';
import { evenRanges } from '../../src/cluster/hash-ranges.ts';
import { openHttpApi } from '../../src/http/api.ts';
import type { Attached } from '../../src/http/group.ts';
import { newMemoryWatch } from '../../src/node/replica/state/memory.ts';
import type { CommitResult, ReadResult } from '../../src/node/shared/api/calls.ts';
import type {
  KommanderNode,
  NodeStatus,
  OwnNode,
  PartitionStatus,
} from '../../src/node/shared/api/node.ts';
import type { Route } from '../../src/node/shared/api/routing.ts';
import type { ProposalInput } from '../../src/ports/state-machine.ts';
import type { PartitionId } from '../../src/ports/wal.ts';
import { EntryKind, proposedEntry } from '../../src/raft/types.ts';
import { flagNames, type ServerApi, type ServerApiOptions } from '../../src/server/api.ts';
import { keyRoutes } from '../../src/server/keys/routes/group.ts';
import type { KeyStore } from '../../src/server/keys/routes/state.ts';
import { surveySizes } from '../../src/server/keys/store/key-partitions.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';
import { Watches } from '../../src/server/keys/watch/watches.ts';
import { systemClock } from '../../src/time/system-clock.ts';

export interface FakeService extends Attached, KeyStore {
  /** Tells the listeners that the map has changed. */
  changeMap(): void;
  /** What the node was asked, in order. */
  readonly calls: FakeCall[];
  /** Makes every call fail until `heal`. */
  readonly fail: (error: Error) => void;
  heal(): void;
  /** Makes calls wait until the returned function is called. */
  hold(): () => void;
  state: NodeStatus['state'];
  leader: string | undefined;
  failure: string | undefined;
  diskFull: boolean;
  lagging: boolean;
  /** Why the replica of partition 1 stopped. */
  stopped: string | undefined;
  /** What a backup gives. */
  backupPieces: Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
}

export interface FakeCall {
  readonly name:
    | 'replicate'
    | 'read'
    | 'transfer'
    | 'changeMembers'
    | 'setMembers'
    | 'planMembers'
    | 'readmit'
    | 'backup';
  readonly partitionId: PartitionId;
  readonly forward: boolean | undefined;
  readonly consistency?: string | undefined;
  readonly signal: AbortSignal | undefined;
}

export function fakeError(code: ErrorCode, details: ErrorDetails = {}): UntypedKommanderError {
  return new UntypedKommanderError(`${code} by the test`, { code, details });
}

/** Payload of every entry in the fake's log. */
const fakeEntryBytes = 300_000;

/** A service with `partitionCount` partitions, each with its own log. */
export function fakeService(partitionCount = 2): FakeService {
  const machines = new Map<PartitionId, KeyValueMachine>();
  const lastIndexes = new Map<PartitionId, number>();
  for (let id = 1; id <= partitionCount; id++) machines.set(id, new KeyValueMachine());
  let failure: Error | undefined;
  let gate = Promise.resolve();
  const calls: FakeCall[] = [];

  async function enter(call: FakeCall): Promise<void> {
    calls.push(call);
    await Promise.race([gate, rejectionOnAbort(call.signal)]);
    if (failure !== undefined) throw failure;
    if (call.partitionId > partitionCount) throw fakeError('UNKNOWN_PARTITION');
  }

  async function replicate(
    partitionId: PartitionId,
    type: string | readonly ProposalInput[],
    data?: unknown,
    options?: { forward?: boolean; signal?: AbortSignal },
  ): Promise<CommitResult> {
    const { forward, signal } = options ?? {};
    await enter({ name: 'replicate', partitionId, forward, signal });
    if (typeof type !== 'string' || !(data instanceof Uint8Array))
      throw new Error('one entry only');
    const index = (lastIndexes.get(partitionId) ?? 0) + 1;
    lastIndexes.set(partitionId, index);
    const entry = {
      partitionId,
      index,
      term: 3,
      timestamp: 1_000 + index,
      type,
      data,
      restored: false,
    };
    const [result] = machines.get(partitionId)?.apply([entry]) ?? [];
    return { index, term: 3, timestamp: entry.timestamp, result };
  }

  function partitionStatus(partitionId: PartitionId): PartitionStatus {
    const index = lastIndexes.get(partitionId) ?? 0;
    return {
      partitionId,
      hasReplica: true,
      role: 'leader',
      term: 3,
      leader: service.leader,
      commitIndex: index,
      lastApplied: index,
      lastIndex: index,
      compactedIndex: 0,
      confState: {
        voters: [1],
        votersOutgoing: [],
        learners: [],
        learnersNext: [],
        autoLeave: false,
      },
      log: {
        entries: index,
        firstIndex: 1,
        checkpointIndex: 0,
        entriesSinceCheckpoint: index,
        bytesSinceCheckpoint: 64 * index,
        holds: [{ owner: 'reader', fromIndex: 1 }],
        keptBy: { reason: 'slowestReplica', nodeId: undefined },
      },
      queuedProposals: 0,
      lagging: false,
      stopped: partitionId === 1 ? service.stopped : undefined,
    };
  }

  const mapListeners: (() => void)[] = [];
  const node: OwnNode = {
    nodeId: 'a',
    _timeMs: Date.now,
    replicate: replicate as KommanderNode['replicate'],
    commit: needsRealNode,
    rollback: needsRealNode,
    partition: needsRealNode,
    service: needsRealNode,
    subscribe: needsRealNode,
    consumers: needsRealNode,
    removeConsumer: needsRealNode,
    consume: needsRealNode,
    failedEvents: needsRealNode,
    retryFailedEvent: needsRealNode,
    removeFailedEvent: needsRealNode,
    failedMessages: needsRealNode,
    retryFailedMessage: needsRealNode,
    removeFailedMessage: needsRealNode,
    tickets: needsRealNode,
    checkpoint: async () => ({ index: 0, term: 0, timestamp: 0, result: undefined }),
    entries() {
      throw fakeError('NOT_OFFERED');
    },
    retain: (partitionId, fromIndex, owner) => ({
      ...{ partitionId, fromIndex, owner },
      moveTo: () => {},
      release: () => {},
      [Symbol.dispose]: () => {},
    }),
    isLeader: () => service.leader === 'a',
    leaderOf: () => service.leader,
    waitForReady: async () => {},
    waitForLeader: async () => service.leader ?? 'a',
    async read(partitionId, options): Promise<ReadResult> {
      const { forward, consistency, signal } = options ?? {};
      await enter({ name: 'read', partitionId, forward, consistency, signal });
      return { index: lastIndexes.get(partitionId) ?? 0, term: 3 };
    },
    async transferLeadership(partitionId, to, options) {
      await enter({ name: 'transfer', partitionId, forward: undefined, signal: options?.signal });
      service.leader = to;
    },
    async changeMembership(partitionId, changes, { forward, signal } = {}) {
      await enter({ name: 'changeMembers', partitionId, forward, signal });
      const learners = changes.map(({ nodeId }) => nodeId);
      return { index: 9, term: 1, voters: ['a'], learners };
    },
    async setMembers(wanted, { partitions = [1], plan = false, signal } = {}) {
      await enter({
        name: plan ? 'planMembers' : 'setMembers',
        partitionId: partitions[0] ?? 0,
        forward: undefined,
        signal,
      });
      const changes = Object.keys(wanted).map((nodeId) => ({ kind: 'addVoter', nodeId }) as const);
      const voters = ['a', ...Object.keys(wanted)];
      return {
        steps: [{ partitionId: 1, changes, waitsFor: [], voters, learners: [] }],
        partitions: [{ partitionId: 1, voters: ['a'], learners: [], isJoint: false }],
        removed: [],
      };
    },
    async readmit(nodeId, options) {
      await enter({ name: 'readmit', partitionId: 0, forward: undefined, signal: options?.signal });
      return { nodeId, replicaId: 1_026 };
    },
    leave: async () => {},
    forgetLeader: () => {},
    timestamp: () => 0,
    mergeTimestamp: async (timestamp) => timestamp + 1,
    verify: async () => ({ outcome: 'notOffered', partitions: [] }),
    rebuild: () => Promise.reject(new Error('this node has no replicas')),
    async *backup({ signal } = {}) {
      await enter({ name: 'backup', partitionId: 0, forward: undefined, signal });
      yield* service.backupPieces;
    },
    partitionOf: (key) => 1 + (key.length % partitionCount),
    route: ((key: string | Uint8Array): Route => ({
      partitionId: node.partitionOf(key),
      replicate: (async (
        type: string | readonly ProposalInput[],
        data?: unknown,
        options?: object,
      ) => {
        const partitionId = node.partitionOf(key);
        return { partitionId, ...(await replicate(partitionId, type, data, options)) };
      }) as Route['replicate'],
      read: needsRealNode,
      query: (request, options) => node.query(node.partitionOf(key), request, options),
    })) as KommanderNode['route'],
    async query(partitionId, request, options) {
      const position = await node.read(partitionId, options);
      const answer = (await machines.get(partitionId)?.query(request)) ?? new Uint8Array();
      return { partitionId, ...position, answer };
    },
    partitionMap: () => ({
      version: 0,
      keyRouting: 'key',
      partitions: evenRanges(partitionCount).map(({ partitionId, ...range }) => ({
        ...{ partitionId, range, rangeVersion: 0, replicationFactor: undefined, labels: [] },
      })),
      changes: [],
    }),
    createPartition: needsRealNode,
    partitionNamed: () => undefined,
    setRetention: needsRealNode,
    removeMachine: () => Promise.reject(new Error('the server has no named machines')),
    removePartition: needsRealNode,
    splitPartition: needsRealNode,
    mergePartitions: needsRealNode,
    setPlacement: needsRealNode,
    upgradeStatus: needsRealNode,
    requireVersion: needsRealNode,
    setBalance: needsRealNode,
    explainBalance: needsRealNode,
    explain: needsRealNode,
    overview: needsRealNode,
    metrics: needsRealNode,
    report: needsRealNode,
    partitionIds: () => [0, ...machines.keys()],
    status: ({ fromPartition = 0, limit = partitionCount } = {}) => ({
      nodeId: 'a',
      clusterId: 'fake-cluster',
      incarnation: 1,
      state: service.state,
      endpoint: '127.0.0.1:8001',
      rosterVersion: 0,
      roster: [
        {
          nodeId: 'a',
          endpoint: '127.0.0.1:8001',
          phase: 'member',
          reachable: true,
          replicaId: 1,
          refused: false,
          voterOf: [...machines.keys()],
          learnerOf: [],
          readmittingIn: [],
        },
      ],
      partitions: [...machines.keys()]
        .filter((id) => id >= fromPartition)
        .slice(0, limit)
        .map(partitionStatus),
      partitionCount,
      nextPartition: [...machines.keys()].filter((id) => id >= fromPartition)[limit],
      mapVersion: 0,
      wal: { writeCount: 0, syncCount: 0, entryCount: 0, bytesWritten: 0 },
      failure: service.failure,
      memory: newMemoryWatch().status,
      diskFull: service.diskFull,
      lagging: service.lagging,
      timerLatenessMsMax: 0,
    }),
    on(name, listener) {
      if (name === 'partitionsChanged') mapListeners.push(listener as () => void);
    },
    off() {},
    async close() {},
    async [Symbol.asyncDispose]() {},
  };

  const service: FakeService = {
    node,
    changeMap() {
      for (const listener of mapListeners) listener();
    },
    machines,
    watches: new Watches(node, systemClock, 1),
    namedMachines: {},
    async unreadyReasons() {
      if (service.state !== 'running') return [`the node is ${service.state}`];
      return service.lagging ? ['the node does not keep up with its peers'] : [];
    },
    keyCounts: {
      of: (partitionId) => machines.get(partitionId)?.keyCount,
      survey: (partitionIds, signal) => surveySizes(node, partitionIds, signal),
    },
    log: {
      async read({ fromIndex, endIndex, bytesMax }) {
        const count = Math.min(endIndex - fromIndex, Math.floor(bytesMax / fakeEntryBytes));
        return Array.from({ length: count }, (_, at) => ({
          ...proposedEntry(EntryKind.normal, new Uint8Array(fakeEntryBytes)),
          index: fromIndex + at,
          term: 3,
        }));
      },
    },
    sessionMs: 300_000,
    calls,
    state: 'running',
    leader: 'a',
    failure: undefined,
    diskFull: false,
    lagging: false,
    stopped: undefined,
    backupPieces: [],
    fail(error) {
      failure = error;
    },
    heal() {
      failure = undefined;
    },
    hold() {
      const held = Promise.withResolvers<void>();
      gate = held.promise;
      return held.resolve;
    },
  };
  return service;
}

/** The API of a server without the recipes, which need a real node. */
export function openFakeApi(options: ServerApiOptions): Promise<ServerApi> {
  return openHttpApi({ ...options, groups: [keyRoutes], optionNames: flagNames });
}

function needsRealNode(): never {
  throw new Error('this call is tested with real nodes');
}

function rejectionOnAbort(signal: AbortSignal | undefined): Promise<never> {
  return new Promise((_, reject) => {
    signal?.addEventListener('abort', () => reject(fakeError('ABORTED')));
  });
}
