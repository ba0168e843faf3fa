// `kommander/adapters`: what it takes to write a log store, a transport, a discovery or a store for
// backups. The contracts that they must pass are in `kommander/testing`.

export type { BackupStore } from './ports/backup-store.ts';
export type {
  ChangeMembershipCall,
  MemberFacts,
  MembershipChange,
  MembershipResult,
  NodeCalls,
  ProposeAnswer,
  ProposeCall,
  ReadAnswer,
  ReadCall,
} from './ports/calls.ts';
export type { HybridClock } from './ports/clock.ts';
export type { DiscoveredNode, Discovery, DiscoveryContext } from './ports/discovery.ts';
export type { MemoryGauge, MemoryNeeds, MemoryReading } from './ports/memory-gauge.ts';
export { type Blueprint, portable } from './ports/portable.ts';
export { decodeRun, encodeRuns } from './ports/run.ts';
export type {
  SnapshotFacts,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StoredSnapshot,
} from './ports/snapshot-store.ts';
export {
  type Endpoint,
  type Frame,
  type FrameItem,
  Lane,
  type NodeId,
  type NodeIdentity,
  type Transport,
  type TransportContext,
} from './ports/transport.ts';
export type {
  DiskSpace,
  LogBase,
  PartitionId,
  PartitionWrite,
  ReadRange,
  StoredPartition,
  UnreadableEnd,
  Wal,
  WalBatch,
  WalContents,
  WalStats,
} from './ports/wal.ts';
export {
  type ConfState,
  type Entry,
  type HardState,
  type LogIndex,
  type PeerMessage,
  payloadOf,
  type Term,
  type TermRun,
} from './raft/types.ts';
