// The metrics of the process come from single modules of the Prometheus client, which an update of
// it may move or rename.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { metricsAnswer } from './exposition.ts';

test('a scrape has the usual metrics of a Node.js process', async () => {
  const text = new TextDecoder().decode((await metricsAnswer([])).body as Uint8Array);
  const sampleOf = (name: string): number =>
    Number(new RegExp(`^${name}(?:{.*})? (.*)`, 'm').exec(text)?.[1]);
  const names = [
    'process_cpu_user_seconds_total',
    'process_cpu_seconds_total',
    'process_start_time_seconds',
    'process_resident_memory_bytes',
    'nodejs_heap_size_used_bytes',
    'nodejs_external_memory_bytes',
    'nodejs_version_info',
    ...(process.platform === 'linux' ? ['process_open_fds', 'process_max_fds'] : []),
  ];
  for (const name of names) assert.ok(sampleOf(name) > 0, name);
  assert.ok(sampleOf('process_cpu_system_seconds_total') <= process.cpuUsage().system / 1e6);
  assert.match(text, /^# TYPE nodejs_gc_duration_seconds histogram$/m);
});
