// What the benchmark asks of the node processes that it starts, and what they answer: plain values
// that travel over the channel between a process and its child. One request has one answer.

import type { Endpoint, NodeId, PartitionId, WalStats } from '../../src/index.ts';
import type { RateRequest } from './call-rate.ts';
import type { Case } from './candidate.ts';
import type { Latencies } from './latencies.ts';
import type { NetworkChoice } from './network-choice.ts';

/** `default` is the engine that the release gives a new directory. */
export const walEngines = ['default', 'rocksdb', 'segment', 'sqlite', 'memory'] as const;
export type WalEngine = (typeof walEngines)[number];

export interface OpenRequest {
  readonly nodeId: NodeId;
  readonly members: Readonly<Record<NodeId, Endpoint>>;
  /** Differs from the node's address in `members` if a delaying link stands before it. */
  readonly listen: Endpoint;
  readonly partitions: number;
  readonly wal: WalEngine;
  /** Directory of the log store; not used by `memory`. */
  readonly path: string;
  /** Whether the machines have a small snapshot. */
  readonly hasSnapshots: boolean;
  /** Whether the machines are those of `taught.ts`. */
  readonly isTaught: boolean;
  readonly hasWorker: boolean;
  readonly network: NetworkChoice;
}

/** A closed loop: as soon as a call is answered, the next one begins. */
export interface LoadRequest {
  readonly operation: Case['operation'];
  /** The calls go round these. */
  readonly partitionIds: readonly PartitionId[];
  /** Calls that are under way at any time. */
  readonly inFlight: number;
  /** Makes it an open loop with this rate, in place of `inFlight`. */
  readonly duePerSecond?: number | undefined;
  /** Bytes of an entry's data. */
  readonly bytes: number;
  /** Whether the node may ask the leader, when another node leads. */
  readonly mayForward: boolean;
}

/** What a node process has done up to a moment of its own clock. */
export interface Mark {
  readonly atMs: number;
  /** Of all threads of the process, user and system. */
  readonly cpuMicros: number;
  readonly residentBytes: number;
  readonly heapBytes: number;
  readonly wal: WalStats;
  /** Frames that it sent, and the items in them; not known with a worker. */
  readonly frameCount?: number;
  readonly messageCount?: number;
  /** Entries that its state machines were given. */
  readonly appliedCount: number;
  /** Calls of its loads that were answered. */
  readonly completedCount: number;
  /** Calls of its loads that failed, by error code. */
  readonly failures: Readonly<Record<string, number>>;
  /** Events of level warn and error, by name. */
  readonly warnings: Readonly<Record<string, number>>;
  /** Times that a leader became known for an application partition. */
  readonly leaderChanges: number;
}

/** Name of a request: what it brings, what comes back. */
export interface NodeRequests {
  /** Resolves when the node is open. */
  open: { readonly request: OpenRequest; readonly reply: undefined };
  /** Leaders of partitions 1 … n as the node knows them; empty for those that it does not know. */
  leaders: { readonly request: undefined; readonly reply: readonly NodeId[] };
  transfer: {
    readonly request: { readonly partitionId: PartitionId; readonly to: NodeId };
    readonly reply: undefined;
  };
  callRate: { readonly request: RateRequest; readonly reply: number };
  startLoad: { readonly request: LoadRequest; readonly reply: undefined };
  /** Resolves when the last call is answered. */
  stopLoad: { readonly request: undefined; readonly reply: undefined };
  mark: { readonly request: undefined; readonly reply: Mark };
  latencies: { readonly request: undefined; readonly reply: Latencies };
  catchUpTaught: { readonly request: undefined; readonly reply: undefined };
  fillTaught: { readonly request: undefined; readonly reply: undefined };
  /** Writes an entry to each of these partitions, and makes a checkpoint of it. */
  checkpointEach: { readonly request: readonly PartitionId[]; readonly reply: undefined };
  startProfile: { readonly request: undefined; readonly reply: undefined };
  /** Writes what the processor did since `startProfile` to a file. */
  stopProfile: { readonly request: { readonly file: string }; readonly reply: undefined };
  close: { readonly request: undefined; readonly reply: undefined };
}

/** The form of `NodeRequests`, for other programs of nodes. */
export type RequestTable<Requests> = Record<keyof Requests, Record<'request' | 'reply', unknown>>;

/** On its way to a node process. */
export interface RequestMessage<Name> {
  readonly id: number;
  readonly name: Name;
  readonly body: unknown;
}

/** On its way back; `error` is there when the request failed. */
export interface ReplyMessage {
  readonly id: number;
  readonly body?: unknown;
  readonly error?: string;
}
