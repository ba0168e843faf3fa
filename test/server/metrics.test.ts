// `GET /metrics`, and the files for Prometheus and Grafana, as promtool judges them.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { prometheusName, underscored } from '../../src/http/operators/metrics/names.ts';
import { metricTable } from '../../src/node/api/metrics/table.ts';
import { findingCauses } from '../../src/node/shared/api/causes.ts';
import { openServerApi } from '../../src/server/api.ts';
import { inDirectory, read, root } from '../support/pages.ts';
import { singleServer } from '../support/real-nodes.ts';

const withPromtool = {
  skip: spawnSync('promtool', ['--version']).status !== 0 && 'promtool is not installed',
};
const alerts = withUnits(read('deploy/prometheus/alerts.yml'));
const dashboard = withUnits(read('deploy/grafana/kommander.json'));

/** The names as a server has them, where a query makes the unit or another part optional. */
function withUnits(text: string): string {
  return text.replaceAll(
    /\{__name__=~\\?"([\w()?]+)\\?"(?:, )?/g,
    (_, name: string) => `${name.replaceAll(/[()?]/g, '')}{`,
  );
}

function promtool(args: readonly string[], input = ''): string {
  const cwd = path.join(root, 'deploy/prometheus');
  const { status, stdout, stderr } = spawnSync('promtool', args, { cwd, input, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

async function scrapeAfterWrite(t: TestContext): Promise<string> {
  const url = await singleServer(t);
  await (await fetch(`${url}/v1/kv/key`, { method: 'PUT', body: 'value' })).text();
  const response = await fetch(`${url}/metrics`);
  assert.equal(response.headers.get('content-type'), 'text/plain; version=0.0.4; charset=utf-8');
  return response.text();
}

test('GET /metrics has the metrics of the node and the process (slow)', async (t) => {
  const page = await scrapeAfterWrite(t);
  assert.match(page, /^kommander_writes_total\{node_id="a"\} 1$/m);
  assert.match(page, /^kommander_write_duration_seconds_bucket\{node_id="a",le="\+Inf"\} 1$/m);
  assert.match(page, /^kommander_write_duration_seconds_count\{node_id="a"\} 1$/m);
  assert.doesNotMatch(page, /NaN|undefined/);

  await t.test('promtool accepts them', withPromtool, () => {
    promtool(['check', 'metrics'], page);
  });
  await t.test('alerts, dashboard and guide name no others', () => {
    const texts = alerts + dashboard + read('docs/operate/monitoring.md');
    for (const name of new Set(texts.match(/\b(?:kommander|process|nodejs)_\w+/g)))
      assert.match(page, new RegExp(`^# TYPE ${name} (?:counter|gauge)$|^${name}\\{`, 'm'));
  });
});

test('a server that has no node yet says so in its metrics', async (t) => {
  const start = { nodeId: 'a', waitReason: undefined, isRefused: false };
  const api = await openServerApi({ listen: '127.0.0.1:0', start });
  t.after(() => api.close());
  const page = await (await fetch(`http://${api.endpoint}/metrics`)).text();
  assert.match(page, /^kommander_findings\{.*cause="node-starting".*\} 1$/m);
});

test('queries use only labels of their metrics, and causes that exist', () => {
  const rules = alerts.split('- alert:').slice(1);
  for (const query of [
    ...rules,
    ...targets().map(({ expr, legendFormat }) => `${expr} ${legendFormat}`),
  ]) {
    const rows = metricTable.filter((row) => query.includes(prometheusName(row)));
    const known = [
      'job',
      'instance',
      'node_id',
      'le',
      ...rows.flatMap(({ labels = [] }) => labels.map(underscored)),
    ];
    const used = query.match(/\w+(?=[=!][=~]?")|(?<=\b(?:by|on) \([\w, ]*|\$labels\.|\{\{)\w+/g);
    assert.deepEqual(
      used?.filter((label) => !known.includes(label)),
      [],
      query,
    );
  }
  const causes = alerts.match(/(?<=cause[=!]~?"[\w|-]*)[\w-]+/g);
  assert.deepEqual(
    causes?.filter((cause) => !findingCauses.some((each) => each === cause)),
    [],
  );
});

test('the alerts are valid, and fire as their tests say (slow)', withPromtool, () => {
  promtool(['check', 'config', 'prometheus.yml']);
  promtool(['check', 'rules', '--lint-fatal', 'alerts.yml']);
  promtool(['test', 'rules', 'alerts.test.yml']);
});

test("queries also find the names of OpenTelemetry's exporter, which have no unit (slow)", async (t) => {
  const rules = read('deploy/prometheus/alerts.yml');
  const queries = targets(read('deploy/grafana/kommander.json')).map(({ expr }) => expr);
  for (const query of [rules.replaceAll(/description: .*/g, ''), ...queries])
    assert.doesNotMatch(query, /kommander_\w+_(?:seconds|bytes)/);
  await t.test('the alerts fire for them too', withPromtool, () =>
    inDirectory(async (directory) => {
      const cases = read('deploy/prometheus/alerts.test.yml');
      const bare = cases.replaceAll(/(series: kommander_\w+)_(?:seconds|bytes)/g, '$1');
      assert.notEqual(bare, cases);
      await writeFile(path.join(directory, 'alerts.yml'), rules);
      await writeFile(path.join(directory, 'test.yml'), bare);
      promtool(['test', 'rules', path.join(directory, 'test.yml')]);
    }),
  );
});

test('every query of the dashboard is valid PromQL', withPromtool, async () => {
  const rules = targets(read('deploy/grafana/kommander.json')).map(({ expr }, at) => ({
    record: `query_${at}`,
    expr: expr.replaceAll('$__rate_interval', '1m'),
  }));
  await inDirectory(async (directory) => {
    const file = path.join(directory, 'rules.json');
    await writeFile(file, JSON.stringify({ groups: [{ name: 'dashboard', rules }] }));
    const queryCount = dashboard.match(/"expr"/g)?.length;
    assert.match(promtool(['check', 'rules', file]), new RegExp(` ${queryCount} rules found`));
  });
});

interface Target {
  readonly expr: string;
  readonly legendFormat?: string;
}

function targets(json = dashboard): Target[] {
  const { panels } = JSON.parse(json) as { panels: { targets?: Target[] }[] };
  return panels.flatMap((panel) => panel.targets ?? []);
}
