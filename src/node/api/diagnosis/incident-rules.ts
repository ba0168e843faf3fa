// Turns incidents into findings, the problems that `kommander explain` reports. An incident is a
// slow query, command or migration, or a bug in a query. Each query, command or migration gets one
// finding, which describes the worst report of any node. To "hold" a node is to block its event
// loop: `heldMs` is the longest such block, and `elapsedMs` the whole duration.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, listed } from '../../../base/wording.ts';
import { unmovableTexts, viewsText } from '../../../services/incidents.ts';
import type { Finding } from '../../shared/index.ts';
import type { Facts, IncidentReport } from './facts.ts';
import { partitionFields } from './partition-rules.ts';

type Verdict = Pick<Finding, 'cause' | 'severity' | 'summary' | 'nextStep'>;

export function incidentFindings({ incidents = [] }: Facts): Finding[] {
  const byName = Map.groupBy(incidents, ({ kind, machine, name }) =>
    JSON.stringify([kind, machine, name]),
  );
  return Array.from(byName.values(), (reports) => {
    const worst = reports.reduce((one, other) => (isWorse(other, one) ? other : one));
    const { statement, plan, error } = worst;
    return {
      ...verdictOn(worst),
      ...partitionFields([...new Set(reports.map(({ partitionId }) => partitionId))]),
      evidence: [
        ...(error === undefined ? [] : [error]),
        countText(reports),
        ...(statement === undefined ? [] : [`its slowest statement: ${statement}`]),
        ...(plan === undefined ? [] : [`the plan: ${plan}`]),
      ],
    };
  });
}

function isWorse(one: IncidentReport, other: IncidentReport): boolean {
  const order = one.heldMs - other.heldMs || one.elapsedMs - other.elapsedMs;
  return (order || other.agoMs - one.agoMs) > 0;
}

function countText(reports: readonly IncidentReport[]): string {
  const counts = reports.map(
    ({ nodeId, count }) => `${count > 1 ? `${count} times` : 'once'} on ${nodeId}`,
  );
  const agoMs = Math.min(...reports.map((report) => report.agoMs));
  return `${listed(counts)}, last ${durationText(agoMs)} ago`;
}

function verdictOn(report: IncidentReport): Verdict {
  const { kind, machine, name, elapsedMs, heldMs, isRunning, statement } = report;
  const severity = heldMs >= thresholds.heldMs ? 'warning' : 'info';
  const time = `${isRunning ? 'has been running for' : 'took'} ${durationText(elapsedMs)}`;
  const holding = `held its node for ${durationText(heldMs)}`;
  const indexing = `If the plan has a SCAN of a large table, add an index in a new version; \`kommander sql ${machine} "EXPLAIN QUERY PLAN …"\` shows the plan of any statement.`;
  const advice = (inCode: string): string =>
    statement === undefined ? inCode : `${indexing} ${inCode}`;
  const unmovable = Object.values(unmovableTexts).find(({ error }) => error === report.error);
  switch (kind) {
    case 'query':
      return {
        cause: 'slow-query',
        severity,
        summary: `the query ${name} of ${machine} ${unmovable || heldMs >= thresholds.slowMs ? holding : `${time}, which delays only its callers`}`,
        nextStep: advice(
          (report.error === viewsText.error ? viewsText : unmovable)?.advice ??
            'Let the query read less, and leave long computations to its caller: they hold the node.',
        ),
      };
    case 'command':
      return {
        cause: 'slow-command',
        severity,
        summary: `the command ${name} of ${machine} ${time}, during which every replica of its partition stands still`,
        nextStep: advice('Divide long work among several commands, for example with a timer.'),
      };
    case 'migration':
      return {
        cause: 'slow-migration',
        severity,
        summary: `the migration of ${machine} to version ${name} ${heldMs >= thresholds.slowMs ? holding : time}`,
        nextStep:
          'Nothing, if that was expected; `kommander upgrade status` shows the progress. A migration in SQL delays only its partition, whereas a function holds the whole node.',
      };
    case 'query-bug':
      return {
        cause: 'query-bug',
        severity: 'warning',
        summary: `the query ${name} of ${machine} threw an error`,
        nextStep:
          'Find the stack in the log event query-bug, and correct the code. No data was changed. To refuse a call, use `context.refuse`.',
      };
  }
}
