// The answer of `GET /v1/status`, as far as the commands and the demo read it.

import type { BackupStatus } from '../../../node/shared/api/backup.ts';
import type { RetentionLimits } from '../../../node/shared/api/map.ts';
import type { MemoryStatus } from '../../../node/shared/api/memory.ts';

export interface StatusJson {
  readonly node: string;
  readonly clusterId: string;
  readonly state: string;
  readonly roster: readonly {
    node: string;
    endpoint: string | null;
    reachable: boolean;
    phase?: string;
  }[];
  readonly partitions: readonly {
    readonly partition: number;
    readonly machine?: string;
    /** The name and the limits of a named log. */
    readonly name?: string;
    readonly keep?: RetentionLimits;
    readonly log?: { readonly firstIndex?: number; readonly bytes?: number };
    readonly role: string;
    readonly term: number;
    readonly leader: string | null;
    readonly commitIndex: number;
    readonly lastApplied: number;
    readonly lastIndex: number;
    readonly stopped: string | null;
    readonly hasReplica?: boolean;
    readonly stateBytes?: number | null;
    readonly oldestKeyAgeMs?: number;
    readonly machineVersion?: number | null;
  }[];
  readonly failure?: string | null;
  readonly nextPartition?: number | null;
  readonly memory?: MemoryStatus;
  readonly backup?: BackupStatus;
  /** Present on a read-only copy of a backup. */
  readonly readOnly?: true;
  readonly diskFull: boolean;
}
