// The metrics of services, apart from those of their consumers.

import type { ServiceReport } from '../diagnosis/facts.ts';
import { serviceReports } from '../diagnosis/service-report.ts';
import type { Api } from '../state/context.ts';

/** One series for each service, from the values of its replicas on this node. */
export function serviceSeries(
  api: Api,
  join: 'sum' | 'min' | 'max',
  measure: (report: ServiceReport) => number,
): [value: number, machine: string][] {
  const joined = (a: number, b: number): number => (join === 'sum' ? a + b : Math[join](a, b));
  return Array.from(
    Map.groupBy(serviceReports(api), ({ machine }) => machine),
    ([machine, reports]) => [reports.map(measure).reduce(joined), machine],
  );
}

export function callSeries({
  meters: { services = [] },
}: Api): [value: number, ...labels: string[]][] {
  return services.flatMap(({ machine, name, outcomes }) =>
    Object.entries(outcomes).map(([outcome, count]): [number, ...string[]] => [
      count,
      machine,
      name,
      outcome,
    ]),
  );
}
