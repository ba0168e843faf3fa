// What a node knows about edits of commands without a new version: its own, and those of its peers.

import type { MachineFingerprint } from '../../../ports/fingerprints.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import {
  type CodeRecord,
  type CodeReport,
  type CodeTag,
  noCodeRecord,
  type OwnMark,
} from '../../shared/index.ts';

/** The command is unknown if the edit shows only in the tag of a backup. */
export type Edit = Pick<MachineFingerprint, 'machine' | 'version'> & { readonly command?: string };

/** One start of a peer. */
export interface PeerCode {
  report: CodeReport;
  /** The commands in which it differs from this node. */
  readonly edits: readonly Edit[];
  /** The `marksRevision` of which it has been told; -1 before the first exchange of marks. */
  toldRevision: number;
  isCalled: boolean;
  /** The difference was logged. */
  isReported: boolean;
}

export interface Edits {
  /** Empty if the node has no service without builds. */
  own: readonly MachineFingerprint[];
  ownBytes: Uint8Array;
  codeId: string;
  tags: readonly CodeTag[];
  /** What the last start has left. */
  former: CodeRecord;
  /** By partition, what this start has changed. */
  readonly ofStart: Map<PartitionId, readonly Edit[]>;
  /** The start may yet be refused. Until then, nothing is stored, and no service takes part. */
  isChecking: boolean;
  readonly marks: Map<PartitionId, OwnMark>;
  /** Grows when a mark rises. */
  marksRevision: number;
  /** After a kill: where each log ended. The earlier process may have run all of it. */
  readonly uncertainEnds: Map<PartitionId, LogIndex>;
  /** Only the peers that have sent a report. */
  readonly peers: Map<NodeId, PeerCode>;
}

export function newEdits(): Edits {
  return {
    own: [],
    ownBytes: new Uint8Array(),
    codeId: '',
    tags: [],
    former: noCodeRecord,
    ofStart: new Map(),
    isChecking: false,
    marks: new Map(),
    marksRevision: 0,
    uncertainEnds: new Map(),
    peers: new Map(),
  };
}
