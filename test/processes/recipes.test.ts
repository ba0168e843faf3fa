// A schedule, a queue, a lock and a registry of services on real ports and disks, while the leader
// is killed during its work.
// Slow: it waits for real seconds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import {
  openRecipes,
  type RunningJob,
  recipeMachine,
  type ScheduleRun,
} from '../../src/recipes/index.ts';
import { NodeProcess } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { realNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

test('the run and the jobs of a killed leader are repeated, and it loses its lock and its entry', async (t) => {
  await using nodes = await realNodes(['a', 'b', 'c']);
  const options = JSON.stringify({ nodeId: 'a', members: nodes.members, data: nodes.at('a') });
  const program = fileURLToPath(new URL('../fixtures/scheduling-node.ts', import.meta.url));
  await using leader = new NodeProcess([program, options], { t, ipc: true });
  const hanging = leader.message<ScheduleRun>();
  const open = (id: string) => nodes.open(id, { stateMachine: recipeMachine });
  const [b, c] = await Promise.all([open('b'), open('c')]);
  await allReady([{ node: b }, { node: c }]);
  await using onB = openRecipes(b);
  await using onC = openRecipes(c);
  await onB.map('services').keepAlive('b', 'here', { ttlMs: 60_000 });

  const first = await hanging;
  const runs: Pick<ScheduleRun, 'dueMs' | 'attempt' | 'token'>[] = [];
  for (const recipes of [onB, onC])
    recipes.schedule('tick', '* * * * * *', (run) => runs.push(run));
  const holder = await onB.lock('door').holder();
  leader.child.kill('SIGKILL');
  const jobs: RunningJob<number>[] = [];
  for (const recipes of [onB, onC])
    recipes.queue<number>('jobs').work((job) => jobs.push(job), { concurrency: 8, onError() {} });

  await until('three due times have run', () => runs.length >= 3);
  assert.deepEqual(
    runs.slice(0, 3).map(({ dueMs }) => dueMs - first.dueMs),
    [0, 1_000, 2_000],
  );
  assert.ok(runs[0] !== undefined && runs[0].attempt > 1 && runs[0].token > first.token);
  const isEmpty = async () => Object.values(await onB.queue('jobs').counts()).join() === '0,0,0,0';
  await until('all jobs are done', isEmpty);
  assert.deepEqual([jobs.length, new Set(jobs.map(({ value }) => value)).size], [100, 100]);
  assert.ok(jobs.filter(({ attempt }) => attempt > 1).length >= 10);
  assert.equal(holder?.nodeId, 'a');
  assert.ok((await onC.lock('door').run(({ token }) => token)) > holder.token);
  const services = onC.map('services');
  await until('a has left', async () => (await services.get('a')) === undefined);
  assert.equal(await services.get('b'), 'here');
});
