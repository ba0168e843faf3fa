// Names for Prometheus, by the rules of OpenTelemetry's specification. OpenTelemetry's exporter for
// JavaScript leaves the unit out, so the queries in deploy/ accept both forms.

import type { Metric } from '../../../node/shared/api/metrics.ts';

const unitSuffixes: Readonly<Record<string, string>> = { s: '_seconds', By: '_bytes' };

export function prometheusName({ name, unit, kind }: Omit<Metric, 'points'>): string {
  return underscored(name) + (unitSuffixes[unit] ?? '') + (kind === 'counter' ? '_total' : '');
}

export function underscored(name: string): string {
  return name.replaceAll('.', '_');
}
