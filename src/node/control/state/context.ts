// What a node keeps to form, change and balance its cluster.

import type { KommanderError } from '../../../base/errors.ts';
import type { SystemState } from '../../../cluster/system-state.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Peers } from '../../peers/index.ts';
import type { Replicas } from '../../replica/index.ts';
import type { Cluster, Shared } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import { type BalanceWork, newBalanceWork } from './balance.ts';
import { type Gossip, newGossip } from './gossip.ts';
import type { Joining } from './joining.ts';
import { type MapWork, newMapWork } from './map.ts';
import { newPartitionWork, type PartitionWork } from './partitions.ts';
import { newStandbyWork, type StandbyWork } from './standbys.ts';
import { type ClockComparison, newClockComparison } from './time.ts';

/** The state machine of partition 0. @owner control/system-machine */
interface ReplicatedSystem {
  /** This node's own bootstrap record, until partition 0 has applied the replicated copy. */
  state: SystemState;
  /** Whether partition 0 has applied an entry or a snapshot to `state`. */
  isApplied: boolean;
}

export interface Control extends Shared {
  readonly peers: Peers;
  readonly replicas: Replicas;
  /** Invariant: the versions of its roster and map are at least those in `system`. */
  readonly cluster: Cluster;
  readonly system: ReplicatedSystem;
  readonly gossip: Gossip;
  readonly joining: Joining;
  readonly mapWork: MapWork;
  readonly clocks: ClockComparison;
  readonly partitionWork: PartitionWork;
  readonly balance: BalanceWork;
  readonly standbys: StandbyWork;
  /**
   * The cluster knows this node by another data directory: all callers are answered, and the node
   * waits to be readmitted.
   */
  readonly refuseNode: (error: KommanderError) => void;
  /** Whether one of the `machines` has the methods for splits. @throws what its function throws */
  readonly canSplit: (name: string) => Promise<boolean>;
  /**
   * Tries this node's factory for the next partition, which is split off `sourceId` or has no keys.
   * @throws INVALID_OPTION its machine is not valid, or serves another partition
   */
  readonly checkNextMachine: (sourceId: PartitionId | undefined) => Promise<void>;
  /** What the option `stateMachine` gives a partition that does not exist yet. */
  readonly previewMachine: (partitionId: PartitionId) => StateMachine | undefined;
}

export function newControl(
  shared: Shared,
  {
    ownStart,
    ...given
  }: Pick<Control, 'peers' | 'replicas' | 'refuseNode'> &
    Pick<Control, 'canSplit' | 'checkNextMachine' | 'previewMachine'> &
    Pick<Gossip, 'ownStart'>,
): Control {
  return {
    ...shared,
    ...given,
    system: { state: shared.cluster.genesis.record, isApplied: false },
    gossip: newGossip(shared.settings.listen, ownStart),
    joining: { attempts: new Map(), ownChange: undefined, ownProblem: undefined },
    mapWork: newMapWork(),
    clocks: newClockComparison(nowMs(shared)),
    partitionWork: newPartitionWork(),
    balance: newBalanceWork(),
    standbys: newStandbyWork(),
  };
}
