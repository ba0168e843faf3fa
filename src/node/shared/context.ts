// What every layer of a node has: the settings, clocks, logger and meters, the node's lifecycle,
// and what the node knows of its cluster.

import type { KommanderError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import type { Roster } from '../../cluster/roster.ts';
import type { Observer } from '../../ports/observer.ts';
import type { Meters } from './api/metrics.ts';
import type { EventHub } from './events.ts';
import type { Genesis } from './formats/genesis-record.ts';
import type { Lifecycle } from './lifecycle.ts';
import type { NodeSettings } from './options.ts';
import type { Telemetry } from './state/telemetry.ts';
import type { Timekeeping } from './time/state.ts';

/** The newest committed cluster metadata that this node knows. The `control` layer updates it. */
export interface Cluster {
  /** The bootstrap record: the first members and partition map. */
  readonly genesis: Genesis;
  /** The membership. @owner control/gossip */
  roster: Roster;
  /** @owner control/map */
  map: PartitionMap;
}

/** Every layer's context extends this one. No field is reassigned, so all share these objects. */
export interface Shared {
  readonly settings: NodeSettings;
  readonly node: Lifecycle;
  readonly cluster: Readonly<Cluster>;
  readonly time: Timekeeping;
  readonly random: Random;
  readonly observe: Observer;
  readonly events: EventHub;
  readonly meters: Meters;
  readonly telemetry: Telemetry;
  /** The mistakes in calls that were logged (`unknown-options.ts`). */
  readonly warnedOptions: Set<string>;
  /** Stops the node: all callers are answered, and other nodes take over. */
  readonly failNode: (error: KommanderError) => void;
}

export function nowMs(shared: Shared): number {
  return shared.settings.clock.monotonicMs();
}

/** Election timeouts before a failed snapshot or checkpoint is tried again. */
export const retryElectionTimeouts = 10;

/** When a snapshot or checkpoint that failed now may be tried again, on the monotonic clock. */
export function retryAtMs(shared: Shared): number {
  return nowMs(shared) + retryElectionTimeouts * shared.settings.electionMs;
}

/** Whether the node has stopped, or has finished its last write while closing. */
export function isNodeStopped(shared: Shared): boolean {
  return shared.node.isDrained || shared.node.state === 'failed' || shared.node.state === 'closed';
}

/** What OpenTelemetry needs of a node. */
export type Observed = Pick<Shared, 'settings' | 'observe' | 'telemetry'> & {
  readonly node: { readonly tickCount: number };
};
