// The released names of the main entry that have a successor. They are aliases, because an editor
// does not show the comment of a re-export. Values come from their own files, so that the main
// entry does not load the other entries.

import type * as adapters from './adapters.ts';
import { findingsMetric as presentFindingsMetric } from './node/api/metrics/rows.ts';
import { parseCrashReport } from './node/replica/crash-reports/crash-report-file.ts';
import { backupFailure as presentBackupFailure } from './node/shared/formats/backup.ts';
import {
  describeBase as presentDescribeBase,
  describeEntry as presentDescribeEntry,
  describeFacts as presentDescribeFacts,
} from './offline/inspection.ts';
import { replayCrashReport } from './offline/replay.ts';
import { portable as presentPortable } from './ports/portable.ts';
import { decodeRun as presentDecodeRun, encodeRuns as presentEncodeRuns } from './ports/run.ts';
import { serviceStepOf as presentServiceStepOf } from './ports/service-steps.ts';
import { Lane as presentLane } from './ports/transport.ts';
import { payloadOf as presentPayloadOf } from './raft/types.ts';
import type * as definition from './services/definition.ts';
import type * as machine from './services/machine.ts';
import type * as tools from './tools.ts';

/** @deprecated Use `findingsMetric` of `kommander/tools`. */
export const findingsMetric: typeof presentFindingsMetric = presentFindingsMetric;
/** @deprecated Use `parseCrashReport` of `kommander/tools`. */
export const parseEvidence: typeof parseCrashReport = parseCrashReport;
/** @deprecated Use `backupFailure` of `kommander/tools`. */
export const backupFailure: typeof presentBackupFailure = presentBackupFailure;
/** @deprecated Use `describeBase` of `kommander/tools`. */
export const describeBase: typeof presentDescribeBase = presentDescribeBase;
/** @deprecated Use `describeEntry` of `kommander/tools`. */
export const describeEntry: typeof presentDescribeEntry = presentDescribeEntry;
/** @deprecated Use `describeFacts` of `kommander/tools`. */
export const describeFacts: typeof presentDescribeFacts = presentDescribeFacts;
/** @deprecated Use `replayCrashReport` of `kommander/tools`. */
export const replayEvidence: typeof replayCrashReport = replayCrashReport;
/** @deprecated Use `portable` of `kommander/adapters`. */
export const portable: typeof presentPortable = presentPortable;
/** @deprecated Use `decodeRun` of `kommander/adapters`. */
export const decodeRun: typeof presentDecodeRun = presentDecodeRun;
/** @deprecated Use `encodeRuns` of `kommander/adapters`. */
export const encodeRuns: typeof presentEncodeRuns = presentEncodeRuns;
/** @deprecated Use `serviceStepOf` of `kommander/tools`. */
export const serviceStepOf: typeof presentServiceStepOf = presentServiceStepOf;
/** @deprecated Use `Lane` of `kommander/adapters`. */
export const Lane: typeof presentLane = presentLane;
/** @deprecated Use `Lane` of `kommander/adapters`. */
export type Lane = adapters.Lane;
/** @deprecated Use `payloadOf` of `kommander/adapters`. */
export const payloadOf: typeof presentPayloadOf = presentPayloadOf;

/** @deprecated Use `Blueprint` of `kommander/adapters`. */
export type Blueprint = adapters.Blueprint;
/** @deprecated Use `ChangeMembershipCall` of `kommander/adapters`. */
export type ChangeMembershipCall = adapters.ChangeMembershipCall;
/** @deprecated Use `DiscoveredNode` of `kommander/adapters`. */
export type DiscoveredNode = adapters.DiscoveredNode;
/** @deprecated Use `DiscoveryContext` of `kommander/adapters`. */
export type DiscoveryContext = adapters.DiscoveryContext;
/** @deprecated Use `Entry` of `kommander/adapters`. */
export type Entry = adapters.Entry;
/** @deprecated Use `Frame` of `kommander/adapters`. */
export type Frame = adapters.Frame;
/** @deprecated Use `FrameItem` of `kommander/adapters`. */
export type FrameItem = adapters.FrameItem;
/** @deprecated Use `HardState` of `kommander/adapters`. */
export type HardState = adapters.HardState;
/** @deprecated Use `HybridClock` of `kommander/adapters`. */
export type HybridClock = adapters.HybridClock;
/** @deprecated Use `LogBase` of `kommander/adapters`. */
export type LogBase = adapters.LogBase;
/** @deprecated Use `MemberFacts` of `kommander/adapters`. */
export type MemberFacts = adapters.MemberFacts;
/** @deprecated Use `MembershipChange` of `kommander/adapters`. */
export type MembershipChange = adapters.MembershipChange;
/** @deprecated Use `MembershipResult` of `kommander/adapters`. */
export type MembershipResult = adapters.MembershipResult;
/** @deprecated Use `MemoryGauge` of `kommander/adapters`. */
export type MemoryGauge = adapters.MemoryGauge;
/** @deprecated Use `MemoryNeeds` of `kommander/adapters`. */
export type MemoryNeeds = adapters.MemoryNeeds;
/** @deprecated Use `MemoryReading` of `kommander/adapters`. */
export type MemoryReading = adapters.MemoryReading;
/** @deprecated Use `NodeCalls` of `kommander/adapters`. */
export type NodeCalls = adapters.NodeCalls;
/** @deprecated Use `NodeIdentity` of `kommander/adapters`. */
export type NodeIdentity = adapters.NodeIdentity;
/** @deprecated Use `PartitionWrite` of `kommander/adapters`. */
export type PartitionWrite = adapters.PartitionWrite;
/** @deprecated Use `PeerMessage` of `kommander/adapters`. */
export type PeerMessage = adapters.PeerMessage;
/** @deprecated Use `ProposeAnswer` of `kommander/adapters`. */
export type ProposeAnswer = adapters.ProposeAnswer;
/** @deprecated Use `ProposeCall` of `kommander/adapters`. */
export type ProposeCall = adapters.ProposeCall;
/** @deprecated Use `ReadAnswer` of `kommander/adapters`. */
export type ReadAnswer = adapters.ReadAnswer;
/** @deprecated Use `ReadCall` of `kommander/adapters`. */
export type ReadCall = adapters.ReadCall;
/** @deprecated Use `ReadRange` of `kommander/adapters`. */
export type ReadRange = adapters.ReadRange;
/** @deprecated Use `SnapshotFacts` of `kommander/adapters`. */
export type SnapshotFacts = adapters.SnapshotFacts;
/** @deprecated Use `SnapshotReader` of `kommander/adapters`. */
export type SnapshotReader = adapters.SnapshotReader;
/** @deprecated Use `SnapshotStore` of `kommander/adapters`. */
export type SnapshotStore = adapters.SnapshotStore;
/** @deprecated Use `SnapshotWriter` of `kommander/adapters`. */
export type SnapshotWriter = adapters.SnapshotWriter;
/** @deprecated Use `StoredPartition` of `kommander/adapters`. */
export type StoredPartition = adapters.StoredPartition;
/** @deprecated Use `StoredSnapshot` of `kommander/adapters`. */
export type StoredSnapshot = adapters.StoredSnapshot;
/** @deprecated Use `TermRun` of `kommander/adapters`. */
export type TermRun = adapters.TermRun;
/** @deprecated Use `TransportContext` of `kommander/adapters`. */
export type TransportContext = adapters.TransportContext;
/** @deprecated Use `UnreadableEnd` of `kommander/adapters`. */
export type UnreadableEnd = adapters.UnreadableEnd;
/** @deprecated Use `WalBatch` of `kommander/adapters`. */
export type WalBatch = adapters.WalBatch;
/** @deprecated Use `WalContents` of `kommander/adapters`. */
export type WalContents = adapters.WalContents;
/** @deprecated Use `Agenda` of `kommander/tools`. */
export type Agenda = tools.Agenda;
/** @deprecated Use `BaseFacts` of `kommander/tools`. */
export type BaseFacts = tools.BaseFacts;
/** @deprecated Use `CrashReport` of `kommander/tools`. */
export type EvidenceBundle = tools.CrashReport;
/** @deprecated Use `CrashReportFailure` of `kommander/tools`. */
export type EvidenceFailure = tools.CrashReportFailure;
/** @deprecated Use `CrashReportOutcome` of `kommander/tools`. */
export type EvidenceOutcome = tools.CrashReportOutcome;
/** @deprecated Use `CrashReportRound` of `kommander/tools`. */
export type EvidenceRound = tools.CrashReportRound;
/** @deprecated Use `CrashReportStep` of `kommander/tools`. */
export type EvidenceStep = tools.CrashReportStep;
/** @deprecated Use `EntryFacts` of `kommander/tools`. */
export type EntryFacts = tools.EntryFacts;
/** @deprecated Use `NodeFacts` of `kommander/tools`. */
export type NodeFacts = tools.NodeFacts;
/** @deprecated Use `ServiceStep` of `kommander/tools`. */
export type ServiceStep = tools.ServiceStep;
/** @deprecated Use `ServiceDefinition` of `kommander`. */
export type MachineDefinition<
  State,
  Command,
  Result,
  Queries = unknown,
  Earlier = never,
> = definition.MachineDefinition<State, Command, Result, Queries, Earlier>;
/** @deprecated Use `Service` of `kommander`. */
export type Machine<State, Command, Result, Queries = unknown> = machine.Machine<
  State,
  Command,
  Result,
  Queries
>;
