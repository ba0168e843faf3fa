// Nodes of the last release and of today run workflows and queues side by side with equal states.
// Slow: it loads a second release.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type * as library from '../../src/index.ts';
import type * as recipes from '../../src/recipes/index.ts';
import type * as workflows from '../../src/workflows/index.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { linkPackages, unpackCommit } from '../support/release-files.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { lastRelease } from './upgrades/releases.ts';

type Release = typeof library & typeof recipes & typeof workflows;

const wait = { timeoutMs: 60_000 };
const heapLimitBytes = 1_000_000_000;

async function loadRelease(directory: string): Promise<Release> {
  const files = ['index.ts', 'recipes/index.ts', 'workflows/index.ts'];
  const modules = files.map((file) => import(pathToFileURL(join(directory, 'src', file)).href));
  return Object.assign({}, ...((await Promise.all(modules)) as object[])) as Release;
}

test('workflows and queues run beside the last release, and after its upgrade (slow)', async (t) => {
  const nodes = new Map<string, library.KommanderNode>();
  t.after(() => Promise.all([...nodes.values()].map((node) => node.close())));
  const directory = temporaryDirectory(t);
  const files = join(directory, 'released');
  mkdirSync(files);
  unpackCommit(lastRelease, files);
  linkPackages(lastRelease, files);
  const [released, present] = [await loadRelease(files), await loadRelease(root)];
  const [portA, portB] = await freePorts(2);
  const members = { a: `127.0.0.1:${portA}`, b: `127.0.0.1:${portB}` };
  const heapShares = { a: 0.1, b: 0.1 };
  async function start(nodeId: 'a' | 'b', { openNode, recipeMachine, workflowMachine }: Release) {
    await nodes.get(nodeId)?.close();
    const read = () => ({
      ...{ heapBytes: heapShares[nodeId] * heapLimitBytes, heapLimitBytes },
      ...{ residentBytes: 0, residentLimitBytes: heapLimitBytes },
    });
    const machines = { recipes: recipeMachine, workflows: workflowMachine };
    const data = join(directory, nodeId);
    const options = { nodeId, members, data, machines, memoryGauge: { read }, logger() {} };
    const node = await openNode(options);
    nodes.set(nodeId, node);
    return node;
  }
  const [node, old] = await Promise.all([start('a', present), start('b', released)]);
  const [flows, tools] = [present.openWorkflows(node), present.openRecipes(node)];
  const versions = (): number[] =>
    node
      .status()
      .partitions.flatMap((each) => each.machineVersion ?? [])
      .sort((one, other) => one - other);
  const queue = tools.queue('videos', { leaseMs: 1_000 });
  const idle = present.defineWorkflow('idle', async () => 1);

  /** Stops a worker while all jobs run, or those that it may take. */
  async function deploy(): Promise<void> {
    const worker = queue.work(() => new Promise(() => {}), { concurrency: 3, attempts: 100 });
    await until('jobs run', async () => (await queue.counts()).taken > 0);
    await worker.stop({ timeoutMs: 1_500 });
    await until('the lease ends', async () => (await queue.counts()).taken === 0);
  }

  flows.work([idle], { onError() {} });
  await flows.run(idle, undefined, wait);
  await Promise.all([1, 2, 3].map((video) => queue.push(video, wait)));
  for (const leader of ['a', 'b', 'a']) {
    for (const id of node.partitionIds()) await node.transferLeadership(id, leader, wait);
    await deploy();
  }
  const last = queue.work(() => new Promise(() => {}), { concurrency: 3, attempts: 100 });
  await until('the stalled jobs have switched the recipes', () => versions().join() === '4,7');
  await last.stop({ timeoutMs: 1 });
  for (const id of node.partitionIds().slice(1))
    assert.equal((await node.verify(id, wait)).outcome, 'equal');

  // Each learns that the other is full.
  for (const [nodeId, service] of [
    ['a', old.service(released.workflowMachine)],
    ['b', node.service(present.workflowMachine)],
  ] as const) {
    const isRefused = (): Promise<boolean> =>
      service.start({ workflow: 'idle', id: 'probe' }).then(
        () => setTimeout(50, false),
        (error: unknown) => (error as { code: string }).code === 'MEMORY_FULL',
      );
    heapShares[nodeId] = 0.83;
    await until('starts are refused', isRefused);
    heapShares[nodeId] = 0.1;
    await until('starts are accepted', async () => !(await isRefused()));
  }

  assert.equal(versions().join(), '4,7');
  await start('b', present);
  assert.equal(await flows.run(idle, undefined, wait), 1);
  await flows.close({ timeoutMs: 0 });
  await node.close();
});
