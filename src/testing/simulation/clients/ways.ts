// A `Way` is how a simulated client's operation is routed to its partition: by the partition's id,
// by `partitionOf` of its key, or by `route`.

import { must } from '../../../base/assert.ts';
import { decode, encode, whole } from '../../../base/codec.ts';
import type { Random } from '../../../base/random.ts';
import { sleep } from '../../../base/sleep.ts';
import { hashOfKey } from '../../../cluster/hash-ranges.ts';
import { hasReplica } from '../../../node/replica/state/partition.ts';
import type { ReadOptions, WaitOptions } from '../../../node/shared/api/calls.ts';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { Route, RoutedCommit } from '../../../node/shared/api/routing.ts';
import type { ProposalInput, StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf, type SimulatedAddress } from '../plan/options.ts';
import { contentOf } from '../records/applied-order.ts';
import { type MachineName, nameOfHash, ownerOfHash } from '../records/names.ts';
import { keylessIds } from '../records/ranges.ts';
import { ViolationError } from '../records/violation.ts';
import { type NodeProcess, rangesOf, type World } from '../world.ts';

export interface Way {
  /**
   * `guess` keeps calling the partition that owned the key at the first attempt, and passes the
   * option `key`. `query` writes as `route` does, but reads with `route.query`.
   */
  readonly kind: 'id' | 'partitionOf' | 'guess' | 'route' | 'query';
  /** For a key, this is the partition that owned it when the way was drawn. */
  readonly partitionId: PartitionId;
  readonly key: string;
  /** Operations on one object form one history: a partition, or a hash wherever it moves. */
  readonly object: string;
  /** How long the callback of `route.read` takes. A split or merge may happen meanwhile. */
  readonly readerMs?: number;
  /** The machine of the key, if the run has named state machines. */
  readonly name?: MachineName;
}

/** One attempt of an operation, at one node. */
interface NodeCall<Options> {
  readonly callStyle: Way;
  readonly node: KommanderNode;
  readonly nodeProcess: NodeProcess;
  readonly options: Options;
}

/** Each partition that owns no key range gets one operation in this many. */
const keylessOneIn = 12;

/** The partition that an operation is meant for now. */
export function ownerOf(
  { ranges }: World,
  { partitionId, key = '' }: SimulatedAddress,
): PartitionId {
  return (ranges && ownerOfHash(ranges, hashOfKey(key, ranges.map.keyRouting))) ?? partitionId;
}

export function drawWay(world: World, random: Random, address: SimulatedAddress): Way {
  const { ranges } = world;
  const { key = '' } = address;
  const keylessId = ranges && keylessIds(ranges)[random.below(keylessOneIn)];
  const partitionId = keylessId ?? ownerOf(world, address);
  if (ranges === undefined || keylessId !== undefined)
    return { kind: 'id', partitionId, key, object: `partition ${partitionId}` };
  const drawn = oneOf(random, ['partitionOf', 'guess', 'route', 'query', 'query'] as const);
  const readerMs = oneOf(random, [0, 1, 8]) * (world.settings.nodeSettings.tickMs ?? 0);
  const hash = hashOfKey(key, ranges.map.keyRouting);
  const kind = ownerOfHash(ranges, hash) === undefined ? 'route' : drawn;
  return { kind, partitionId, key, readerMs, object: `hash ${hash}`, name: nameOfHash(hash) };
}

export async function writeBy(
  world: World,
  { callStyle, node, nodeProcess, options }: NodeCall<WaitOptions>,
  proposal: ProposalInput | readonly ProposalInput[],
): Promise<RoutedCommit> {
  const { ranges, coverage } = world;
  for (const { type, data } of [proposal].flat())
    ranges?.hashes.set(contentOf(type, data), hashOfKey(callStyle.key, ranges.map.keyRouting));
  if (callStyle.kind === 'route' || callStyle.kind === 'query') {
    const route = routeOf(callStyle, node, nodeProcess);
    const firstId =
      nodeProcess.namedMachines === undefined ? route.partitionId : callStyle.partitionId;
    const commit = await ('type' in proposal
      ? route.replicate(proposal.type, proposal.data, options)
      : route.replicate(proposal, options));
    if (commit.partitionId !== firstId) coverage.writeRerouted += 1;
    if (lacksReplica(nodeProcess, commit.partitionId)) coverage.writeWithoutReplica += 1;
    return commit;
  }
  const { partitionId, ...named } = addressOf(callStyle, node, nodeProcess);
  const commit = await ('type' in proposal
    ? node.replicate(partitionId, proposal.type, proposal.data, { ...options, ...named })
    : node.replicate(partitionId, proposal, { ...options, ...named }));
  return { ...commit, partitionId };
}

export interface ReadOutput {
  readonly partitionId: PartitionId;
  /** Undefined without a state machine. */
  readonly output: unknown;
}

export async function readBy(
  world: World,
  { callStyle, node, nodeProcess, options }: NodeCall<ReadOptions>,
  readMachine: (machine: StateMachine) => unknown,
): Promise<ReadOutput> {
  const readHere = (partitionId: PartitionId): ReadOutput => {
    const watched = nodeProcess.machines.get(partitionId);
    return { partitionId, output: watched && readMachine(watched.inner) };
  };
  if (callStyle.kind === 'query') {
    const { queries, answers } = rangesOf(world);
    // Functions cannot be sent, so the request and the answer are indexes into shared lists.
    const request = encode(whole, queries.push(readMachine) - 1);
    const { partitionId, answer } = await routeOf(callStyle, node, nodeProcess).query(
      request,
      options,
    );
    if (answer.byteLength === 0) {
      const rule = 'No query is answered from a state that is being replaced';
      world.violation ??= new ViolationError(rule, `one through ${node.nodeId} was`, partitionId);
      throw world.violation;
    }
    if (lacksReplica(nodeProcess, partitionId)) world.coverage.queryWithoutReplica += 1;
    return { partitionId, output: answers[decode(whole, answer)] };
  }
  if (callStyle.kind === 'route') {
    return routeOf(callStyle, node, nodeProcess).read(async (partitionId) => {
      await sleep(nodeProcess.clock, callStyle.readerMs ?? 0);
      return readHere(partitionId);
    }, options);
  }
  const { partitionId, ...named } = addressOf(callStyle, node, nodeProcess);
  await node.read(partitionId, { ...options, ...named });
  return readHere(partitionId);
}

function routeOf({ key, name }: Way, node: KommanderNode, { namedMachines }: NodeProcess): Route {
  return namedMachines && name ? node.route(key, namedMachines[name]) : node.route(key);
}

function addressOf(way: Way, node: KommanderNode, nodeProcess: NodeProcess): SimulatedAddress {
  const { kind, partitionId, key } = way;
  if (kind === 'guess') return { partitionId, key };
  return { partitionId: kind === 'id' ? partitionId : routeOf(way, node, nodeProcess).partitionId };
}

function lacksReplica({ layers }: NodeProcess, partitionId: PartitionId): boolean {
  const partition = must(layers, 'the node is open').replicas.partitions.get(partitionId);
  return partition !== undefined && !hasReplica(partition);
}
