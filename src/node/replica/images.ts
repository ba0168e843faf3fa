// A node that lacks a machine of its cluster has either been rolled back, or has a new release that
// has lost the machine by mistake. The first must become ready, and the second must halt its
// rollout. So each node remembers the images that the cluster has run. An image is the names of
// the option `machines`, with their code (docs/internals/builds.md#images-without-a-service).
//
// A machine is "lacked" if the cluster has it, and this node's image does not. If that is intended,
// it is also "absent", and the node may be ready. But it is not ready if its disk is newer than the
// absence, and so "without data".

import { hash } from 'node:crypto';
import { decode, encode, list, nothing, optional, record, text } from '../../base/codec.ts';
import { unusedItems, unusedVariable } from '../../base/unused.ts';
import { spaceCountMax } from '../../cluster/hash-ranges.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { isQuorum } from '../../raft/quorum.ts';
import { askPeers, connectedIds, isGettingReplicas, type Topic } from '../peers/index.ts';
import { codeHashOf, lackedMachines, limitsIn, machinesMax, metaKeys } from '../shared/index.ts';
import { spaceHere } from './replicas.ts';
import type { Replicas } from './state/context.ts';
import { isRunning, type Partition } from './state/partition.ts';
import { storeMetaLazily } from './storage/queue.ts';

const imagesMax = 256;

type Told = Pick<Replicas['images'], 'known' | 'absentNames'>;

/** With the image of the last start, and the names of its machines. */
interface Stored extends Told {
  readonly own: string;
  readonly names: readonly string[];
  readonly namesWithoutData: readonly string[] | undefined;
}

const toldFields = { known: list(text, imagesMax), absentNames: list(text, spaceCountMax) };
const storedCodec = record<Stored>({
  ...toldFields,
  own: text,
  names: list(text, machinesMax),
  namesWithoutData: optional(list(text, spaceCountMax)),
});

/**
 * Called at the start. Only now is it certain whether the last image has lacked a machine: at its
 * own start, the node's map may have been out of date.
 */
export function loadImages(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  const { images, settings, cluster, node } = replicas;
  const bytes = meta.get(metaKeys.images);
  const last: Stored = bytes ? decode(storedCodec, bytes) : { ...images, names: [] };
  const codes = Array.from(settings.machines, ([name, each]) => `${name} ${codeHashOf(each)}`);
  // An image without named machines stores nothing, and its hash is empty.
  images.own = codes.length === 0 ? '' : hash('sha256', codes.join()).slice(0, 16);
  const lacked = cluster.map.machines.flatMap((name) =>
    name === undefined || last.names.includes(name) ? [] : name,
  );
  const namesWithoutData =
    last.namesWithoutData ?? (cluster.map.machines.length > 0 ? lacked : undefined);
  images.namesWithoutData = namesWithoutData?.filter((name) => !settings.machines.has(name));
  // An image that lacked a machine by mistake was never ready, and does not count.
  const hasRun =
    node.incarnation > 1 &&
    (last.known.includes(last.own) || lacked.every((name) => last.absentNames.includes(name)));
  const declared = unusedItems(process.env[unusedVariable]).filter((item) => !item.includes(':'));
  remember(replicas, {
    known: hasRun ? [...last.known, last.own] : last.known,
    absentNames: [...(hasRun ? lacked : last.absentNames), ...declared],
  });
  if (bytes !== undefined || codes.length > 0) store(replicas);
}

/** The machines of the cluster that this node lacks, and is meant to lack. */
export function absentMachines(replicas: Replicas): string[] {
  const { own, known, absentNames } = replicas.images;
  return lackedMachines(replicas.settings, replicas.cluster.map).filter(
    (name) => known.includes(own) || absentNames.includes(name),
  );
}

/** Whether the partition is that of one of the `absentMachines`. */
export function isOfAbsentMachine(replicas: Replicas, partitionId: PartitionId): boolean {
  const name = mappedMachineOf(replicas, partitionId);
  return name !== undefined && absentMachines(replicas).includes(name);
}

/** Why the partition of an absent machine has no leader. */
export function absenceReason(replicas: Replicas, id: PartitionId): string | undefined {
  if (!isOfAbsentMachine(replicas, id)) return undefined;
  return `this image lacks the service "${mappedMachineOf(replicas, id)}", so first deploy one that has it`;
}

/**
 * The machine of a partition, if this disk was added or emptied while that was absent, and so has
 * none of its data. Were such a node ready, a rollout would go on to replace the remaining copies.
 */
export function machineWithoutData(
  replicas: Replicas,
  { id, raft }: Partition,
): string | undefined {
  const { settings, cluster, images } = replicas;
  const name = raft.log.lastIndex > 0 ? undefined : mappedMachineOf(replicas, id);
  const names = images.namesWithoutData ?? lackedMachines(settings, cluster.map);
  return names.find((each) => each === name);
}

/**
 * Whether the partition can have no leader, because too many of its voters are meant to lack its
 * machine. The last node of a rollback, and the first that has the machine again, must not wait.
 */
export function lacksVoters(replicas: Replicas, { id, raft }: Partition): boolean {
  const { images, peers } = replicas;
  if (images.ofPeers.size === 0 || raft.leader !== undefined) return false;
  const name = mappedMachineOf(replicas, id) ?? '';
  if (![...images.ofPeers.values()].some((names) => names.includes(name))) return false;
  return !isQuorum(raft.confState, (voter) => {
    // The former replica of a readmitted member has no node.
    const nodeId = peers.nodeIds.get(voter);
    return nodeId !== undefined && images.ofPeers.get(nodeId)?.includes(name) !== true;
  });
}

/**
 * Asks the peers if their answers can matter for readiness: this node lacks a machine for no known
 * reason, has joined with this start, or has a machine without a leader.
 */
export async function reviewImages(replicas: Replicas): Promise<void> {
  const { images, node, settings, cluster, partitions } = replicas;
  if (node.tickCount < images.askTick || cluster.map.machines.length === 0) return;
  const isNew = images.known.length === 0 && cluster.roster.version > 0;
  const mayLearn = isNew || !isComplete(replicas);
  const isLeaderless = (each: Partition): boolean =>
    isRunning(each) && each.raft.leader === undefined;
  if (!mayLearn && images.ofPeers.size === 0 && ![...partitions.values()].some(isLeaderless))
    return;
  images.askTick = node.tickCount + settings.electionTicks;
  const answers = await askForImages(replicas);
  const lacking = answers.filter(({ absentNames }) => absentNames.length > 0);
  images.ofPeers = new Map(lacking.map(({ peer, absentNames }) => [peer, absentNames]));
  if (!mayLearn || node.state !== 'running') return;
  for (const told of answers) remember(replicas, told);
  store(replicas);
}

/** The answers of the peers that give one within an election timeout. */
export async function askForImages(
  replicas: Replicas,
): Promise<(Told & { readonly peer: NodeId })[]> {
  const { peers, settings } = replicas;
  const call = {
    topic: imagesTopic,
    request: undefined,
    limits: limitsIn(replicas, settings.electionMs),
  };
  const answers = await askPeers(peers, connectedIds(peers), call);
  return Array.from(answers, ([peer, told]) => ({ ...told, peer }));
}

/** Answers with the images that have run, and the machines that this node is meant to lack. */
export const imagesTopic: Topic<void, Told, Replicas> = {
  name: 'images',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: record<Told>(toldFields),
  answer(replicas) {
    const { images, cluster, peers } = replicas;
    // A node that joins begins with a map without machines, beside which every image is complete.
    const hasMap = cluster.map.machines.length > 0 && !isGettingReplicas(peers);
    const running = hasMap && isComplete(replicas) ? [images.own] : [];
    const known = latest([...images.known, ...running], imagesMax);
    return { known, absentNames: absentMachines(replicas) };
  },
};

function mappedMachineOf(replicas: Replicas, partitionId: PartitionId): string | undefined {
  return replicas.cluster.map.machines[spaceHere(replicas, partitionId) ?? -1];
}

function isComplete(replicas: Replicas): boolean {
  return (
    absentMachines(replicas).length ===
    lackedMachines(replicas.settings, replicas.cluster.map).length
  );
}

function remember({ images, settings }: Replicas, told: Told): void {
  const names = told.absentNames.filter((name) => !settings.machines.has(name));
  images.known = latest([...images.known, ...told.known], imagesMax);
  images.absentNames = latest([...images.absentNames, ...names], spaceCountMax);
}

function store(replicas: Replicas): void {
  const names = [...replicas.settings.machines.keys()];
  storeMetaLazily(replicas, metaKeys.images, encode(storedCodec, { ...replicas.images, names }));
}

function latest(items: readonly string[], countMax: number): string[] {
  return [...new Set(items.toReversed())].slice(0, countMax).reverse();
}
