// The metrics of consumers. Their names are labels, because a machine has only a few.

import type { Backlog } from '../../../services/service/backlogs.ts';
import { serviceReports } from '../diagnosis/service-report.ts';
import { consumersIn } from '../diagnosis/service-rules.ts';
import type { Api } from '../state/context.ts';

/** One series for each consumer, from its values in the replicas of this node. */
export function consumerSeries(
  api: Api,
  join: (sum: number, backlog: Backlog) => number,
): [value: number, machine: string, consumer: string][] {
  return consumersIn(serviceReports(api)).map(({ machine, name, parts }) => [
    parts.reduce(join, 0),
    machine,
    name,
  ]);
}
