// What the benchmark `growth` asks of its node processes, and what they answer.

import type { Endpoint, LogIndex, NodeId } from '../../src/index.ts';

export const growthKinds = ['typed', 'server'] as const;
export type GrowthKind = (typeof growthKinds)[number];

export interface Opening {
  readonly kind: GrowthKind;
  readonly nodeId: NodeId;
  readonly members: Readonly<Record<NodeId, Endpoint>>;
  readonly http: Endpoint;
  readonly path: string;
}

/** The keys with the numbers `from … end - 1`. */
export interface KeyNumbers {
  readonly from: number;
  readonly end: number;
}

/** The longest time between two runs of a timer since the process began. */
export interface Pauses {
  readonly pauseMs: number;
  /** In CPU time of the main thread, which other processes do not lengthen. */
  readonly pauseCpuMs: number;
}

interface Exchange<Request, Reply> {
  readonly request: Request;
  readonly reply: Reply;
}

export interface GrowthRequests {
  open: Exchange<Opening, undefined>;
  /** Waits for the leaders. `termSum` is of both partitions, so each election raises it. */
  leadership: Exchange<undefined, { readonly leader: NodeId; readonly termSum: number }>;
  /** The node takes partition 0 too, so that killing a follower causes no election. */
  leadAll: Exchange<undefined, undefined>;
  fill: Exchange<KeyNumbers, undefined>;
  /** Begins to overwrite keys below this number, one at a time. */
  startWrites: Exchange<number, undefined>;
  /** Answers with the longest wait, in milliseconds. */
  stopWrites: Exchange<undefined, number>;
  checkpoint: Exchange<undefined, LogIndex>;
  /** Whether a snapshot at or after this index is complete on disk. */
  hasSnapshot: Exchange<LogIndex, boolean>;
  /** After a linearizable read. */
  keyCount: Exchange<undefined, number>;
  pauses: Exchange<undefined, Pauses>;
  /** After a full collection, which stops the node. */
  memory: Exchange<undefined, { readonly residentBytes: number; readonly heapBytes: number }>;
}
