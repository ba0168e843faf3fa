// Statistics of the calls to services, summed over the nodes that have handled them. Counts are
// those since each node's start; rates and times are those of the last minute that the page has
// seen.

import type { ClusterOverview, NodeReport } from '../index.ts';
import { quantileIn, sum } from './history.ts';

const recentMs = 60_000;

/** The application's calls of workflows. Workers, timers, messages and this page make the rest. */
const workflowCalls = [
  'start',
  'signal',
  'signalOnce',
  'cancel',
  'retry',
  'remove',
  'inspect',
  'published',
];

type Meter = NonNullable<NodeReport['meters']['services']>[number];

export interface CallRow extends Readonly<Meter['outcomes']> {
  readonly machine: string;
  readonly name: string;
  readonly count: number;
  /** These three are undefined until they are measured. */
  readonly perSecond: number | undefined;
  readonly medianMs: number | undefined;
  readonly tailMs: number | undefined;
}

/**
 * Appends each node's newest report to its earlier ones, and drops those that are older than a
 * minute.
 */
export function withReports(
  recent: readonly NodeReport[],
  { nodes }: ClusterOverview,
): readonly NodeReport[] {
  return nodes.flatMap(({ nodeId, report }) => {
    const nodeReports = recent.filter((each) => each.nodeId === nodeId);
    if (report === undefined) return nodeReports;
    // A restart resets the node's counters.
    if (nodeReports.some(({ uptimeMs }) => uptimeMs > report.uptimeMs)) return [report];
    return [
      ...nodeReports.filter(({ uptimeMs }) => report.uptimeMs - uptimeMs <= recentMs),
      report,
    ];
  });
}

export function callRows(recent: readonly NodeReport[], { nodes }: ClusterOverview): CallRow[] {
  const keyOf = ({ machine, name }: Meter): string => `${machine} ${name}`;
  const parts = nodes.flatMap(({ nodeId, report }) => {
    if (report === undefined) return [];
    const first = recent.find((each) => each.nodeId === nodeId) ?? report;
    const earlier = new Map(first.meters.services?.map((meter) => [keyOf(meter), meter]));
    const spanMs = report.uptimeMs - first.uptimeMs;
    const { services = [], bucketBoundsMs } = report.meters;
    return services
      .filter(isOfApplication)
      .map((to) => ({ to, from: earlier.get(keyOf(to)), spanMs, bucketBoundsMs }));
  });
  return [...Map.groupBy(parts, ({ to }) => keyOf(to)).values()].map((samples) => {
    const [first] = samples as [(typeof samples)[number]];
    const { machine, name, duration } = first.to;
    const { bucketBoundsMs } = first;
    const total = (outcome: keyof Meter['outcomes']): number =>
      sum(samples.map(({ to }) => to.outcomes[outcome]));
    const timedIn = (meter: Meter | undefined, at: number): number =>
      meter?.duration.counts[at] ?? 0;
    const counts = duration.counts.map((_, at) =>
      sum(samples.map(({ from, to }) => timedIn(to, at) - timedIn(from, at))),
    );
    const rates = samples
      .filter(({ spanMs }) => spanMs > 0)
      .map(({ from, to, spanMs }) => (1_000 * (countOf(to) - countOf(from))) / spanMs);
    return {
      machine,
      name,
      count: sum(samples.map(({ to }) => countOf(to))),
      succeeded: total('succeeded'),
      refused: total('refused'),
      bug: total('bug'),
      failed: total('failed'),
      perSecond: rates.length > 0 ? sum(rates) : undefined,
      medianMs: quantileIn(counts, bucketBoundsMs, 0.5),
      tailMs: quantileIn(counts, bucketBoundsMs, 0.99),
    };
  });
}

/** `_OTHER` stands for the application's names beyond those that are counted separately. */
function isOfApplication({ machine, name }: Meter): boolean {
  if (machine === 'workflows') return workflowCalls.includes(name);
  return !name.startsWith('_') || name === '_OTHER';
}

function countOf(meter: Meter | undefined): number {
  return sum(Object.values(meter?.outcomes ?? {}));
}
