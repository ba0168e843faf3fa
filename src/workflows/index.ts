// `kommander/workflows`: functions whose progress is replicated, so that they outlast processes and
// deployments. It consists of a service, which keeps the runs, and the workers that execute them.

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
export type { RemainingEffect } from './service/entries.ts';
export { type WorkflowMachine, workflowMachine } from './service/machine.ts';
export type { RunStatus } from './service/state.ts';
export type { RunCounts, RunDetails, RunSummary, StepSummary } from './service/views.ts';
