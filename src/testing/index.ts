// What `kommander/testing` offers to users: a cluster in memory, a check of typed machines,
// contract suites for adapters and state machines of their own, the simulator for whole services, a
// checker of linearizability, and a clock that is moved by hand. The suites take any test runner
// that can name and run a test.

export type { TestCluster, TestClusterOptions, TestNodeOptions } from './cluster/api.ts';
export { checkDeployment, type DeploymentCheck } from './cluster/deployment.ts';
export type { ReplayReport } from './cluster/replay.ts';
export { testCluster } from './cluster/test-cluster.ts';
export { backupStoreContract } from './contracts/backup-store.ts';
export { clockContract } from './contracts/clock.ts';
export { discoveryContract } from './contracts/discovery.ts';
export type { ContractRunner } from './contracts/runner.ts';
export { checkMachine, type MachineCheck } from './contracts/state-machine/check-machine.ts';
export { stateMachineContract } from './contracts/state-machine/contract.ts';
export { transportContract } from './contracts/transport/contract.ts';
export { walContract } from './contracts/wal/contract.ts';
export {
  checkLinearizability,
  type IllegalHistory,
  type LinearizabilityOptions,
  type LinearizabilityResult,
  type UndecidedHistory,
} from './linearizability/check.ts';
export type {
  HistoryOperation,
  SequentialModel,
  StateMarks,
} from './linearizability/history.ts';
export { historyHtml } from './linearizability/history-html.ts';
export { type HistoryTextOptions, historyText } from './linearizability/history-text.ts';
export {
  type Acknowledged,
  type AppendedList,
  type AppendListInput,
  type AppendListOutput,
  appendListModel,
  type CasRegisterInput,
  type CasRegisterOutput,
  casRegisterModel,
  type FoundValue,
  type KeyValueInput,
  type KeyValueOutput,
  keyValueModel,
  type RegisterInput,
  type RegisterOutput,
  type RegisterValue,
  registerModel,
  type SwapOutcome,
} from './linearizability/models.ts';
export type { PictureOptions } from './linearizability/picture.ts';
export type { CoverageState } from './simulation/plan/coverage.ts';
export type { FaultKind } from './simulation/plan/fault-kinds.ts';
export type {
  MachineKind,
  SimulatedNodeOptions,
  SimulatedOperation,
  SimulatedWorkload,
  SimulationOptions,
} from './simulation/plan/options.ts';
export type { FaultProfile, ProfileName } from './simulation/plan/profiles.ts';
export { ViolationError } from './simulation/records/violation.ts';
export { type SmallerRun, shrink } from './simulation/run/shrink.ts';
export { type SimulationResult, simulate } from './simulation/run/simulate.ts';
export { bytesOfSnapshot, snapshotDataOf } from './snapshot-bytes.ts';
export { type VirtualClock, type VirtualClockOptions, virtualClock } from './virtual-clock.ts';
