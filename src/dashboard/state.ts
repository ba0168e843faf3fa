// Everything that the page shows. Views are functions of it; whoever changes it calls `update`.

import type { Access } from '../http/token-lines.ts';
import type { NodeReport } from '../index.ts';
import type { Action, ActionOutcome, Plan } from './actions.ts';
import type { Address } from './address.ts';
import type { ClusterEvent } from './events.ts';
import type { Point } from './history.ts';
import type { Page, PageData } from './page.ts';
import type { Contact } from './verdict.ts';

export interface State extends Contact {
  access?: Access;
  address: Address;
  /** The page for `address`. */
  page?: Page;
  /** What the visible page has fetched. */
  pageData: PageData;
  /** The page has yet to be drawn with its first answer. */
  isArriving?: boolean;
  /** The keys of the rows whose boxes are checked. */
  selectedKeys: ReadonlySet<string>;
  /** Set while the page asks for a token. */
  signIn?: { readonly problem?: string | undefined } | undefined;
  /** The history that the plots show. */
  points: readonly Point[];
  /** The nodes' reports of the last minute, if there are services. */
  reports: readonly NodeReport[];
  events: readonly ClusterEvent[];
  /** The time that the user points at in the plots. */
  pointedMs?: number | undefined;
  /** The title of the column that orders the partitions. */
  sortColumn: string;
  /** The scroll position of the list of partitions. */
  scrollPx: number;
  /** The partition that the keyboard is on. */
  cursorId?: number | undefined;
  task?: Task | undefined;
  shownText?: ShownText | undefined;
  /** What the button with the focus has put into the clipboard. */
  copiedText?: string | undefined;
}

/** A whole text in its dialog. While it is being read, it has only its title. */
export interface ShownText {
  readonly title: string;
  readonly text?: string;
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
  readonly outcome?: ActionOutcome;
}

const current: State = {
  answeredMs: 0,
  nowMs: 0,
  points: [],
  reports: [],
  events: [],
  address: { path: [], query: {} },
  pageData: {},
  selectedKeys: new Set(),
  sortColumn: 'State',
  scrollPx: 0,
};
export const state: Readonly<State> = current;

export function update(changes: Partial<State>): void {
  Object.assign(current, changes);
  dispatchEvent(new Event('statechange'));
}

/** The time of the node that serves the page. The browser's clock may be far from it. */
export function clusterNowMs(): number {
  const { cluster, nowMs, answeredMs } = state;
  const report = cluster?.nodes.find(({ nodeId }) => nodeId === cluster.nodeId)?.report;
  return report === undefined ? nowMs : report.wallMs + nowMs - answeredMs;
}

/** Whether the token may read what the page shows. */
export function mayShow(page: Page): boolean {
  return state.access === 'full' || !page.needsFullAccess;
}

/** Whether actions are offered. The server decides whether they are permitted. */
export function canAct(): boolean {
  return state.access === 'full' && !state.staleReason && state.cluster?.clusterId !== undefined;
}
