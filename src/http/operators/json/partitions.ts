// The answers of the routes for partitions and their balance, as the commands and the demo read
// them.

import type { BalanceReport, BalanceStep, NodeLoad } from '../../../node/shared/api/balance.ts';
import type {
  Hashes,
  KeyRouting,
  PartitionChange,
  RangeChange,
  RetentionLimits,
} from '../../../node/shared/api/map.ts';
import type { MemoryStatus } from '../../../node/shared/api/memory.ts';
import type { StepsJson } from './members.ts';

/** What is undefined is sent as null. */
export type Absent = null | undefined;

export interface PartitionJson {
  readonly partition: number;
  /** Its name in the option `machines`. A key-value server shows the recipes without a range. */
  readonly machine?: string;
  /** The name and the limits of a named log. */
  readonly name?: string;
  readonly keep?: RetentionLimits;
  readonly range: Hashes | Absent;
  readonly rangeVersion: number;
  readonly replicationFactor: number | Absent;
  readonly labels: readonly string[];
}

/** `GET /v1/partitions` */
export interface PartitionsJson {
  readonly version: number;
  readonly keyRouting: KeyRouting;
  readonly partitions: readonly (PartitionJson & {
    readonly leader: string | Absent;
    readonly voters: readonly string[] | Absent;
    readonly learners: readonly string[] | Absent;
    readonly keys: number | Absent;
    readonly bytes: number | Absent;
    /** Only of a named log. */
    readonly firstIndex?: number | Absent;
  })[];
  readonly changes: readonly (Pick<RangeChange, 'kind' | 'phase'> & {
    readonly source: number;
    readonly target: number;
  })[];
  readonly nextPartition: number | Absent;
  /** The node that answers, and its memory. */
  readonly node?: string;
  readonly memory?: MemoryStatus;
  /** The state of the answering node; absent if the node is running. */
  readonly state?: string;
}

/** A creation, removal, split or merge. */
export interface ChangeJson extends Pick<PartitionChange, 'kind' | 'voters'> {
  readonly partition: number;
  readonly partitions: readonly PartitionJson[];
  readonly steps: StepsJson['steps'];
}

/** `POST /v1/partitions/{p}/place` */
export interface PlacementJson {
  readonly partition: number;
  /** The partition's own factor, or else the cluster's. */
  readonly replicationFactor: number;
  /** The nodes that have the partition's labels and are not leaving. */
  readonly candidates: readonly string[];
  readonly balancer: BalanceReport['state'];
}

/** `POST /v1/partitions/{p}/retention` */
export interface RetentionJson {
  readonly partition: number;
  readonly keep: RetentionLimits;
}

export type MoveJson = Omit<BalanceStep, 'partitionId'> & { readonly partition: number };

/** `GET /v1/balance` */
export interface BalanceJson extends Omit<BalanceReport, 'nodes' | 'recent' | 'next'> {
  readonly nodes: readonly (Omit<NodeLoad, 'nodeId'> & { readonly node: string })[];
  readonly recent: readonly MoveJson[];
  readonly next: readonly MoveJson[];
}
