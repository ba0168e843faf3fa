// A rolling upgrade from the last release, on five real nodes under load, whose members change by
// themselves meanwhile.
// Slow: restarts of real processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { type NodeProcess, openProcesses, serveProcess } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { assertStored, beginLoad } from './upgrades/load.ts';
import { checkOut, lastRelease } from './upgrades/releases.ts';

const nodeIds = ['a', 'b', 'c', 'd', 'e'];
const withVoters = ['--voters', '3'];
const withBalancer = ['--replication-factor', '3'];

/** The voters of each partition of keys. */
async function votersOf({ url }: NodeProcess): Promise<string[]> {
  const { partitions } = (await (await fetch(`${url}/v1/partitions`)).json()) as {
    partitions: { partition: number; voters: string[] }[];
  };
  return partitions.flatMap(({ partition, voters }) => (partition > 0 ? voters.join('') : []));
}

function awaitThreeVoters(node: NodeProcess): Promise<void> {
  const hasThree = async () => {
    const voters = await votersOf(node);
    return voters.every((each) => each.length === 3) || new Error(voters.join());
  };
  return until('each partition has three voters', hasThree, 500);
}

for (const flags of [withVoters, withBalancer]) {
  test(`a cluster of the last release with ${flags[0]} is upgraded in place`, async (t) => {
    const directory = temporaryDirectory(t);
    const [earlier, present] = [checkOut(directory, lastRelease), checkOut(directory)];
    const directoryOf = (nodeId: string) => join(directory, nodeId);
    const nodes = [...(await openProcesses(t, nodeIds, { flags, entry: earlier, directoryOf }))];
    const [first] = nodes as [NodeProcess];
    await awaitThreeVoters(first);
    const urls = nodes.map(({ url }) => url);
    const load = beginLoad(urls, { writers: 2, thinkMs: 100 });
    t.after(() => load.end());

    for (const [at, node] of nodes.entries()) {
      await allReady(nodes);
      assert.equal(await node.end('SIGTERM'), 0);
      const http = new URL(node.url).host;
      nodes[at] = serveProcess(node.nodeId, http, node.flags.slice(4), { t, entry: present });
    }
    await allReady(nodes);
    await awaitThreeVoters(first);
    await load.end();
    assert.ok(load.acknowledged.length > 0);
    for (const url of urls) await assertStored(url, load.acknowledged);
  });
}
