// A copy that is restored with `readOnly` keeps the state of its cut, whatever the program that
// opens it does. The same program on an ordinary restore shows that there was something to do.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { z } from 'zod';
import { command, defineMachine, query, restoreBackup } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { membersOf } from '../support/backups.ts';
import { type MemoryStore, memoryStore } from '../support/memory-store.ts';
import { namedCluster } from '../support/named-cluster.ts';
import { codeOf, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { inHundredths, secondWith, v1 } from '../support/versioned-machines.ts';

const pace = { tickMs: 100, electionTicks: 5 };
const byKey = { input: z.string(), key: (key: string) => key };

const shop = defineMachine({
  name: 'shop',
  initial: () => new Map<string, number>(),
  keyed: true,
  events: { ordered: z.string() },
  commands: {
    order: command(byKey, (counts, key, context) => {
      counts.set(key, 1);
      context.emit('ordered', key);
      context.setTimer('clean', { afterMs: 3_000 }, 'clean', key);
    }),
    clean: command(byKey, (counts, key) => void counts.delete(key)),
    /** Keeps a message under way at every cut. */
    echo: command(byKey, (counts, key, context): void => {
      counts.set(key, (counts.get(key) ?? 0) + 1);
      context.send(shop.commands.echo, key);
    }),
  },
  queries: { count: query(byKey, (counts, key) => counts.get(key)) },
});
const builtIn = { shop, recipes: recipeMachine, workflows: workflowMachine };
const v2 = secondWith(inHundredths);

/** A backup in which a timer, a message, an event, a job, a schedule and a run are waiting. */
async function busyBackup(): Promise<MemoryStore> {
  const to = memoryStore();
  const settings = { ...pace, machines: { ...builtIn, tally: v1 }, backup: { to } };
  await using cluster = await namedCluster(settings, { nodes: 1, partitions: 1 });
  const node = cluster.node('a');
  const [recipes, flows] = [openRecipes(node), openWorkflows(node)];
  await cluster.drive(node.service(v1).add({ key: 'k' }));
  await cluster.drive(recipes.queue('mails').push('hello'));
  const schedule = recipes.schedule('report', '* * * * * *', () => {});
  await cluster.drive(schedule.status());
  await cluster.drive(schedule.stop());
  await cluster.drive(flows.start('ship', 1, { id: 'run' }));
  await cluster.drive(node.service(shop).order('cart'));
  cluster.seat('a').disk.latencyMs = 100;
  await cluster.drive(node.service(shop).echo('echoes'));
  await cluster.run(1_200);
  const objects = new Map(to.objects);
  await cluster.drive(Promise.all([recipes.close(), flows.close()]));
  return memoryStore(undefined, objects);
}

async function restored(from: MemoryStore, readOnly: boolean): Promise<NodeCluster> {
  const settings = { ...pace, machines: { ...builtIn, tally: v2 } };
  const copy = nodeCluster({ seed: 2, nodes: 1, partitions: 1, machine: undefined, settings });
  const { disk } = copy.seat('a');
  const wal = disk.attach(systemClock);
  await restoreBackup({ from, readOnly, wal, nodeId: 'a', members: membersOf(copy) });
  disk.latencyMs = 100;
  await copy.open('a');
  return copy;
}

/** Runs a program with every kind of worker, and names what has acted. */
async function actorsOn(copy: NodeCluster): Promise<string[]> {
  const node = copy.node('a');
  const acted = new Set<string>();
  const act = (name: string) => (): void => void acted.add(name);
  const quiet = { onError: () => {} };
  const ending = new AbortController();
  const [recipes, flows] = [openRecipes(node), openWorkflows(node)];
  const count = (key: string) => copy.drive(node.service(shop).count(key));
  const echoes = await count('echoes');
  const consumer = { ...quiet, consumer: 'mails', from: 'oldest', signal: ending.signal } as const;
  const consuming = node.consume(shop, act('consumer'), consumer);
  recipes.queue('mails').work(act('job'), quiet);
  recipes.schedule('report', '* * * * * *', act('schedule'), quiet);
  flows.work([defineWorkflow('ship', (flow) => flow.step('pack', act('step')))], quiet);
  await copy.run(10_000);
  if ((await count('cart')) !== 1) acted.add('timer');
  if ((await count('echoes')) !== echoes) acted.add('message');
  const tally = node.status().partitions.find(({ machine }) => machine === 'tally');
  if (tally?.machineVersion !== 1) acted.add('migration');
  ending.abort();
  await copy.drive(Promise.all([consuming, recipes.close(), flows.close()]));
  return [...acted].sort();
}

test('members that were restored differently say so when they refuse each other (slow)', async () => {
  const from = await busyBackup();
  const settings = { ...pace, machines: { ...builtIn, tally: v1 } };
  await using cluster = nodeCluster({ nodes: 2, partitions: 1, machine: undefined, settings });
  for (const { nodeId, disk } of cluster.seats.values()) {
    const [wal, members] = [disk.attach(systemClock), membersOf(cluster)];
    await restoreBackup({ from, readOnly: nodeId === 'b', wal, nodeId, members });
    await cluster.open(nodeId);
  }
  await cluster.run(3_000);
  const told = inspect(cluster.seat('a').observed, { depth: 4 });
  assert.match(told, /restored read-only from the recovery point of about 2026-.*the same --at/);
});

test('nothing acts on a read-only copy, and everything on an ordinary one (slow)', async () => {
  const from = await busyBackup();
  await using ordinary = await restored(from, false);
  const all = ['consumer', 'job', 'message', 'migration', 'schedule', 'step', 'timer'];
  assert.deepEqual(await actorsOn(ordinary), all);
  assert.equal(ordinary.node('a').status().readOnly, undefined);

  await using copy = await restored(from, true);
  assert.deepEqual(await actorsOn(copy), []);
  assert.deepEqual(
    copy.seat('a').observed.filter(({ level }) => level === 'error'),
    [],
  );
  await copy.close('a');
  const node = await copy.open('a');
  assert.equal(node.status().readOnly, true);
  for (const write of [
    () => node.service(shop).order('other'),
    () => node.service(v2).reset({ key: 'k' }),
    () => node.replicate(0, 'put', Uint8Array.of(1)),
  ])
    assert.equal(codeOf(await copy.driveFailure(write())), 'READ_ONLY');
  assert.equal(await copy.drive(node.service(v2).count({ key: 'k' })), 1);
});
