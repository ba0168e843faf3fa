// A cluster for the tests of a service: real nodes in one process, which a test stops, restarts and
// cuts off. Unlike in the simulator, the test decides what happens and when.

import { invalidArgument, invalidOption, KommanderError } from '../../base/errors.ts';
import { settingsOf } from '../../base/option-table.ts';
import { machinesAwaitingPartitions } from '../../node/control/index.ts';
import type { Layers } from '../../node/layers.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { keptBuildsKey } from '../../node/shared/frozen-machines.ts';
import { ownNodeOptions } from '../../node/shared/own-options.ts';
import { isRelaying } from '../../node-services/messages/relay.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { PartitionId, Wal } from '../../ports/wal.ts';
import { type MemoryNetwork, memoryNetwork } from '../../transport/memory.ts';
import { memoryWal } from '../../wal/memory.ts';
import { nodeOf, openLayers } from '../../whole-node/node.ts';
import { advance } from './advance-time.ts';
import {
  reservedOptions,
  type TestCluster,
  type TestClusterOptions,
  type TestNodeOptions,
} from './api.ts';
import { type PacedTime, pacedTime } from './paced-time.ts';

/** An election begins after 100 to 200 ms without a leader. */
const quickElections = { tickMs: 10, electionTicks: 10 } as const;
/** Under this global, the project's own tests give every cluster the seed of their run. */
const seedKey = Symbol.for('kommander.testClusterSeed');
/** Milliseconds of the nodes' time after which a wait fails. */
const waitMsMax = 60_000;

/** What the cluster keeps of one node across restarts. Its log stays when the node stops. */
interface NodeSlot {
  readonly endpoint: Endpoint;
  readonly wal: Wal;
  /** The builds (bundled services) that a real node would store in its data directory. */
  readonly builds: Map<string, string>;
  options: TestNodeOptions;
  running: { readonly node: KommanderNode; readonly host: Layers } | undefined;
  /** The start or stop in progress. */
  change: Promise<unknown> | undefined;
  isIsolated: boolean;
}

interface Cluster {
  readonly time: PacedTime;
  readonly network: MemoryNetwork;
  readonly options: TestNodeOptions;
  readonly members: Record<NodeId, Endpoint>;
  readonly slots: Map<NodeId, NodeSlot>;
  closing: Promise<void> | undefined;
}

/**
 * Opens a cluster of three nodes in memory, and waits until every partition has a leader. It keeps
 * the process alive until it is closed.
 *
 * @param options of every node, such as `machines`
 * @throws what `openNode` throws
 */
export async function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  const { nodes, ...common } = ownNodeOptions(options, ['nodes']);
  const table = { nodes: { min: 1, max: 26, byDefault: 3 } };
  const { nodes: count } = settingsOf<{ nodes: number }>(table, { nodes });
  const seed = Reflect.get(globalThis, seedKey) as number | undefined;
  const cluster: Cluster = {
    time: pacedTime(),
    network: memoryNetwork(),
    options: { ...quickElections, seed, ...common },
    members: {},
    slots: new Map(),
    closing: undefined,
  };
  const nodeIds = 'abcdefghijklmnopqrstuvwxyz'.slice(0, count).split('');
  for (const nodeId of nodeIds) cluster.members[nodeId] = addSlot(cluster, nodeId).endpoint;
  const api = publicApiOf(cluster);
  try {
    await Promise.all(nodeIds.map((nodeId) => start(cluster, nodeId)));
    await api.settle();
  } catch (error) {
    await api.close();
    throw error;
  }
  return api;
}

function publicApiOf(cluster: Cluster): TestCluster {
  const { slots, time, network } = cluster;
  const close = (): Promise<void> => (cluster.closing ??= closeAll(cluster));
  return {
    get nodeIds() {
      return [...slots.keys()];
    },
    get nodes() {
      return [...slots.values()].flatMap(({ running }) => running?.node ?? []);
    },
    get timeMs() {
      return time.clock.wallMs();
    },
    node(nodeId) {
      const node =
        nodeId === undefined ? connectedNodes(cluster)[0] : slotOf(cluster, nodeId).running?.node;
      if (node !== undefined) return node;
      const what =
        nodeId === undefined ? 'no node runs and is connected' : `"${nodeId}" is stopped`;
      throw invalidArgument('nodeId', what);
    },
    leaderOf(partitionOrMachine, key = '') {
      const subject =
        typeof partitionOrMachine === 'number'
          ? `partition ${partitionOrMachine}`
          : 'the partition';
      return waitFor(cluster, `${subject} has no leader`, () => {
        // During a deployment, only some nodes have a given version of a machine.
        const nodes = connectedNodes(cluster);
        const node =
          nodes.find(({ nodeId }) => hasMachine(slotOf(cluster, nodeId), partitionOrMachine)) ??
          nodes[0];
        const id =
          typeof partitionOrMachine === 'function'
            ? node?.partitionOf(key, partitionOrMachine)
            : partitionOrMachine;
        return agreedLeader(cluster, id ?? node?.partitionIds()[1] ?? 1);
      });
    },
    start: (nodeId, options) => start(cluster, nodeId, options),
    stop: (nodeId) => stop(cluster, nodeId, 'orderly'),
    crash: (nodeId) => stop(cluster, nodeId, 'silently'),
    async restart(nodeId, options) {
      if (slotOf(cluster, nodeId).running !== undefined) await stop(cluster, nodeId, 'orderly');
      return start(cluster, nodeId, options);
    },
    isolate(...nodeIds) {
      for (const nodeId of nodeIds) {
        slotOf(cluster, nodeId).isIsolated = true;
        network.setNode(nodeId, 'cut');
      }
    },
    heal() {
      for (const slot of slots.values()) slot.isIsolated = false;
      network.heal();
    },
    advance: (ms) =>
      advance(time, () => [...slots.values()].flatMap(({ running }) => running?.host ?? []), ms),
    async settle() {
      await waitFor(cluster, 'the nodes have not applied the same entries', () =>
        isSettled(cluster) ? true : undefined,
      );
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}

function addSlot({ slots, options }: Cluster, nodeId: NodeId): NodeSlot {
  const slot = {
    endpoint: `127.0.0.1:${slots.size + 1}`,
    wal: memoryWal(),
    builds: new Map(),
    options,
    running: undefined,
    change: undefined,
    isIsolated: false,
  };
  slots.set(nodeId, slot);
  return slot;
}

function slotOf({ slots }: Cluster, nodeId: NodeId): NodeSlot {
  const slot = slots.get(nodeId);
  if (slot !== undefined) return slot;
  const known = [...slots.keys()].join(', ');
  throw invalidArgument('nodeId', `there is no node "${nodeId}"; the nodes are ${known}`);
}

async function start(
  cluster: Cluster,
  nodeId: NodeId,
  overrides?: TestNodeOptions,
): Promise<KommanderNode> {
  const { members, slots, network, time } = cluster;
  if (cluster.closing !== undefined)
    throw new KommanderError('the test cluster is closed', { code: 'NODE_CLOSED' });
  const slot = slots.get(nodeId) ?? addSlot(cluster, nodeId);
  if (slot.running !== undefined || slot.change !== undefined)
    throw invalidArgument('nodeId', `"${nodeId}" is not stopped`);
  const options = { ...slot.options, ...ownNodeOptions(overrides) };
  const reserved = reservedOptions.find((name) => name in options);
  if (reserved !== undefined)
    throw invalidOption(reserved, 'is set by the test cluster; leave it out');
  const others = [...slots.values()].filter((other) => other !== slot);
  const membership = Object.hasOwn(members, nodeId)
    ? { members }
    : { join: others.map(({ endpoint }) => endpoint), joinTimeoutMs: waitMsMax };
  const all = {
    [keptBuildsKey]: slot.builds,
    ...membership,
    ...options,
    nodeId,
    listen: slot.endpoint,
    wal: slot.wal,
  };

  const opening = openLayers(
    { ...all, transport: network.transport(), clock: time.clock } as NodeOptions,
    nodeOf,
  ).then((host) => {
    slot.options = options;
    slot.running = { node: nodeOf(host), host };
    return slot.running.node;
  });
  return trackChange(slot, opening);
}

async function stop(cluster: Cluster, nodeId: NodeId, how: 'orderly' | 'silently'): Promise<void> {
  const slot = slotOf(cluster, nodeId);
  const { running } = slot;
  if (running === undefined) throw invalidArgument('nodeId', `"${nodeId}" is stopped`);
  slot.running = undefined;
  // To imitate a crash, cut the node off before closing it. It then answers its own callers, and
  // tells its peers nothing.
  if (how === 'silently') cluster.network.setNode(nodeId, 'cut');
  const closed = trackChange(slot, running.node.close());
  closed.catch(() => {});
  while (slot.change !== undefined) await cluster.time.step();
  if (!slot.isIsolated) cluster.network.setNode(nodeId, 'up');
  await closed;
}

function trackChange<Result>(slot: NodeSlot, change: Promise<Result>): Promise<Result> {
  const done = change.finally(() => {
    slot.change = undefined;
  });
  slot.change = done;
  return done;
}

async function closeAll(cluster: Cluster): Promise<void> {
  const seats = [...cluster.slots];
  while (seats.some(([, slot]) => slot.change !== undefined)) await cluster.time.step();
  const running = seats.filter(([, slot]) => slot.running !== undefined);
  // A test that has failed may have left the nodes in any state, and its own error matters more.
  await Promise.allSettled(running.map(([nodeId]) => stop(cluster, nodeId, 'orderly')));
  cluster.time.stop();
}

async function waitFor<Found>(
  { time }: Cluster,
  problem: string,
  find: () => Found | undefined,
): Promise<Found> {
  for (let waitedMs = 0; waitedMs < waitMsMax; waitedMs += await time.step()) {
    const found = find();
    if (found !== undefined) return found;
  }
  throw new KommanderError(
    `${problem} after ${waitMsMax} ms: does a majority of the nodes run, and is it connected?`,
    { code: 'WAIT_TIMEOUT', details: { timeoutMs: waitMsMax } },
  );
}

function connectedNodes({ slots }: Cluster): KommanderNode[] {
  return [...slots.values()].flatMap(({ running, isIsolated }) =>
    running === undefined || isIsolated || running.host.node.state === 'failed' ? [] : running.node,
  );
}

function hasMachine({ options: { stateMachine, machines } }: NodeSlot, machine: unknown): boolean {
  return [stateMachine, ...Object.values(machines ?? {})].some((each) => each === machine);
}

function agreedLeader(cluster: Cluster, partitionId: PartitionId): NodeId | undefined {
  const nodes = connectedNodes(cluster).filter((node) => node.partitionIds().includes(partitionId));
  return nodes.find((node) => node.isLeader(partitionId))?.nodeId;
}

function isSettled(cluster: Cluster): boolean {
  if ([...cluster.slots.values()].some((slot) => awaitsPartitions(slot) || isSending(slot)))
    return false;
  const replicas = connectedNodes(cluster).flatMap((node) => node.status().partitions);
  return [...Map.groupBy(replicas, ({ partitionId }) => partitionId).values()].every((group) => {
    const alive = group.filter(({ hasReplica, stopped }) => hasReplica && stopped === undefined);
    const leader = alive.find(({ role }) => role === 'leader');
    return alive.every(({ lastApplied }) => lastApplied === leader?.lastIndex);
  });
}

function isSending({ running, isIsolated }: NodeSlot): boolean {
  return running !== undefined && !isIsolated && isRelaying(running.host.api);
}

/**
 * Whether a node still waits for the partitions of a named machine to be created. It is false if
 * the creation is blocked, for example by another node's options.
 */
function awaitsPartitions({ running, isIsolated }: NodeSlot): boolean {
  if (running === undefined || isIsolated) return false;
  const { control } = running.host;
  const { lastError } = control.partitionWork.machineCreation;
  if (lastError?.retryable === false || lastError?.code === 'UPGRADE_NEEDED') return false;
  return machinesAwaitingPartitions(control).length > 0;
}
