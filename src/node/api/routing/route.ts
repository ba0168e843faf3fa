// Implements `node.route(key)`: writes and reads by key. The key's owner is the partition whose
// range has the key's hash, which a split or merge may change at any time. So every attempt looks
// up the owner again, and names the version of its range (`routedVersion`). If that is out of date,
// the attempt fails with PARTITION_MOVED and is retried. An attempt goes to this node's replica
// ("here") or, without one, to the leader ("there").

import { isKommanderError } from '../../../base/errors.ts';
import { asError } from '../../../base/thrown.ts';
import { hashOfKey, partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { retry, retryWhenMisrouted, retryWhenMoved } from '../../peers/index.ts';
import type {
  Partition,
  Replicas,
  RoutedRead,
  Write,
  WriteArguments,
} from '../../replica/index.ts';
import {
  checkedKey,
  checkedRead,
  checkedWrite,
  checkRoom,
  isReadHere,
  isServedHere,
  isWrittenHere,
  partitionOf,
  queryHere,
  queryThere,
  readAndUse,
  routedRead,
  routedVersion,
  writeHere,
  writeThere,
} from '../../replica/index.ts';
import type { Probe, ReadOptions, Route, RoutedAnswer, RoutedCommit } from '../../shared/index.ts';
import { badArgument, probed, writeProbe } from '../../shared/index.ts';
import { flushPendingWrites, writeOnce } from '../sessions/pending-writes.ts';
import type { Api } from '../state/context.ts';

/** The package's entry exports it from here, because the entry may not import `cluster`. */
export { hashOfKey };

/** @throws INVALID_ARGUMENT */
export function routeOf(api: Api, key: unknown): Route {
  return routeAt(api, hashOfKey(checkedKey(key), api.cluster.map.keyRouting));
}

export function routeAt(api: Api, hash: number): Route {
  return new KeyRoute(api, hash);
}

/**
 * A class, because creating an object literal with a getter costs more than a read. The functions
 * also work when they are detached.
 */
class KeyRoute implements Route {
  readonly #owner: () => PartitionId;
  readonly replicate: Route['replicate'];
  readonly read: Route['read'];
  readonly query: Route['query'];

  constructor(api: Api, hash: number) {
    const owner = (): PartitionId => partitionOfHash(api.cluster.map.ranges, hash);
    this.#owner = owner;
    this.replicate = ((...given: WriteArguments) =>
      replicate(api, hash, given)) as Route['replicate'];
    this.read = (reader, options) => readWith(api, owner, reader, options);
    this.query = (request, options) => query(api, owner, request, options);
  }

  get partitionId(): PartitionId {
    return this.#owner();
  }
}

async function readWith<Result>(
  api: Api,
  owner: () => PartitionId,
  reader: (partitionId: PartitionId) => Result | Promise<Result>,
  options: ReadOptions | undefined,
): Promise<Result> {
  const { replicas } = api;
  if (typeof reader !== 'function') throw badArgument('reader', reader);
  const read = checkedRead(replicas, options);
  const attempt = (): Promise<Result> => {
    const partition = partitionOf(replicas, owner());
    const routed = routedRead(read, routedVersion(replicas, partition.id));
    return readAndUse(replicas, partition, routed, () => reader(partition.id));
  };
  return await retry(api.peers, read, retryWhenMoved, attempt);
}

function replicate(api: Api, hash: number, given: WriteArguments): Promise<RoutedCommit> {
  const { replicas } = api;
  const probe = writeProbe(api);
  try {
    const write = checkedWrite(replicas, given[0], given[1], given[2]);
    const partitionId = partitionOfHash(api.cluster.map.ranges, hash);
    checkRoom(replicas, partitionOf(replicas, partitionId), write);
    write.trace = probe.trace;
    // A write with a session takes effect once, and may be batched. Any other write first sends the
    // pending batch, to keep the order.
    if (write.once !== undefined) return writeOnce(api, write, { partitionId, hash }, probe);
    flushPendingWrites(api, partitionId);
    return writePlain(api, write, hash, probe);
  } catch (error) {
    probe.fail(error);
    return Promise.reject(asError(error));
  }
}

async function writePlain(
  api: Api,
  write: Write,
  hash: number,
  probe: Probe,
): Promise<RoutedCommit> {
  const { replicas } = api;
  const attempt = async (): Promise<RoutedCommit> => {
    const partition = partitionOf(replicas, partitionOfHash(api.cluster.map.ranges, hash));
    write.trace?.routed(partition.id);
    const submit = !write.mayForward || isWrittenHere(replicas, partition) ? writeHere : writeThere;
    const rangeVersion = routedVersion(replicas, partition.id);
    const { index, term, timestamp, result } = await submit(
      replicas,
      partition,
      write,
      rangeVersion,
    );
    return { partitionId: partition.id, index, term, timestamp, result };
  };
  const policy = write.mayForward ? retryWhenMisrouted : retryWhenMoved;
  return await probed(probe, retry(api.peers, write, policy, attempt));
}

/** Queries the partition that `owner` names at each attempt, from any node. */
export async function query(
  api: Api,
  owner: () => PartitionId,
  given: Uint8Array,
  options: ReadOptions | undefined,
): Promise<RoutedAnswer> {
  const { replicas } = api;
  if (!(given instanceof Uint8Array)) throw badArgument('request', typeof given);
  const read = checkedRead(replicas, options);
  const request = new Uint8Array(given);
  const attempt = async (): Promise<RoutedAnswer> => {
    const partition = partitionOf(replicas, owner());
    const isHere = !read.mayForward || isReadHere(replicas, partition);
    const elsewhere = read.consistency === 'local' ? queryThereIfLed : queryThere;
    const submit = isHere ? queryHere : elsewhere;
    const routed = routedRead(read, routedVersion(replicas, partition.id), read.mayForward);
    const { index, term, answer } = await submit(replicas, partition, routed, request);
    return { partitionId: partition.id, index, term, answer };
  };
  return await retry(
    api.peers,
    read,
    read.mayForward ? retryWhenMisrouted : retryWhenMoved,
    attempt,
  );
}

/**
 * A local query must not depend on another node: without a leader, this node's lagging replica
 * answers.
 */
async function queryThereIfLed(
  replicas: Replicas,
  partition: Partition,
  read: RoutedRead,
  request: Uint8Array,
): ReturnType<typeof queryThere> {
  try {
    return await queryThere(replicas, partition, read, request);
  } catch (error) {
    if (!isKommanderError(error, 'NO_LEADER') || !isServedHere(replicas, partition)) throw error;
    return await queryHere(replicas, partition, read, request);
  }
}
