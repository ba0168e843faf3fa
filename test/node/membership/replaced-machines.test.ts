// Five real processes in network namespaces replace all their machines twice, under load, while
// links lose packets, work in one direction only, or flap, and the processes stall.
// Slow: it takes about five minutes.
// Alone: its servers are processes, and it takes long.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { must } from '../../../src/base/assert.ts';
import { type Random, seededRandom } from '../../../src/base/random.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { ReplacedNodeOptions, ReplacedNodeReport } from '../../fixtures/replaced-node.ts';
import { type Namespace, networkNamespaces } from '../../support/network-namespaces.ts';
import { NodeProcess } from '../../support/node-process.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { onlyInSoak, testSeed } from '../../support/test-size.ts';

const fixture = fileURLToPath(new URL('../../fixtures/replaced-node.ts', import.meta.url));
const groupSize = 5;
const partitions = 4;

interface Machine {
  readonly nodeId: string;
  readonly namespace: Namespace;
  readonly node: NodeProcess;
  readonly reports: Map<ReplacedNodeReport['kind'], ReplacedNodeReport>;
}

interface Group {
  readonly t: TestContext;
  readonly directory: string;
  readonly freeNamespaces: Namespace[];
  /** The oldest first. */
  readonly machines: Machine[];
  readonly acknowledged: string[];
  launchCount: number;
  isDisturbed: boolean;
}

function launch(group: Group): Machine {
  const namespace = must(group.freeNamespaces.shift(), 'an address is free');
  const nodeId = `node-${++group.launchCount}`;
  const options: ReplacedNodeOptions = {
    nodeId,
    address: must(namespace.ipv4[0], 'a machine has an address'),
    data: join(group.directory, nodeId),
    partitions,
    isFirst: group.launchCount <= groupSize,
  };
  const setting = { t: group.t, command: [...namespace.command, process.execPath], ipc: true };
  const node = new NodeProcess([fixture, JSON.stringify(options)], setting);
  const machine: Machine = { nodeId, namespace, node, reports: new Map() };
  node.child.on('message', (said: ReplacedNodeReport) => {
    machine.reports.set(said.kind, said);
    if (said.kind === 'written') group.acknowledged.push(said.text);
  });
  group.machines.push(machine);
  return machine;
}

function reportOf({ nodeId, node, reports }: Machine, kind: ReplacedNodeReport['kind']) {
  return node.until(`${nodeId} reports: ${kind}`, () => reports.get(kind));
}

async function terminateOldest(group: Group, signal: NodeJS.Signals): Promise<void> {
  const { nodeId, node, namespace } = must(group.machines[0], 'the group has machines');
  assert.ok(!node.hasEnded, `${nodeId} has ended by itself`);
  await node.end(signal);
  group.machines.shift();
  group.freeNamespaces.push(namespace);
}

async function dropPackets({ namespace }: Machine, match: string, forMs: number): Promise<void> {
  namespace.run('nft add table inet faults');
  namespace.run('nft add chain inet faults input { type filter hook input priority 0 ; }');
  namespace.run(`nft add rule inet faults input ${match} drop`);
  await sleep(forMs);
  namespace.run('nft delete table inet faults');
}

async function stall(machines: readonly Machine[], forMs: number): Promise<void> {
  for (const { node } of machines) node.child.kill('SIGSTOP');
  await sleep(forMs);
  for (const { node } of machines) node.child.kill('SIGCONT');
}

const faults: Record<string, (one: Machine, all: Machine[], forMs: number) => Promise<void>> = {
  lossy: (one, _, forMs) => dropPackets(one, 'numgen random mod 100 < 25', forMs),
  deaf: (one, _, forMs) => dropPackets(one, 'iifname eth0', forMs),
  'one-way': (one, all, forMs) =>
    dropPackets(one, `ip saddr ${all.find((each) => each !== one)?.namespace.ipv4[0]}`, forMs),
  async flapping({ namespace }, _, forMs) {
    for (let count = 0; count < forMs / 1_500; count++) {
      namespace.setPlugged(0, false);
      await sleep(1_000);
      namespace.setPlugged(0, true);
      await sleep(500);
    }
  },
  'one stalls': (one, _, forMs) => stall([one], forMs),
  'all stall': (_, all) => stall(all, 9_000),
};

/** Starts one fault after the other, each kind in turn. @returns their number */
async function disturb(group: Group, random: Random): Promise<number> {
  const kinds = Object.values(faults);
  let count = 0;
  for (; group.isDisturbed; count++) {
    const fault = must(kinds[count % kinds.length], 'there are faults');
    await fault(oneOf(random, group.machines), [...group.machines], 2_000 + random.below(6_000));
    await sleep(random.below(3_000));
  }
  return count;
}

/** As a platform does it: the next machine is replaced when the last new one is ready. */
async function replaceAll(group: Group, random: Random): Promise<void> {
  for (let count = 0; count < groupSize; count++) {
    const signal = group.launchCount % 2 === 0 ? 'SIGTERM' : 'SIGKILL';
    const isLaunchedFirst = random.below(2) === 0;
    if (!isLaunchedFirst) await terminateOldest(group, signal);
    await reportOf(launch(group), 'ready');
    if (isLaunchedFirst) await terminateOldest(group, signal);
  }
}

const options = { ...onlyInSoak, timeout: 1_800_000 };

test('all machines are replaced twice among faults, and no write is lost', options, async (t) => {
  const namespaces = networkNamespaces(t, { machines: groupSize + 2, programs: ['nft'] });
  if (namespaces === undefined) return;
  const group: Group = {
    t,
    directory: temporaryDirectory(t),
    freeNamespaces: [...namespaces],
    machines: [],
    acknowledged: [],
    launchCount: 0,
    isDisturbed: true,
  };
  const { machines, acknowledged } = group;
  for (let count = 0; count < groupSize; count++) launch(group);
  for (const machine of machines) await reportOf(machine, 'ready');

  const disturbed = disturb(group, seededRandom(testSeed));
  const random = seededRandom(testSeed + 1);
  try {
    await replaceAll(group, random);
    await replaceAll(group, random);
  } finally {
    group.isDisturbed = false;
    await disturbed;
  }
  assert.ok((await disturbed) >= Object.keys(faults).length, 'every kind of fault has struck');

  for (const machine of machines) {
    await reportOf(machine, 'written');
    machine.node.child.send('stop writing');
  }
  for (const machine of machines) await reportOf(machine, 'quiet');
  for (const machine of machines) {
    machine.node.child.send('state');
    const state = await reportOf(machine, 'state');
    assert.ok(state?.kind === 'state');
    const stored = new Set(state.texts);
    assert.equal(stored.size, state.texts.length, 'no write has taken effect twice');
    assert.deepEqual(
      acknowledged.filter((text) => !stored.has(text)),
      [],
    );
    assert.ok(state.voters.every((voters) => voters.length === 3));
  }
  t.diagnostic(`${acknowledged.length} writes, ${await disturbed} faults, seed ${testSeed}`);
});
