// The order of the turns that sides take, and the figures of several runs, on sides that pretend.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { measureCase, type Result, type Side } from '../../benchmarks/support/turns.ts';
import { markdownTables, rowsOf } from '../../benchmarks/support/turns-report.ts';

test('a case warms up with its own calls, and a late write to disk counts for its round', async () => {
  const turns: string[] = [];
  const sideOf = (name: string): Side => ({
    name,
    async round({ load, count, ms }) {
      turns.push(`${name} ${load} ${count} ${ms}`);
      return { count, ms, callersCpuMs: 0 };
    },
    cpuMs: async () => 0,
    // It writes during the turns of the other side too.
    diskBytes: () => turns.length,
  });
  const schedule = { warmUpCalls: 3_000, warmUpMs: 0, roundMs: 50, roundCount: 2, runCount: 1 };
  const sides = ['a', 'b'].map(sideOf);
  const results = await measureCase({ inFlight: 1, loads: ['push'], sides }, schedule);
  assert.deepEqual(turns, [
    ...'ababab'.split('').map((name) => `${name} push 1000 0`),
    ...'abba'.split('').map((name) => `${name} push 1 50`),
  ]);
  assert.deepEqual(
    results.map(({ diskBytes }) => diskBytes),
    [10, 9],
  );
});

test('rates and ratios are the median of the runs, not of all rounds, nor the best', () => {
  const resultOf = (side: string, counts: number[]): Result => {
    const costs = { ms: 1_000, cpuMs: 1, callersCpuMs: 1, othersCores: 0 };
    const rounds = counts.map((count) => ({ count, ...costs }));
    const rest = { load: 'write', inFlight: 1, diskBytes: 0, hasNewLeader: false };
    return { side, rounds, warmUps: rounds.slice(0, 1), ...rest };
  };
  const runs = [
    [resultOf('peer', [100, 100, 100]), resultOf('ours', [10, 200, 900])],
    [resultOf('peer', [100, 100, 100]), resultOf('ours', [30, 300, 900])],
    [resultOf('peer', [50, 50, 50]), resultOf('ours', [800, 800, 800])],
  ];
  const rows = rowsOf(runs, ({ load }) => [{ side: 'peer', load }]);
  const tables = markdownTables(rows, { peer: 'Peer', ours: 'Ours' });
  assert.match(tables, /\| write \| 1 \| 100 \| 300 \(3\) \|\n.*\| write \| 1 \| 100 \| 30 \|$/s);
});
