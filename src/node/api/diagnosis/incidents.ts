// Logs the incidents that the state machines of this node report: slow queries, commands and
// migrations, and the bugs of queries. It remembers the last incident of each query, command or
// migration, by its name, so that `kommander explain` can report it, on this node or on a peer.
// `heldMs` is the longest time for which the work has blocked the event loop. `unmovable` says why
// a slow query could not be moved to a child process.

import {
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { thresholds } from '../../../base/thresholds.ts';
import { machineField } from '../../../cluster/partition-map.ts';
import { type Incident, unmovableTexts, viewsText } from '../../../services/incidents.ts';
import { messageText, nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { IncidentReport } from './facts.ts';

export const incidentLimits = {
  /**
   * Every call may be slow, or hit the same bug. So each name is logged at most once in this time.
   */
  periodMs: 10_000,
  /** The most names that are remembered. The least recently reported one is evicted. */
  namesMax: 64,
} as const;

/** Takes the report of a machine. */
export function noteIncident(api: Api, incident: Incident): void {
  const { incidents } = api.history;
  const { kind, partitionId, name } = incident;
  const machine = machineField(api.cluster.map, partitionId).machine ?? 'stateMachine';
  const key = JSON.stringify([kind, machine, name]);
  const atMs = nowMs(api);
  const before = incidents.get(key);
  const isRunning = kind !== 'query-bug' && incident.isRunning === true;
  const count = (before?.count ?? 0) + Number(!isRunning);
  const shouldLog = before === undefined || atMs - before.loggedAtMs >= incidentLimits.periodMs;
  const loggedAtMs = shouldLog ? atMs : before.loggedAtMs;
  incidents.delete(key);
  if (incidents.size >= incidentLimits.namesMax)
    incidents.delete(incidents.keys().next().value as string);
  incidents.set(key, { machine, last: incident, count, atMs, loggedAtMs });
  if (!shouldLog) return;
  const { observe } = api.replicas;
  const commonFields = { machine, partitionId, count: Math.max(1, count) };
  if (kind === 'query-bug') {
    const { error } = incident;
    const fields = { query: name, ...commonFields, error, stack: error.stack };
    return observe({ level: 'error', name: 'query-bug', fields });
  }
  const { elapsedMs, heldMs, statement, plan, unmovable, hasViews } = incident;
  const fields = {
    ...commonFields,
    elapsedMs: Math.round(elapsedMs),
    heldMs: Math.round(heldMs),
    ...(isRunning && { isRunning }),
    ...(unmovable !== undefined && { unmovable }),
    ...(hasViews && { advice: viewsText.advice }),
    ...(statement !== undefined && { statement }),
    ...(plan !== undefined && { plan }),
  };
  if (kind === 'query')
    observe({ level: 'warn', name: 'slow-query', fields: { query: name, ...fields } });
  else if (kind === 'command')
    observe({ level: 'warn', name: 'slow-command', fields: { command: name, ...fields } });
  else observe({ level: 'warn', name: 'slow-migration', fields: { version: +name, ...fields } });
}

/** The incidents that are recent enough to be findings. */
export function incidentReports(api: Api): IncidentReport[] {
  return [...api.history.incidents.values()].flatMap(({ machine, last, count, atMs }) => {
    const { kind, partitionId, name } = last;
    const agoMs = Math.round(nowMs(api) - atMs);
    if (agoMs >= (kind === 'query-bug' ? thresholds.bugMs : thresholds.slowToldMs)) return [];
    const slow = kind === 'query-bug' ? undefined : last;
    const reason = slow?.unmovable ? unmovableTexts[slow.unmovable] : slow?.hasViews && viewsText;
    return {
      nodeId: api.settings.nodeId,
      kind,
      machine,
      name,
      partitionId,
      count,
      agoMs,
      elapsedMs: Math.round(slow?.elapsedMs ?? 0),
      heldMs: Math.round(slow?.heldMs ?? 0),
      isRunning: slow?.isRunning ?? false,
      statement: slow?.statement,
      plan: slow?.plan,
      error: kind === 'query-bug' ? errorText(last.error) : reason ? reason.error : undefined,
    };
  });
}

/** The message, and the place in the application's code: a package is seldom at fault. */
function errorText({ name, message, stack = '' }: Error): string {
  const frames = Array.from(stack.matchAll(/^ +at (.+)$/gm), ([, each = '']) => each);
  const isOwn = (each: string): boolean =>
    /:\d+:\d+/.test(each) && !/node_modules|\bnode:/.test(each);
  const frame = frames.find(isOwn) ?? frames[0];
  const what = messageText(`${name}: ${message}`);
  return frame === undefined ? what : `${what}, at ${messageText(frame)}`;
}

export const incidentsCodec: Codec<readonly IncidentReport[]> = list(
  record<IncidentReport>({
    nodeId: text,
    kind: choice(['query', 'command', 'migration', 'query-bug']),
    machine: text,
    name: text,
    partitionId: whole,
    count: whole,
    agoMs: whole,
    elapsedMs: whole,
    heldMs: whole,
    isRunning: flag,
    statement: optional(text),
    plan: optional(text),
    error: optional(text),
  }),
  incidentLimits.namesMax,
);
