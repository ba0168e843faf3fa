// `Api`: the context that all functions behind the node's public methods get. It has the lower
// layers, and this layer's state.

import type { Parts } from '../../../base/parts.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Control } from '../../control/index.ts';
import type { Peers } from '../../peers/index.ts';
import type { Partition, Replicas } from '../../replica/index.ts';
import type { Shared } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import { type Certificates, newCertificates } from './certificates.ts';
import type { ContinuousBackup } from './continuous-backup.ts';
import type { PeerHolds } from './copies.ts';
import { type History, newHistory } from './diagnosis.ts';
import { newReadiness, type Readiness } from './readiness.ts';
import { newOwnSessions, type OwnSessions } from './sessions.ts';

/**
 * The attempts to rebuild one damaged replica. Times are on the monotonic clock.
 * @owner api/divergence
 */
export interface RebuildState {
  count: number;
  /** The states that were replaced because they may have diverged. */
  replacedCount: number;
  dueMs: number;
  /** When the replica was last seen damaged. */
  seenMs: number;
  /** Why the last attempt has failed, if it has. */
  failure: string | undefined;
  /** The store of every other replica is unusable too. */
  isLost?: boolean;
}

export interface Api extends Shared {
  readonly peers: Peers;
  readonly replicas: Replicas;
  readonly control: Control;
  readonly history: History;
  readonly certificates: Certificates;
  readonly readiness: Readiness;
  /** @owner api/copies */
  readonly peerHolds: PeerHolds;
  readonly sessions: OwnSessions;
  /** The partitions whose replica on this node is being rebuilt. @owner api/divergence */
  readonly rebuildingIds: Set<PartitionId>;
  /** @owner api/divergence */
  readonly autoRebuilds: Map<PartitionId, RebuildState>;
  /** The state of services and backups, which are attached from above. */
  readonly parts: Parts;
  /** Undefined without the option `backup`. @owner whole-node */
  continuousBackup: ContinuousBackup | undefined;
  /** As that of `ReplicaOwner`; undefined if no services are attached. @owner whole-node */
  onServiceApplied: ((partition: Partition) => void) | undefined;
}

export function newApi(shared: Shared, control: Control): Api {
  const { peers, replicas } = control;
  return {
    ...shared,
    peers,
    replicas,
    control,
    history: newHistory(nowMs(shared)),
    certificates: newCertificates(),
    readiness: newReadiness(),
    peerHolds: new Map(),
    sessions: newOwnSessions(),
    rebuildingIds: new Set(),
    autoRebuilds: new Map(),
    parts: new Map(),
    continuousBackup: undefined,
    onServiceApplied: undefined,
  };
}
