// Keeps the state current, one round of requests at a time, and notices when it is not.
//
// The page polls one node and keeps its history itself, so a cluster that nobody watches pays
// nothing.

import type { Access } from '../http/token-lines.ts';
import type { ClusterOverview, Explanation, NodeReport } from '../index.ts';
import { withReports } from './calls.ts';
import { withEvents } from './events.ts';
import { lastReports, withPoint } from './history.ts';
import { refreshRecipes } from './recipe-polling.ts';
import { ask, Refusal, reasonOf, tokenKey } from './requests.ts';
import { refreshRuns } from './run-polling.ts';
import { type State, state, update } from './state.ts';

const answerMsMax = 20_000;
/** Milliseconds by which an answer may be overdue before the page says so. */
const lateMs = 5_000;
const pauseMsMax = 10_000;

let reports: readonly NodeReport[] = [];
let round = new AbortController();
/** Wall time of the next round; undefined during one. */
let dueMs: number | undefined;

export function startPolling(): void {
  setInterval(tick, 1_000);
  document.addEventListener('visibilitychange', () => {
    if (!document.hidden) tick();
  });
  void refresh();
}

function tick(): void {
  if (state.signIn) return;
  const nowMs = Date.now();
  // In a hidden tab timers are late, and the node is not to blame.
  const isExpected = dueMs === undefined || !document.hidden;
  const isLate = isExpected && state.cluster && nowMs - state.answeredMs > pauseMs() + lateMs;
  update({
    nowMs,
    staleReason: state.staleReason ?? (isLate ? 'its answer is overdue' : undefined),
  });
  // The clock may have been set back.
  if (dueMs !== undefined && (nowMs >= dueMs || dueMs - nowMs > pauseMsMax)) void refresh();
}

/** Every node works for an answer, in proportion to its partitions. */
function pauseMs(): number {
  return Math.min(pauseMsMax, 1_000 + (state.cluster?.partitions.length ?? 0) / 2);
}

/** Begins a round now, instead of the one that is under way. Never rejects. */
export async function refresh(): Promise<void> {
  round.abort();
  round = new AbortController();
  dueMs = undefined;
  const replaced = round.signal;
  const signal = AbortSignal.any([replaced, AbortSignal.timeout(answerMsMax)]);
  try {
    const { access } = await ask<{ access: Access }>('access', { signal });
    const cluster = withKnownZones(await ask<ClusterOverview>('cluster', { signal }));
    const nowMs = Date.now();
    const answers = { atMs: nowMs, before: reports, cluster };
    const gap = state.staleReason ? [{ atMs: nowMs - 1 }] : [];
    const points = withPoint([...state.points, ...gap], answers);
    reports = lastReports(answers);
    update({
      cluster,
      access,
      points,
      reports: cluster.services ? withReports(state.reports, cluster) : [],
      events: withEvents(state.events, {
        ...answers,
        before: state.cluster,
        beforeMs: state.answeredMs,
      }),
      nowMs,
      answeredMs: nowMs,
      staleReason: undefined,
      signIn: undefined,
    });
    void refreshRecipes();
    void refreshRuns();
    if (state.why) await explain(state.why.query);
  } catch (error) {
    if (!replaced.aborted) noteFailure(error);
  }
  if (!replaced.aborted) dueMs = Date.now() + pauseMs();
}

/** A node that gives no report stays in the zone that it has reported before. */
function withKnownZones(cluster: ClusterOverview): ClusterOverview {
  const nodes = cluster.nodes.map((node) => {
    const last = state.cluster?.nodes.find(({ nodeId }) => nodeId === node.nodeId);
    return node.report ? node : { ...node, zone: node.zone ?? last?.zone };
  });
  return { ...cluster, nodes };
}

function noteFailure(error: unknown): void {
  const reason = error instanceof Refusal ? error.reason : undefined;
  if (reason === 'no-token' || reason === 'wrong-token' || reason === 'keys-only') signOut(reason);
  else update({ staleReason: reasonOf(error), signIn: undefined });
}

/** Forgets the token, and everything that the page has shown with it. */
export function signOut(signIn: NonNullable<State['signIn']>): void {
  round.abort();
  state.task?.stop.abort();
  reports = [];
  sessionStorage.removeItem(tokenKey);
  update({
    signIn,
    cluster: undefined,
    staleReason: undefined,
    points: [],
    reports: [],
    events: [],
    scrollPx: 0,
    recipes: undefined,
    workflows: undefined,
    runs: undefined,
    why: undefined,
    task: undefined,
  });
}

/** Opens the panel of a partition. */
export function askWhy(about: Readonly<Record<string, string>>): void {
  const query = new URLSearchParams(about).toString();
  update({ why: { query } });
  void explain(query);
}

async function explain(query: string): Promise<void> {
  const signal = AbortSignal.timeout(answerMsMax);
  const why = await ask<Explanation>(`explain?${query}`, { signal }).then(
    (explanation) => ({ query, explanation }),
    (error: unknown) => ({ query, error: reasonOf(error) }),
  );
  if (state.why?.query === query) update({ why });
}
