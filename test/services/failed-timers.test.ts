// A timer has no caller, so the node tells of its failure.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { timerLogLimits } from '../../src/services/service/failed-timers.ts';
import { nodeCluster } from '../support/node-cluster.ts';

const sweeper = defineMachine({
  initial: () => ({}),
  commands: {
    plan(_state, reasons: string[], { setTimer }) {
      for (const [at, reason] of reasons.entries())
        setTimer(`${at}`, { afterMs: 10 }, 'sweep', reason);
    },
    sweep(_state, reason: string, { refuse }) {
      if (reason === 'PAID') return refuse(reason);
      throw new Error(reason);
    },
  },
});

test('a timer that throws or is refused is logged, but not thousands of times, and one that throws is a finding', async () => {
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: sweeper } });
  await cluster.openAll();
  const node = cluster.node('a');
  const { plan, sweep } = node.service(sweeper);
  const logged = () => cluster.seat('a').observed.filter(({ name }) => name.startsWith('timer-'));
  await cluster.driveFailure(sweep('it has a caller'));
  await cluster.drive(plan(['no customer', 'no customer', 'PAID']));
  await cluster.run(100);
  assert.deepEqual(
    logged().map(({ level, name, fields: { command, id, error, refusal } }) =>
      [level, name, command, id, error ?? refusal].join(),
    ),
    ['warn,timer-failed,sweep,0,Error: no customer', 'info,timer-refused,sweep,2,PAID'],
  );
  const [finding] = (await cluster.drive(node.explain())).findings;
  assert.equal(finding?.cause, 'timer-failed');
  assert.match(finding.evidence.join(), /2 times, last sweep at index \d+: Error: no customer/);
  await cluster.drive(plan(Array.from({ length: 20 }, (_, at) => `order ${at}`)));
  await cluster.run(100);
  assert.equal(logged().length, timerLogLimits.textsMax);
});
