// Runs examples/replicated-log.ts of an installed package on three processes, kills the leader, and
// checks that writes go on and that every node prints every acknowledged entry.

import assert from 'node:assert/strict';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { messageOf } from '../../src/base/thrown.ts';
import { NodeProcess } from './node-process.ts';
import { withFreePorts } from './pages.ts';
import { until } from './until.ts';
import { unexpectedAtEnd } from './warnings.ts';

/** Each log store with each transport, and the other discoveries. */
export const failoverFlags: readonly string[] = [
  ...['segment', 'rocksdb', 'sqlite', 'memory'].flatMap((wal) =>
    ['socket', 'grpc', 'rest'].map((transport) => `--wal ${wal} --transport ${transport}`),
  ),
  '--discovery dynamic',
  '--discovery multicast',
];

type Run = NodeProcess & { readonly name: string };

/** @returns what went wrong, with all that the processes have printed */
export async function failoverProblem(project: string, flags: string): Promise<string | undefined> {
  const example = path.join(project, 'node_modules/kommander/examples/replicated-log.ts');
  writeFileSync(path.join(project, 'log.ts'), await withFreePorts(readFileSync(example, 'utf8')));
  const runs: Run[] = [];
  const start = (nodeId: string): Run => {
    const parameters = ['log.ts', '--node', nodeId, ...flags.split(' ')];
    const node = new NodeProcess(parameters, { command: [process.execPath], cwd: project });
    const run = Object.assign(node, { name: nodeId });
    runs.push(run);
    return run;
  };
  try {
    await checkFailover(start, { isDurable: !flags.includes('memory') });
    return undefined;
  } catch (error) {
    return [messageOf(error), ...runs.map(({ stdout, stderr }) => stdout + stderr)].join('\n');
  } finally {
    await Promise.all(runs.map((run) => run[Symbol.asyncDispose]()));
    rmSync(path.join(project, '.kommander'), { recursive: true, force: true });
  }
}

async function checkFailover(
  start: (nodeId: string) => Run,
  { isDurable }: { readonly isDurable: boolean },
): Promise<void> {
  const first = ['a', 'b', 'c'].map(start);
  await until(() => first.some((run) => writesOf(run).length >= 2));
  const lastOf = (runs: readonly Run[]): number => Math.max(...runs.flatMap(writesOf));
  const leader = first.find((run) => writesOf(run).includes(lastOf(first)));
  assert.ok(leader);
  await leader.end('SIGKILL');

  const others = first.filter((run) => run !== leader);
  await until(() => lastOf(others) > lastOf([leader]));
  const acknowledged = first.flatMap((run) => writesOf(run).map((index) => ({ index, run })));
  const lastIndex = lastOf(others);
  const running = isDurable ? [...others, start(leader.name)] : others;
  await until(() => running.every((run) => entriesOf(run).some(({ index }) => index >= lastIndex)));

  const [log = [], ...copies] = running.map((run) =>
    entriesOf(run).filter(({ index }) => index <= lastIndex),
  );
  for (const copy of copies) assert.deepEqual(copy, log);
  for (const { index, run } of acknowledged)
    assert.equal(log.find((entry) => entry.index === index)?.text, `hello from ${run.name}`);
  const timestamps = log.map(({ timestamp }) => timestamp);
  assert.deepEqual(timestamps, [...new Set(timestamps)].sort(), 'the timestamps rise');

  for (const { child } of running) child.kill('SIGTERM');
  await until(() => running.every(({ hasEnded }) => hasEnded));
  for (const { child } of running) assert.equal(child.exitCode, 0);
  const logged = [leader, ...running].flatMap(({ stderr }) => stderr.split('\n').filter(Boolean));
  const events = logged.map((line) => line.replace(/^kommander . /, ''));
  assert.deepEqual(unexpectedAtEnd(undefined, events), []);
}

function writesOf({ stdout }: Run): number[] {
  return [...stdout.matchAll(/ leads, and wrote (\d+)\n/g)].map(([, index]) => Number(index));
}

function entriesOf({ stdout }: Run): { index: number; timestamp: string; text: string }[] {
  return [...stdout.matchAll(/^. has (\d+) (\S+) (.*)\n/gm)].map(
    ([, index, timestamp = '', text = '']) => ({ index: Number(index), timestamp, text }),
  );
}
