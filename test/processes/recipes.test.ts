// A schedule, a queue, a lock and a registry of services on real ports and disks, while the leader
// is killed during its work.
// Slow: it waits for real seconds.

import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { test } from 'node:test';
import { openNode } from '../../src/index.ts';
import {
  openRecipes,
  type RunningJob,
  recipeMachine,
  type ScheduleRun,
} from '../../src/recipes/index.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

test('the run and the jobs of a killed leader are repeated, and it loses its lock and its entry', async (t) => {
  const directory = temporaryDirectory(t);
  const ports = await freePorts(3);
  const members = Object.fromEntries(
    ['a', 'b', 'c'].map((id, at) => [id, `127.0.0.1:${ports[at]}`]),
  );
  const optionsOf = (nodeId: string) => ({ nodeId, members, data: join(directory, nodeId) });
  const program = new URL('../fixtures/scheduling-node.ts', import.meta.url);
  const leader = fork(program, [JSON.stringify(optionsOf('a'))], { execArgv: [] });
  t.after(() => leader.kill('SIGKILL'));
  const hanging = once(leader, 'message') as Promise<[ScheduleRun]>;
  const open = (id: string) =>
    openNode({ ...optionsOf(id), stateMachine: recipeMachine, logger() {} });
  const nodes = await Promise.all([open('b'), open('c')]);
  await using b = nodes[0];
  await using c = nodes[1];
  await using onB = openRecipes(b);
  await using onC = openRecipes(c);
  await onB.map('services').keepAlive('b', 'here', { ttlMs: 60_000 });

  const [first] = await hanging;
  const runs: Pick<ScheduleRun, 'dueMs' | 'attempt' | 'token'>[] = [];
  for (const recipes of [onB, onC])
    recipes.schedule('tick', '* * * * * *', (run) => runs.push(run));
  const holder = await onB.lock('door').holder();
  leader.kill('SIGKILL');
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
