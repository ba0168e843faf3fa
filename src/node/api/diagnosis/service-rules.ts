// Turns the reports of services into findings, the problems that `kommander explain` shows:
// consumers that do not keep up, events that have failed permanently, and timers that have thrown.
// Each partition keeps its events in a journal of limited size. A consumer is a named subscriber
// whose progress the cluster stores, and a `Backlog` says how far it is behind in one journal.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, few } from '../../../base/wording.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Troubles } from '../../../services/service/answer-query.ts';
import type { Backlog } from '../../../services/service/backlogs.ts';
import { type Finding, messageText } from '../../shared/index.ts';
import type { Facts, ServiceReport } from './facts.ts';
import { healthFindings } from './health-rules.ts';
import { partitionFields, partitionsText } from './partition-rules.ts';

/** A consumer lags, makes the partition refuse commands, or has lost unread events. */
type Stage = 'stuck' | 'blocking' | 'overtaken';

/** One consumer. `parts` has its backlog in each partition that was reported. */
export interface ConsumerFacts {
  readonly machine: string;
  readonly name: string;
  readonly parts: readonly (Backlog & { readonly partitionId: PartitionId })[];
}

export function consumerTroubleOf(backlog: Backlog, wallMs: number): Stage | undefined {
  if (backlog.isOvertaken) return 'overtaken';
  if (backlog.isBlocking) return 'blocking';
  const isOld = delayMsOf(backlog, wallMs) >= thresholds.consumerDelayMs;
  return isOld || backlog.fullness >= thresholds.consumerFullness ? 'stuck' : undefined;
}

/** For how long the consumer's oldest event has waited. */
export function delayMsOf({ pendingSinceMs }: Backlog, wallMs: number): number {
  return Math.max(0, wallMs - (pendingSinceMs ?? wallMs));
}

export function consumersIn(reports: readonly ServiceReport[]): ConsumerFacts[] {
  const all = reports.flatMap(({ machine, partitionId, backlogs }) =>
    backlogs.map((backlog) => ({ ...backlog, machine, partitionId })),
  );
  const groups = Map.groupBy(all, ({ machine, name }) => JSON.stringify([machine, name]));
  return [...groups.values()].flatMap((parts) =>
    parts.slice(0, 1).map(({ machine, name }) => ({ machine, name, parts })),
  );
}

/** One report for each partition: the replica that has applied most knows best. */
export function latestReports(reports: readonly ServiceReport[]): ServiceReport[] {
  const sorted = reports.toSorted((one, other) => one.index - other.index);
  return [...new Map(sorted.map((report) => [report.partitionId, report])).values()];
}

export function serviceFindings({ ownReport: { wallMs }, services = [] }: Facts): Finding[] {
  const sorted = services.toSorted((one, other) => one.index - other.index);
  return [
    ...consumersIn(latestReports(sorted)).flatMap((consumer) => [
      ...lagFindings(consumer, wallMs),
      ...failedFindings(consumer),
    ]),
    ...timerFindings(sorted, wallMs),
    ...healthFindings(latestReports(sorted)),
  ];
}

const checkHandler = 'See whether its subscription runs, and why its handler is slow or fails.';

const stages: Readonly<
  Record<Stage, Pick<Finding, 'cause' | 'severity' | 'nextStep'> & { readonly problem: string }>
> = {
  stuck: {
    cause: 'consumer-stuck',
    severity: 'warning',
    problem: 'does not keep up with its events',
    nextStep: `${checkHandler} If it is no longer needed, remove it with \`node.removeConsumer\`. When the journal is full, commands are refused; with whenFull: 'drop', its events are dropped instead.`,
  },
  blocking: {
    cause: 'consumer-stuck',
    severity: 'critical',
    problem: 'has let the journal fill up, so commands are refused and timers wait',
    nextStep: `${checkHandler} To drop its events instead, subscribe with whenFull: 'drop', or remove it with \`node.removeConsumer\`.`,
  },
  overtaken: {
    cause: 'consumer-overtaken',
    severity: 'critical',
    problem: 'has lost events that it had not read',
    nextStep:
      "Repair what the events should have caused. Then remove it with `node.removeConsumer`, and subscribe with the option from. To prevent this, subscribe with whenFull: 'refuse', or raise journal.bytesMax.",
  },
};

function lagFindings({ machine, name, parts }: ConsumerFacts, wallMs: number): Finding[] {
  return [...Map.groupBy(parts, (part) => consumerTroubleOf(part, wallMs))].flatMap(
    ([stage, affectedParts]) => {
      if (stage === undefined) return [];
      const { problem, ...finding } = stages[stage];
      const lines = affectedParts.map((part) =>
        part.isOvertaken
          ? `the journal of partition ${part.partitionId} has exceeded bytesMax, and dropped them`
          : `in partition ${part.partitionId}, its oldest event has waited for ${durationText(delayMsOf(part, wallMs))}, and ${Math.round(100 * part.fullness)} % of the journal is in use from there on`,
      );
      return {
        ...finding,
        ...partitionFields(affectedParts.map(({ partitionId }) => partitionId)),
        summary: `the consumer "${name}" of ${machine} ${problem}`,
        evidence: few(lines),
      };
    },
  );
}

function failedFindings({ machine, name, parts }: ConsumerFacts): Finding[] {
  const affectedParts = parts.filter(({ failedCount }) => failedCount > 0);
  if (affectedParts.length === 0) return [];
  return [
    {
      cause: 'events-failed',
      severity: 'warning',
      ...partitionFields(affectedParts.map(({ partitionId }) => partitionId)),
      summary: `the consumer "${name}" of ${machine} has events that have failed permanently`,
      evidence: few(
        affectedParts.map((part) => `${part.failedCount} in partition ${part.partitionId}`),
      ),
      nextStep:
        'Read their errors with `node.failedEvents`, and then call `node.retryFailedEvent` or `node.removeFailedEvent` for each.',
    },
  ];
}

function timerFindings(reports: readonly ServiceReport[], wallMs: number): Finding[] {
  const recent = new Map<PartitionId, NonNullable<Troubles['failedTimer']>>();
  for (const { partitionId, failedTimer } of reports)
    if (failedTimer !== undefined && wallMs - failedTimer.timeMs < thresholds.bugMs)
      recent.set(partitionId, failedTimer);
  if (recent.size === 0) return [];
  const lines = Array.from(recent, ([partitionId, { count, index, command, message }]) => {
    const times = count === 1 ? 'once' : `${count} times`;
    return messageText(
      `in partition ${partitionId} ${times}, last ${command} at index ${index}: ${message}`,
    );
  });
  return [
    {
      cause: 'timer-failed',
      severity: 'warning',
      ...partitionFields([...recent.keys()]),
      summary: `the command of a timer has thrown in ${partitionsText([...recent.keys()])}; that timer does not fire again by itself`,
      evidence: few(lines),
      nextStep:
        '`kommander messages list SERVICE` has the timers and their errors. Correct the cause, and retry them with `kommander messages retry SERVICE --all`, or remove them. The log event timer-failed names those that were not kept, for lack of room or during an upgrade: call their commands yourself.',
    },
  ];
}
