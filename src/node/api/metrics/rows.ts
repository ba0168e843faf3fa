// How a row of `table.ts` becomes a metric, and the one row that needs no running node.

import type { NodeId } from '../../../ports/transport.ts';
import type { Finding, Metric } from '../../shared/index.ts';

/** Without a value, the series is left out. */
export type Series = readonly [value: number | undefined, ...labelValues: string[]];

export interface Described extends Omit<Metric, 'points'> {
  /** The labels besides `node.id`, which every metric has. */
  readonly labels?: readonly string[];
}

export interface MeasuredRow<Known> extends Described {
  readonly kind: 'counter' | 'gauge';
  readonly measure: (facts: Known) => number | undefined | readonly Series[];
}

/** A server has this metric before it has a node. */
export const findingsRow: MeasuredRow<{ readonly findings: readonly Finding[] }> = {
  name: 'kommander.findings',
  kind: 'gauge',
  unit: '{finding}',
  description:
    'What this node finds wrong, while it lasts. The subject is the node at fault, if one is known.',
  labels: ['cause', 'severity', 'subject'],
  measure({ findings }) {
    const series = new Map<string, Series>();
    for (const { cause, severity, nodeId = '' } of findings) {
      const key = [cause, severity, nodeId].join();
      series.set(key, [(series.get(key)?.[0] ?? 0) + 1, cause, severity, nodeId]);
    }
    return [...series.values()];
  },
};

/**
 * The metric `kommander.findings`, for a server that has findings of its own before its node has
 * opened.
 */
export function findingsMetric(nodeId: NodeId, findings: readonly Finding[]): Metric {
  return measureRow(nodeId, findingsRow, { findings });
}

export function measureRow<Input>(nodeId: NodeId, row: MeasuredRow<Input>, facts: Input): Metric {
  const { labels = [], measure, ...described } = row;
  const result = measure(facts);
  const series = typeof result === 'object' ? result : [[result] as const];
  const points = series.flatMap(([value, ...labelValues]) => {
    const labelAttributes = Object.fromEntries(
      labels.map((label, at) => [label, labelValues[at] ?? '']),
    );
    return value === undefined
      ? []
      : [{ attributes: { 'node.id': nodeId, ...labelAttributes }, value }];
  });
  return { ...described, points };
}
