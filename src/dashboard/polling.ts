// Polls the node to keep the dashboard's state current, and detects stale data. There are two
// independent polls: one for the cluster overview, which the health verdict on every page needs,
// and one for the visible page. So a slow list does not delay the verdict.
//
// The page polls one node and keeps its history itself, so a cluster that nobody watches pays
// nothing.

import type { Access } from '../http/token-lines.ts';
import type { ClusterOverview, NodeReport } from '../index.ts';
import { withReports } from './calls.ts';
import { withEvents } from './events.ts';
import { lastReports, withPoint } from './history.ts';
import { fetchJson, Refusal, reasonOf, timeoutSignal, tokenKey } from './requests.ts';
import { mayShow, state, update } from './state.ts';
import { refusedTokens } from './token-problems.ts';

/** Milliseconds by which an answer may be overdue before the page says so. */
const lateMs = 5_000;
const pauseMsMax = 10_000;
/**
 * Listing workflow runs scans all of them, so a page pauses for ten times as long as its last
 * request took.
 */
const pagePause = { usualMs: 1_000, factor: 10, msMax: 30_000 } as const;

let reports: readonly NodeReport[] = [];
let clusterPoll = new AbortController();
/** Wall time of the next poll of the cluster; undefined during one. */
let dueMs: number | undefined;
let pagePoll = new AbortController();
/** Wall times at which the page's next fetch is due, or at which the current one has started. */
let pageTimes: { readonly dueMs?: number; readonly startMs?: number } = {};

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
  // A poll that is due too far in the future means that the clock was set back, so poll now.
  if (dueMs !== undefined && (nowMs >= dueMs || dueMs - nowMs > pauseMsMax)) void refresh();
  if (!document.hidden) tickPage(nowMs);
}

function tickPage(nowMs: number): void {
  const { dueMs, startMs = nowMs } = pageTimes;
  if (dueMs !== undefined && (nowMs >= dueMs || dueMs - nowMs > pagePause.msMax))
    void refreshPage();
  else if (nowMs - startMs > lateMs && state.pageData.error === undefined)
    notePageFailure('it is overdue');
}

/** Fetches the visible page's data now, and aborts a fetch that is under way. Never rejects. */
export async function refreshPage(): Promise<void> {
  pagePoll.abort();
  pagePoll = new AbortController();
  pageTimes = {};
  const { page, cluster } = state;
  if (!page?.read || !cluster?.partitions.length || !mayShow(page)) return;
  const replaced = pagePoll.signal;
  const startMs = Date.now();
  pageTimes = { startMs };
  try {
    const answer = await page.read(timeoutSignal(replaced), cluster);
    if (!replaced.aborted) update({ pageData: { answer, answeredMs: Date.now() } });
  } catch (error) {
    if (!replaced.aborted) notePageFailure(reasonOf(error));
  }
  if (replaced.aborted) return;
  const { usualMs, factor, msMax } = pagePause;
  const workMs = state.pageData.error === undefined ? Date.now() - startMs : 0;
  const pauseMs = Math.min(msMax, Math.max(page.pauseMs ?? usualMs, factor * workMs));
  pageTimes = { dueMs: Date.now() + pauseMs };
}

function notePageFailure(error: string): void {
  update({ pageData: { ...(!state.pageData.isOutdated && state.pageData), error } });
}

/**
 * The pause between two polls of the cluster. It grows with the number of partitions, as does the
 * work that a poll causes on every node.
 */
function pauseMs(): number {
  return Math.min(pauseMsMax, 1_000 + (state.cluster?.partitions.length ?? 0) / 2);
}

/** Polls the cluster now, and aborts a poll that is under way. Never rejects. */
export async function refresh(): Promise<void> {
  clusterPoll.abort();
  clusterPoll = new AbortController();
  dueMs = undefined;
  const replaced = clusterPoll.signal;
  const signal = timeoutSignal(replaced);
  try {
    const { access } = await fetchJson<{ access: Access }>('access', { signal });
    const cluster = withKnownZones(await fetchJson<ClusterOverview>('cluster', { signal }));
    const nowMs = Date.now();
    const answers = { atMs: nowMs, previousReports: reports, cluster };
    // After an outage, an empty point interrupts the lines of the plots.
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
        previousReports: state.cluster,
        beforeMs: state.answeredMs,
      }),
      nowMs,
      answeredMs: nowMs,
      staleReason: undefined,
      signIn: undefined,
    });
    // A page is first read when the cluster and the token's rights are known.
    if ((pageTimes.dueMs ?? pageTimes.startMs) === undefined) void refreshPage();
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
  const problem = refusedTokens.get(reason);
  if (problem !== undefined) signOut(sessionStorage.getItem(tokenKey) ? problem : undefined);
  else update({ staleReason: reasonOf(error), signIn: undefined });
}

/** Forgets the token, and everything that the page has shown with it. */
export function signOut(problem?: string): void {
  clusterPoll.abort();
  pagePoll.abort();
  pageTimes = {};
  state.task?.stop.abort();
  reports = [];
  sessionStorage.removeItem(tokenKey);
  update({
    signIn: { problem },
    cluster: undefined,
    staleReason: undefined,
    points: [],
    reports: [],
    events: [],
    scrollPx: 0,
    pageData: {},
    selectedKeys: new Set(),
    task: undefined,
    shownText: undefined,
    copiedText: undefined,
  });
}
