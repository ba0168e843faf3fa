// What a node keeps to drive splits and merges, and to find the replicas that it no longer needs.

import type { KommanderError } from '../../../base/errors.ts';
import type { Partition } from '../../replica/index.ts';

export interface PartitionWork {
  /**
   * The versions of the splits and merges that this node is driving, each with the reason why it
   * does not advance.
   */
  readonly runningChanges: Map<number, string | undefined>;
  /** For how many election timeouts in a row each replica has looked as if it had been removed. */
  readonly strayRounds: WeakMap<Partition, number>;
  /** Replicas whose leaders are being asked whether they are still members. */
  readonly membershipChecks: Set<Partition>;
  readonly machineCreation: Naming;
}

/** The attempts to give the names of the option `machines` their partitions. */
interface Naming {
  /** One for each call that waits for the partitions of a name. */
  readonly waiting: Set<{ readonly name: string }>;
  isRunning: boolean;
  /** When the first attempt began. */
  sinceMs: number | undefined;
  dueMs: number;
  /** Why the last attempt has failed. */
  lastError: KommanderError | undefined;
  /** The message of the last obstacle that was logged. */
  loggedMessage: string | undefined;
}

export function newPartitionWork(): PartitionWork {
  return {
    runningChanges: new Map(),
    strayRounds: new WeakMap(),
    membershipChecks: new Set(),
    machineCreation: {
      waiting: new Set(),
      isRunning: false,
      sinceMs: undefined,
      dueMs: -Infinity,
      lastError: undefined,
      loggedMessage: undefined,
    },
  };
}
