// `kommander/workflows`: functions whose progress is replicated, so that they outlast processes and
// deployments. It is a service and its worker, written on the public API alone.

export type { ListOptions, WaitOptions, Worker, WorkerOptions, Workflows } from './api.ts';
export {
  type Duration,
  defineWorkflow,
  type Flow,
  type StepContext,
  type StepOptions,
  type Workflow,
  type WorkflowOptions,
} from './definition.ts';
export { openWorkflows } from './open.ts';
export { type WorkflowMachine, workflowMachine } from './service/machine.ts';
export type { RemainingEffect, RunStatus } from './service/state.ts';
export type { RunCounts, RunDetails, RunSummary, StepSummary } from './service/views.ts';
