// One cluster of three processes of the last release. Under load it is upgraded node by node,
// downgraded, and upgraded again, as docs/operate/upgrade.md says. Then a node of the last release
// joins it.

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { oldestGeneration, ownGeneration } from '../../../src/base/release.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import type { UpgradeJson } from '../../../src/http/operators/json/upgrade.ts';
import { type StatusJson, statusOf } from '../../server/support.ts';
import { type NodeProcess, serveProcess } from '../../support/node-process.ts';
import { freePorts } from '../../support/ports.ts';
import { allReady } from '../../support/ready.ts';
import { until } from '../../support/until.ts';
import { assertStored, beginLoad, fillLog, type Load, type LoadOptions } from './load.ts';

export interface Trip extends LoadOptions {
  /** For data and logs. */
  readonly directory: string;
  /** The scripts of the two command lines. */
  readonly earlier: string;
  readonly present: string;
  readonly engine: string;
  /** Undefined: each release uses its default. */
  readonly transport: string | undefined;
  /** The first upgrade is made with `--hold-generation`. */
  readonly isHeld: boolean;
}

interface Cluster extends Trip {
  /** Those of the nodes, then those of their HTTP APIs. */
  readonly ports: readonly number[];
  readonly started: NodeProcess[];
  readonly nodes: NodeProcess[];
  readonly upgraded: Set<NodeProcess>;
  /** Starts of a node whose missing entries a leader had compacted. */
  snapshotStarts: number;
}

const pollMs = 200;
const nodeIds = 'abcd';
const firstMembers = [0, 1, 2];
/** Acknowledged while a node is down, and again after its start. */
const writesPerStep = 6;

/** @returns what happened, in a line. @throws what went wrong */
export async function makeRoundTrip(trip: Trip): Promise<string> {
  const { earlier, present, isHeld, directory } = trip;
  mkdirSync(directory);
  const ports = await freePorts(2 * nodeIds.length);
  const cluster: Cluster = {
    ...trip,
    ports,
    started: [],
    nodes: [],
    upgraded: new Set(),
    snapshotStarts: 0,
  };
  let load: Load | undefined;
  try {
    cluster.nodes.push(...firstMembers.map((at) => start(cluster, at, earlier)));
    await allReady(cluster.nodes);
    const urls = cluster.nodes.map(({ url }) => url);
    load = beginLoad(urls, trip);
    await changeMap(cluster, '1/split', {});
    await replaceAll(
      cluster,
      load,
      present,
      isHeld ? ['--hold-generation', `${oldestGeneration}`] : [],
    );
    await changeMap(cluster, '2/split', {});
    await changeMap(cluster, '1/merge', { source: 3 });
    await assertWayBack(cluster, oldestGeneration);
    await replaceAll(cluster, load, earlier);
    await replaceAll(cluster, load, present);
    await load.end();
    await createClient({ urls }).put('once', '', { idempotencyKey: 'once' });
    await assertWayBack(cluster, oldestGeneration);
    cluster.nodes.push(start(cluster, 3, earlier));
    await allReady(cluster.nodes);
    for (const { url } of cluster.nodes) await assertStored(url, load.acknowledged);
    const logs = cluster.started.map(({ stderr }) => stderr).join('');
    assert.doesNotMatch(logs, /replica-stopped/);
    return `${load.acknowledged.length} writes acknowledged, 0 lost, ${cluster.snapshotStarts} starts needed a snapshot, longest pause ${Math.round(load.pauseMsMax)} ms`;
  } finally {
    for (const [at, node] of cluster.started.entries()) {
      await node[Symbol.asyncDispose]();
      writeFileSync(join(directory, `${at}-${node.nodeId}.log`), node.stderr);
    }
    await load?.end();
  }
}

function start(cluster: Cluster, at: number, entry: string, more: string[] = []): NodeProcess {
  const { ports, engine, transport, directory } = cluster;
  const nodeId = nodeIds.charAt(at);
  const address = (place: number): string => `127.0.0.1:${ports[place]}`;
  const members = firstMembers.map((each) => `${nodeIds[each]}=${address(each)}`).join();
  const flags = [
    ...(firstMembers.includes(at)
      ? ['--members', members, '--partitions', '2']
      : ['--join', address(0)]),
    // A move.
    ...(nodeId === 'c' ? ['--advertise', `localhost:${ports[at]}`] : []),
    ...['--listen', address(at), '--stop-with-parent'],
    ...(transport === undefined ? [] : ['--transport', transport]),
    ...['--data', join(directory, nodeId), '--wal', engine, '--checkpoint-bytes', '65536'],
  ];
  const node = serveProcess(nodeId, address(nodeIds.length + at), [...flags, ...more], { entry });
  cluster.started.push(node);
  if (entry === cluster.present) cluster.upgraded.add(node);
  return node;
}

async function replaceAll(
  cluster: Cluster,
  load: Load,
  entry: string,
  flags: string[] = [],
): Promise<void> {
  const { nodes, upgraded } = cluster;
  for (const [at, node] of nodes.entries()) {
    const generations = nodes.map((each) =>
      upgraded.has(each) ? ownGeneration : oldestGeneration,
    );
    await awaitStatus(cluster, `${node.nodeId} may be restarted`, (status) => {
      const isTrue = status.nodes.every((each, place) => each.generation === generations[place]);
      return isTrue && status.nodes[at]?.restart.isSafe === true;
    });
    // Each release must also open what the other has left in a crash.
    if (node.nodeId === 'b') await node.end('SIGKILL');
    else assert.equal(await node.end('SIGTERM'), 0);
    upgraded.delete(node);
    await awaitWrites(load);
    await awaitStatus(cluster, 'no second node may be stopped', (status) =>
      status.nodes.every((each) => each.node === node.nodeId || !each.restart.isSafe),
    );
    if (await outrun(nodes.filter((each) => each !== node))) cluster.snapshotStarts += 1;
    nodes[at] = start(cluster, at, entry, flags);
    await allReady(nodes);
    await awaitWrites(load);
  }
  for (const { url } of nodes) await assertStored(url, load.acknowledged.slice(-6 * writesPerStep));
}

/** @returns whether a leader has compacted entries that were written in this call */
async function outrun(running: readonly NodeProcess[]): Promise<boolean> {
  const replicas = async (): Promise<StatusJson['partitions']> =>
    (await Promise.all(running.map(({ url }) => statusOf(url)))).flatMap(
      (each) => each?.partitions ?? [],
    );
  const before = await replicas();
  await fillLog(`${running[0]?.url}`);
  return (await replicas()).some(
    ({ role, compactedIndex }, at) =>
      role === 'leader' && compactedIndex > (before[at]?.lastIndex ?? Infinity),
  );
}

function awaitWrites({ acknowledged }: Load): Promise<void> {
  const count = acknowledged.length + writesPerStep;
  return until('writes are acknowledged', () => acknowledged.length >= count);
}

/** Asks an upgraded node, if one runs. */
async function awaitStatus(
  { upgraded: [node] }: Cluster,
  what: string,
  isReached: (status: UpgradeJson) => boolean,
): Promise<void> {
  if (node === undefined) return;
  const isSo = async () => {
    const text = await (await fetch(`${node.url}/v1/upgrade`)).text();
    return isReached(JSON.parse(text) as UpgradeJson) || new Error(text);
  };
  await until(what, isSo, pollMs);
}

function assertWayBack(cluster: Cluster, expected: number): Promise<void> {
  return awaitStatus(
    cluster,
    `a downgrade is possible to generation ${expected}`,
    ({ wayBack }) =>
      wayBack.generation === expected && wayBack.isCertain && wayBack.waitsFor.length === 0,
  );
}

/** Splits or merges a partition. */
async function changeMap({ nodes }: Cluster, path: string, body: object): Promise<void> {
  const response = await fetch(`${nodes[0]?.url}/v1/partitions/${path}`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
  assert.ok(response.ok, await response.text());
}
