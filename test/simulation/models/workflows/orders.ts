// What the model of workflows knows. An order is one generated workflow with all its child runs,
// and has its part of the ledger: the effects that other systems have really had. The ledger lies
// outside the cluster, so no fault touches it.

import type { RunDetails } from '../../../../src/workflows/index.ts';
import type { ModelRun } from '../support/model.ts';
import type { Counter } from './counters.ts';
import type { Sent } from './oracle.ts';
import type { Features, Program } from './programs.ts';

export interface RunName {
  readonly workflow: string;
  readonly id: string;
}

/** One history of one run of an order. A run that continues as new has one for each lap. */
export interface Member extends RunName {
  /** The laps of all runs from the root to here. With a name, it identifies an effect. */
  readonly path: string;
  readonly lap: number;
  /** The run that has started it, and its name there. */
  readonly parent?: { readonly member: Member; readonly name: string } | undefined;
  /** Its function has returned on some worker. */
  hasReturned?: boolean;
  /** A step that has gone on after the function had returned without it, and was not aborted. */
  heldBy?: string;
  /** The function of the next lap has begun. */
  isContinued?: boolean;
  /** When the first of its undos took effect. */
  undoingSinceMs?: number;
  /** The names that the oracle has permitted to take effect; undefined stands for any. */
  readonly permitted: Set<string | undefined>;
  /** By the oracle's last verdict: the names whose effects make the run unsettled if they stand. */
  leftOver?: ReadonlySet<string | undefined>;
}

/** What a step or call returns, and its undo gets. */
export interface Receipt {
  /** The path of its member, and its name. */
  readonly site: string;
  /** The place of the effect among those of its order. */
  readonly serial: number;
  readonly amount: number;
}

/** An effect, or the number of a signal that the function has got. */
export type Outcome = Receipt | number;

export interface Result {
  /** The path of the run's last lap. */
  readonly path: string;
  /** All on which the result relies, also in children and in earlier laps. */
  readonly outcomes: readonly Outcome[];
  /**
   * The sites of the run's own steps, calls and children whose results the function has got. One
   * that it has skipped for `flow.hasPassed` has `skipped` before it.
   */
  readonly seen: readonly string[];
}

export interface Input {
  readonly order: number;
  /** Of a child: the path of its parent, and its name there. */
  readonly parent?: readonly [path: string, name: string] | undefined;
  /** Of a run that has continued as new. */
  readonly lap?: number;
  readonly earlier?: Result;
}

export interface Effect extends Receipt {
  readonly member: Member;
  readonly name: string;
  /** The idempotency key of a step; for a call, an id of its one execution. */
  readonly key: string;
  readonly hasUndo: boolean;
  /** The effects with an undo whose receipts the function had got when it asked for this one. */
  readonly reliesOn: readonly number[];
  /** Neither it nor its undo fails, hangs or times out, so nothing keeps a run from undoing it. */
  readonly isReliable: boolean;
  /** The attempt that had the effect has claimed to have failed. */
  isDenied?: boolean;
  /** The key of its undo. */
  undoneBy?: string;
}

export interface Order {
  readonly number: number;
  readonly root: RunName;
  readonly program: Program;
  /** The runs whose functions have begun, and the root, by `WORKFLOW/ID`. */
  readonly runs: Map<string, RunName>;
  /** By their paths. */
  readonly members: Map<string, Member>;
  readonly effects: Effect[];
  /** The keys of the steps that were aborted because their function had returned without them. */
  readonly abandoned: Set<string>;
  /** By the path of a member and the name of its child: what that child was begun on. */
  readonly bases: Map<string, Basis>;
  /** By the number of a signal: the effects that stood while it was sent, and that it is about. */
  readonly subjects: Map<number, readonly number[]>;
  /** The signals outside of its inbox, each with the effects that stood when it was accepted. */
  readonly signals: (Sent & { readonly subjects: readonly Effect[] })[];
  /** The numbers of those that earlier laps have taken. */
  readonly usedUp: Set<number>;
  /** By the site and time of an entry: the version of the worker whose write has caused it. */
  readonly writers: Map<string, number>;
  /** The sites and times of the entries that the oracle has seen. */
  readonly judged: Set<string>;
  /** For each entry: how many failures of its run have followed it. */
  readonly failureCounts: Map<string, number>;
  /** The idempotency key with which each site has begun. */
  readonly keys: Map<string, string>;
  /** The sites of added steps that code without them has passed. */
  readonly passed: Set<string>;
  /** The children that an operator has retried after all runs above them had returned. */
  readonly retriedAlone: Set<string>;
  /** All that has happened to it, for the report of a violation. */
  readonly events: string[];
  isStarted: boolean;
  /** The other systems no longer fail or hang. */
  isRepaired: boolean;
  /** An operator has asked for this, whatever the answer was. */
  isRetried: boolean;
  isForced: boolean;
  /** It may have undone something before a retry. */
  hasUndone?: boolean;
  /** It is older than a restore, so its runs may have forgotten what they have done. */
  isRestored: boolean;
}

/** The serials of effects by their sites. A later effect replaces an earlier one of its site. */
export type Basis = Map<string, number>;

/** The rules that hold even for runs that a restore has set back. */
export const lastingRules = {
  oneRun: 'A child has one run',
  oneKey: 'A step has one idempotency key, unless it is retried',
  ends: 'Liveness: every run ends',
} as const;

/** An attempt of a step that has not returned. */
export interface Attempt {
  readonly order: Order;
  readonly member: Member;
  readonly name: string;
  readonly sinceMs: number;
  readonly signal: AbortSignal;
  /** When the function that has asked for it returned, if it has. */
  readonly returnedMs: () => number | undefined;
}

export interface Scene {
  readonly run: ModelRun<Counter>;
  readonly features: Features;
  readonly orders: Order[];
  /** The orders whose workers have met a fault during a step, the latest last. */
  readonly troubled: Order[];
  /** The orders whose functions have lately begun a wait, the latest last. */
  readonly waiting: Order[];
  /** The version of the code that a new worker gets. */
  version: number;
  /** The newest version that a worker has got. */
  workerVersion: number;
  /** By a run and the token of its lease: the version of the worker. */
  readonly writers: Map<string, number>;
  signalCount: number;
  /** Steps hang no longer, even those of orders that are not repaired. */
  isReleased: boolean;
}

export function pathOf({ parent, lap = 0 }: Omit<Input, 'order'>): string {
  return `${parent?.join('') ?? ''}#${lap}/`;
}

export function keyOf({ workflow, id }: RunName): string {
  return `${workflow}/${id}`;
}

/** The order that has this run. */
export function orderWith({ orders }: Scene, name: RunName): Order | undefined {
  return orders.findLast(({ runs }) => runs.has(keyOf(name)));
}

export function tell({ run }: Scene, order: Order, event: string): void {
  order.events.push(`${Math.round(run.nowMs())} ${event}`);
}

/** Checks a rule for one order. The report has all that is known of the order. */
export function expect(
  { run }: Scene,
  order: Order,
  rule: string,
  finding: { readonly holds: boolean; readonly what: string; readonly runs?: Iterable<RunDetails> },
): void {
  if (order.isRestored && !Object.values<string>(lastingRules).includes(rule)) return;
  run.check(finding.holds, rule, () =>
    [
      `${keyOf(order.root)}: ${finding.what}`,
      `program ${JSON.stringify(order.program)}`,
      ...order.events,
      ...Array.from(finding.runs ?? [], (details) => JSON.stringify(details)),
    ].join('\n    '),
  );
}
