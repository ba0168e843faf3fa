// The rows of the table of metrics whose values come from the services themselves. A replica's
// function `health` returns gauges, each as `[name, value, ...labelValues]` (`services/health.ts`).
// A row combines the gauges of its name over the replicas on this node, as they were when
// `watchServices` last asked for them.

import type { Gauge } from '../../../services/health.ts';
import { serviceReports } from '../diagnosis/service-report.ts';
import type { Api } from '../state/context.ts';

interface Described {
  readonly unit: 's' | `{${string}}`;
  readonly description: string;
  readonly labels: readonly string[];
}

interface HealthRow extends Described {
  readonly name: string;
  readonly kind: 'gauge';
  readonly measure: (facts: { readonly api: Api }) => [number, ...string[]][];
}

const otherGauges = 'service.gauge';

export const healthRows: readonly HealthRow[] = [
  rowOf('messages', sum, {
    unit: '{message}',
    description: 'Messages that are unsent, or have failed without an answer. Absent without any.',
    labels: ['state'],
  }),
  rowOf('message.delay', Math.max, {
    unit: 's',
    description: 'How long the oldest unsent message has waited.',
    labels: [],
  }),
  rowOf('queue.jobs', sum, {
    unit: '{job}',
    description:
      'Jobs that are ready, taken, delayed or failed. Beyond 100 queues, the others share the empty name.',
    labels: ['queue', 'state'],
  }),
  rowOf('queue.delay', Math.max, {
    unit: 's',
    description: 'How long the first ready job has waited.',
    labels: ['queue'],
  }),
  rowOf('queue.paused', sum, {
    unit: '{queue}',
    description: 'Queues that are paused.',
    labels: ['queue'],
  }),
  rowOf('queue.fullness', Math.max, {
    unit: '{share}',
    description: 'The share of the capacity for jobs that is in use.',
    labels: [],
  }),
  rowOf('schedules', sum, {
    unit: '{schedule}',
    description: 'Schedules that are waiting, running, failed or overdue.',
    labels: ['state'],
  }),
  rowOf('schedule.delay', Math.max, {
    unit: 's',
    description: 'The longest time for which a schedule has been due.',
    labels: [],
  }),
  rowOf('lock.leases', sum, {
    unit: '{lease}',
    description: 'Callers that are holding a lock, or waiting for one.',
    labels: ['state'],
  }),
  rowOf('workflow.runs', sum, {
    unit: '{run}',
    description: 'The runs that are kept, by their status, for up to 100 workflows.',
    labels: ['workflow', 'status'],
  }),
  rowOf('workflow.delay', Math.max, {
    unit: 's',
    description: 'How long the first ready run has waited for a worker.',
    labels: ['workflow'],
  }),
  rowOf(otherGauges, sum, {
    unit: '{value}',
    description: 'What the option `health` of a service reports.',
    labels: ['name'],
  }),
];

/**
 * A gauge that has no row, or another number of labels than its row, goes into the row for all
 * others.
 */
function withKnownRow(gauge: Gauge): Gauge {
  const [name, value, ...labels] = gauge;
  const row = healthRows.find((each) => each.name === `kommander.${name}`);
  return row?.labels.length === labels.length + 1
    ? gauge
    : [otherGauges, value, [name, ...labels].join('.')];
}

/** @param join combines the values of a machine's partitions into one */
function rowOf(
  metric: string,
  join: (one: number, other: number) => number,
  described: Described,
): HealthRow {
  return {
    ...described,
    name: `kommander.${metric}`,
    kind: 'gauge',
    labels: ['machine', ...described.labels],
    measure({ api }) {
      const series = new Map<string, [number, ...string[]]>();
      for (const { machine, health } of serviceReports(api))
        for (const [name, value, ...labelValues] of health?.gauges?.map(withKnownRow) ?? []) {
          if (name !== metric) continue;
          const labels = [machine, ...labelValues.map((label) => label.toWellFormed())];
          const key = JSON.stringify(labels);
          series.set(key, [join(series.get(key)?.[0] ?? 0, value), ...labels]);
        }
      return [...series.values()];
    },
  };
}

function sum(one: number, other: number): number {
  return one + other;
}
