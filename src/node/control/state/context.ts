// What a node keeps to form, change and balance its cluster.

import type { KommanderError } from '../../../base/errors.ts';
import type { SystemState } from '../../../cluster/system-state.ts';
import type { DiscoveredNode } from '../../../ports/discovery.ts';
import type { Endpoint, MemberStart } from '../../../ports/transport.ts';
import type { Peers } from '../../peers/context.ts';
import type { Replicas } from '../../replica/state/context.ts';
import type { Cluster, Shared } from '../../shared/context.ts';
import { nowMs } from '../../shared/context.ts';
import { type BalanceWork, newBalanceWork } from './balance.ts';
import { type MapWork, newMapWork } from './map.ts';
import { newPartitionWork, type PartitionWork } from './partitions.ts';
import { newRosterWork, type RosterWork } from './roster.ts';
import { type ClockComparison, newClockComparison } from './time.ts';

export interface Control extends Shared {
  readonly peers: Peers;
  readonly replicas: Replicas;
  /** Invariant: the versions of its roster and map are at least those in `system`. */
  readonly cluster: Cluster;
  /** The state of partition 0. It is the genesis record until partition 0 has applied its replicated copy. */
  system: SystemState;
  isSystemKnown: boolean;
  readonly rosterWork: RosterWork;
  readonly mapWork: MapWork;
  readonly clocks: ClockComparison;
  readonly partitionWork: PartitionWork;
  readonly balance: BalanceWork;
  endpoint: Endpoint;
  /** The last report of discovery. */
  discovered: readonly DiscoveredNode[];
  /** This start, and those before it with this directory. */
  ownStart: MemberStart;
  /** The cluster knows this node by another data directory: all callers are answered, and the node waits to be readmitted. */
  readonly refuseNode: (error: KommanderError) => void;
}

export function newControl(
  shared: Shared,
  given: Pick<Control, 'peers' | 'replicas' | 'ownStart' | 'refuseNode'>,
): Control {
  return {
    ...shared,
    ...given,
    system: shared.cluster.genesis.record,
    isSystemKnown: false,
    rosterWork: newRosterWork(),
    mapWork: newMapWork(),
    clocks: newClockComparison(nowMs(shared)),
    partitionWork: newPartitionWork(),
    balance: newBalanceWork(),
    endpoint: shared.settings.listen,
    discovered: [],
  };
}
