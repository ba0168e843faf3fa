// The part of the page's state that concerns workflows.

import type { RunCounts, RunDetails, RunStatus, RunSummary } from '../workflows/index.ts';

export interface WorkflowsState {
  readonly counts: readonly RunCounts[];
  /** Why they are not current. */
  readonly error?: string;
}

export interface RunQuestion {
  readonly workflow: string;
  readonly status: RunStatus;
  readonly before?: string | undefined;
  /** This run is shown in place of the list. */
  readonly id?: string | undefined;
}

/** The open panel of one workflow. */
export interface RunPanel {
  readonly question: RunQuestion;
  readonly list?: readonly RunSummary[];
  readonly run?: RunDetails;
  readonly error?: string;
}
