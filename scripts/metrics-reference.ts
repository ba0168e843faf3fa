// Writes the table in `docs/reference/metrics.md` from that in the code. The rest of the page is
// written by hand.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { prometheusName, underscored } from '../src/http/operators/metrics/names.ts';
import { metricTable } from '../src/node/api/metrics/table.ts';
import { fail, root } from './bootstrap.mjs';

export const metricsPage = 'docs/reference/metrics.md';
const head = '| Prometheus, OpenTelemetry | type | labels | meaning |\n|---|---|---|---|\n';

export function metricsReference(): string {
  const [before, after] = readFileSync(path.join(root, metricsPage), 'utf8').split(head);
  if (after === undefined) fail(`${metricsPage} needs these lines: ${head}`);
  const rows = metricTable.map((row) => {
    const labels = (row.labels ?? []).map((label) => `\`${underscored(label)}\``).join(', ');
    const names = `\`${prometheusName(row)}\`<br>\`${row.name}\``;
    return `| ${names} | ${row.kind} | ${labels} | ${row.description} |\n`;
  });
  return before + head + rows.join('') + after.replace(/^(?:\|.*\n)*/, '');
}
