// Replicas of this version and of the last release stay equal through splits and merges, during
// each of which a process is killed.
// Slow: it loads a release from the history of the repository, and runs three processes.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { usualThresholds } from '../../src/node/replica/state/shortcuts.ts';
import { NodeProcess } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { freeMembers } from '../support/ports.ts';
import { linkPackages, unpackCommit } from '../support/release-files.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import type { Orders } from './upgrades/range-node.ts';
import { lastRelease } from './upgrades/releases.ts';

const nodeIds = ['a', 'b', 'c'];
/** Many sessions change the way of a split only in memory. SQLite needs a few batches of rows. */
const keyCounts = { memory: usualThresholds.quickSessionsMax + 500, database: 1_200 };

async function ask<Order extends keyof Orders>(
  node: NodeProcess,
  ...order: [Order, ...Parameters<Orders[Order]>]
): Promise<unknown> {
  node.child.send(order);
  return (await node.message<{ result: unknown }>()).result;
}

for (const name of ['memory', 'database'] as const)
  test(`replicas of two releases stay equal through splits and merges with kills: ${name}`, async (t) => {
    const keys = Array.from({ length: keyCounts[name] }, (_, at) => at);
    const directory = temporaryDirectory(t);
    const released = join(directory, 'released');
    mkdirSync(released);
    unpackCommit(lastRelease, released);
    linkPackages(lastRelease, released);
    const members = JSON.stringify(await freeMembers(nodeIds));
    const flagsOf = (nodeId: string, from: string) => [
      from,
      nodeId,
      join(directory, nodeId),
      members,
    ];
    const program = join(import.meta.dirname, 'upgrades/range-node.ts');
    const nodes = nodeIds.map((nodeId) => {
      const flags = flagsOf(nodeId, nodeId === 'c' ? released : root);
      return new NodeProcess([program], { t, flags, ipc: true });
    });
    const [a, b, c] = nodes as [NodeProcess, NodeProcess, NodeProcess];
    await Promise.all(nodes.map((node) => node.message()));
    assert.deepEqual(await ask(a, 'add', name, keys), [1]);

    // The node `a` always runs this version. The others change releases, so that each release
    // continues a change that the other has begun, and one node always runs the earlier one.
    const rounds = [
      { victim: c, delayMs: 0, release: released },
      { victim: b, delayMs: 20, release: released },
      { victim: c, delayMs: 100, release: root },
      { victim: b, delayMs: 100, release: released },
      { victim: c, delayMs: 150, release: released },
    ];
    for (const [round, { victim, delayMs, release }] of rounds.entries()) {
      await ask(victim, 'dieAfterMove', delayMs);
      const changing = ask(a, 'change', name);
      assert.equal(await victim.exited, 'SIGKILL', victim.stderr);
      victim.restart({ flags: flagsOf(victim === b ? 'b' : 'c', release) });
      await Promise.all([changing, victim.message()]);

      // Only a leader looks a key up, so the nodes take turns.
      const leaderId = nodeIds[round % nodeIds.length] ?? '';
      const rows = await ask(a, 'rows', name);
      for (const node of nodes) assert.deepEqual(await ask(node, 'rows', name), rows);
      const handOver = () =>
        Promise.all(nodes.map((node) => ask(node, 'handOver', name, leaderId)));
      await until(`${leaderId} leads`, async () => (await handOver()).every(Boolean), 200);
      const added = [keys.length + round];
      const repeated = keys.filter((at) => at % 20 === round);
      assert.deepEqual(await ask(a, 'add', name, [...repeated, ...added]), [1]);
      assert.equal((rows as number[])[0], keys.length + round);

      const expected = round % 2 === 0 ? ['abc', 'abc'] : ['abc'];
      const groups = await until('all three nodes are compared', async () => {
        const found = (await ask(a, 'verify', name)) as string[];
        return found.every((each) => each.replaceAll(',', '').length === 3) && found;
      });
      assert.deepEqual(groups, expected);
    }
    assert.doesNotMatch(nodes.map(({ output }) => output).join(''), /replica-stopped/);
  });
