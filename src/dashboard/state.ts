// Everything that the page shows. Views are functions of it; whoever changes it calls `update`.

import type { Access } from '../http/token-lines.ts';
import type { Explanation, NodeReport } from '../index.ts';
import type { Action, Plan } from './actions.ts';
import type { ClusterEvent } from './events.ts';
import type { Point } from './history.ts';
import type { RecipesState } from './recipe-state.ts';
import type { RunPanel, WorkflowsState } from './run-state.ts';
import type { Contact } from './verdict.ts';

export interface State extends Contact {
  access?: Access;
  /** Set while the page asks for a token. */
  signIn?: 'no-token' | 'wrong-token' | 'keys-only' | undefined;
  points: readonly Point[];
  /** Those of the last minute, if there are services. */
  reports: readonly NodeReport[];
  events: readonly ClusterEvent[];
  /** The time that the user points at in the plots. */
  pointedMs?: number | undefined;
  filter: string;
  /** The title of the column that orders the partitions. */
  order: string;
  scrollPx: number;
  /** The partition that the keyboard is on. */
  cursorId?: number | undefined;
  recipes?: RecipesState | undefined;
  workflows?: WorkflowsState | undefined;
  runs?: RunPanel | undefined;
  why?: Why | undefined;
  task?: Task | undefined;
}

/** The open panel of one partition. */
export interface Why {
  /** The query of the request to `/v1/explain`. */
  readonly query: string;
  readonly explanation?: Explanation;
  readonly error?: string;
}

/** An action on its way through its dialog. */
export interface Task {
  readonly action: Action;
  readonly phase: 'choosing' | 'planning' | 'planned' | 'running' | 'done' | 'failed';
  /** Ends the requests of the task. */
  readonly stop: AbortController;
  readonly choice: string;
  readonly plan?: Plan;
  readonly message?: string | undefined;
}

const current: State = {
  answeredMs: 0,
  nowMs: 0,
  points: [],
  reports: [],
  events: [],
  filter: '',
  order: 'State',
  scrollPx: 0,
};
export const state: Readonly<State> = current;

export function update(changes: Partial<State>): void {
  Object.assign(current, changes);
  dispatchEvent(new Event('statechange'));
}

/** Whether actions are offered. The server decides whether they are permitted. */
export function canAct(): boolean {
  return state.access === 'full' && !state.staleReason && state.cluster?.clusterId !== undefined;
}
