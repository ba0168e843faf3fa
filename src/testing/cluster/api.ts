// The public types of `testCluster`.

import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import type { MachineFactory } from '../../ports/state-machine.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';

/** The options that a test cluster sets itself. */
export const reservedOptions = [
  'nodeId',
  'listen',
  'advertise',
  'members',
  'join',
  'bootstrapExpect',
  'wal',
  'transport',
  'discovery',
  'clock',
  'worker',
] as const;

/** Options of `openNode`, such as `machines`. The value `undefined` unsets an earlier value. */
export type TestNodeOptions = {
  readonly [Name in Exclude<keyof NodeOptions, (typeof reservedOptions)[number]>]?:
    | NodeOptions[Name]
    | undefined;
};

/** The size of a `testCluster`, and the options that all its nodes get. */
export interface TestClusterOptions extends TestNodeOptions {
  /**
   * The number of initial members, 1 to 26 (default 3). They are called `a`, `b`, `c` and so on.
   */
  readonly nodes?: number;
}

/**
 * Real nodes in this process, with their logs and their network in memory. Their time passes by
 * itself, at most as fast as real time. A method that is given an unknown node, or one in the wrong
 * state, fails with `INVALID_ARGUMENT`; one that waits for a minute in vain, with `WAIT_TIMEOUT`.
 */
export interface TestCluster extends AsyncDisposable {
  /** All nodes, whether they run or not. */
  readonly nodeIds: readonly NodeId[];
  /** The nodes that run now. */
  readonly nodes: readonly KommanderNode[];
  /** The time of the nodes, in milliseconds since 1970. */
  readonly timeMs: number;
  /** A node that runs; by default the first that is not isolated. A restart makes a new object. */
  node(nodeId?: NodeId): KommanderNode;
  /**
   * Waits until a node that is not isolated leads a partition, and returns its id. Given a state
   * machine, it uses that machine's partition which owns `key`. Default: the first partition.
   */
  leaderOf(partition?: PartitionId | MachineFactory, key?: string | Uint8Array): Promise<NodeId>;
  /**
   * Starts a stopped node with its data. A node with a new id joins the cluster. `options` replace
   * those of the node's last start.
   */
  start(nodeId: NodeId, options?: TestNodeOptions): Promise<KommanderNode>;
  /** Closes a node, which first hands over its leadership. */
  stop(nodeId: NodeId): Promise<void>;
  /** Ends a node without notifying the others. */
  crash(nodeId: NodeId): Promise<void>;
  /** Stops the node if it runs, and starts it. */
  restart(nodeId: NodeId, options?: TestNodeOptions): Promise<KommanderNode>;
  /** Cuts each of these nodes off from all others, until `heal`. */
  isolate(...nodeIds: readonly NodeId[]): void;
  heal(): void;
  /**
   * Lets `ms` milliseconds pass on all nodes, in far less real time. It stops for timers up to
   * 500 times, so that they fire at their time; further ones fire at the end.
   */
  advance(ms: number): Promise<void>;
  /**
   * Waits until the nodes that run and are not isolated have applied all committed entries, and the
   * messages between services that can be delivered have arrived.
   */
  settle(): Promise<void>;
  /** Closes all nodes and drops their data. Idempotent. */
  close(): Promise<void>;
}
