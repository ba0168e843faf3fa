// The steps of docs/operate/upgrade.md for the releases that can lose writes while members change,
// on five real nodes under load: no member changes until the last node is upgraded.
// Slow: two rounds of restarts of real processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { type NodeProcess, openProcesses, serveProcess } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { assertStored, beginLoad } from './upgrades/load.ts';
import { checkOut } from './upgrades/releases.ts';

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

for (const { commit, before = [], after = [] } of [
  { commit: '7c0c24c', after: withVoters },
  { commit: 'ead77db', after: withBalancer },
  { commit: 'ead77db', before: withVoters },
  { commit: 'ead77db', before: withBalancer },
]) {
  const use = before.length > 0 ? `keeps ${before[0]}` : `then gets ${after[0]}`;
  test(`a cluster of ${commit} is upgraded in place, and ${use}`, async (t) => {
    const directory = temporaryDirectory(t);
    const [earlier, present] = [checkOut(directory, commit), checkOut(directory)];
    const directoryOf = (nodeId: string) => join(directory, nodeId);
    const nodes = [
      ...(await openProcesses(t, nodeIds, { flags: before, entry: earlier, directoryOf })),
    ];
    const [first] = nodes as [NodeProcess];
    if (before.length > 0) await awaitThreeVoters(first);
    const voters = await votersOf(first);
    const urls = nodes.map(({ url }) => url);
    const load = beginLoad(urls, { writers: 2, thinkMs: 100, wantsSessions: true });
    t.after(() => load.end());

    async function restartEach(more: readonly string[]): Promise<void> {
      const inTurn = [...nodes.entries()].sort(
        ([, a], [, b]) => Number(a.hasEnded) - Number(b.hasEnded),
      );
      for (const [at, node] of inTurn) {
        await allReady(nodes.filter(({ hasEnded }) => !hasEnded));
        if (!node.hasEnded) assert.equal(await node.end('SIGTERM'), 0);
        const flags = [...node.flags.slice(4), ...more];
        const http = new URL(node.url).host;
        nodes[at] = serveProcess(node.nodeId, http, flags, { t, entry: present });
      }
      await allReady(nodes);
    }

    // A voter that stops would give its vote to a standby.
    for (const node of before === withVoters ? nodes : [])
      if (!voters[0]?.includes(node.nodeId)) assert.equal(await node.end('SIGTERM'), 0);
    await restartEach([]);
    assert.deepEqual(await votersOf(first), voters);
    if (after.length > 0) await restartEach(after);
    await awaitThreeVoters(first);
    await load.end();
    assert.ok(load.acknowledged.length > 0);
    for (const url of urls) await assertStored(url, load.acknowledged);
  });
}
