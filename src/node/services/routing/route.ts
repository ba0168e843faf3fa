// Writes and reads by key. Every attempt looks up the owner anew, and goes to this node's replica or, without one, to the
// leader.

import { isKommanderError } from '../../../base/errors.ts';
import { hashOfKey, partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { persistently } from '../../control/map/committing.ts';
import { type Host, partitionOf } from '../../host.ts';
import {
  checkedKey,
  checkedRead,
  checkedWrite,
  type Write,
  type WriteArguments,
} from '../../replica/calls/arguments.ts';
import {
  queryHere,
  type RoutedRead,
  readAndUse,
  routedRead,
  writeHere,
} from '../../replica/calls/requests.ts';
import { checkRoom } from '../../replica/memory/admission.ts';
import { routedVersion } from '../../replica/ranges/fence.ts';
import type { Partition } from '../../replica/state/partition.ts';
import type { ReadOptions } from '../../shared/api/calls.ts';
import type { Route, RoutedAnswer, RoutedCommit } from '../../shared/api/routing.ts';
import { badArgument } from '../../shared/bad-argument.ts';
import { probed, writeProbe } from '../../shared/telemetry/probes.ts';
import { writeOnce } from '../sessions/sessions.ts';
import { isReadHere, isServedHere, isWrittenHere, queryThere, writeThere } from './remote.ts';

export { hashOfKey };

const movedRange: ReadonlySet<string> = new Set(['PARTITION_MOVED']);

/** @throws INVALID_ARGUMENT */
export function routeOf(host: Host, key: unknown): Route {
  return new KeyRoute(host, hashOfKey(checkedKey(key), host.map.keyRouting));
}

/** A class, because an object with a getter of its own costs more than a read. Its functions work without it, too. */
class KeyRoute implements Route {
  readonly #owner: () => PartitionId;
  readonly replicate: Route['replicate'];
  readonly read: Route['read'];
  readonly query: Route['query'];

  constructor(host: Host, hash: number) {
    const owner = (): PartitionId => partitionOfHash(host.map.ranges, hash);
    this.#owner = owner;
    this.replicate = ((...given: WriteArguments) =>
      replicate(host, hash, given)) as Route['replicate'];
    this.read = (reader, options) => readWith(host, owner, reader, options);
    this.query = (request, options) => query(host, owner, request, options);
  }

  get partitionId(): PartitionId {
    return this.#owner();
  }
}

async function readWith<Result>(
  host: Host,
  owner: () => PartitionId,
  reader: (partitionId: PartitionId) => Result | Promise<Result>,
  options: ReadOptions | undefined,
): Promise<Result> {
  if (typeof reader !== 'function') throw badArgument('reader', reader);
  const read = checkedRead(host, options);
  const attempt = (): Promise<Result> => {
    const partition = partitionOf(host, owner());
    const routed = routedRead(read, routedVersion(host, partition.id));
    return readAndUse(host, partition, routed, () => reader(partition.id));
  };
  return await persistently(host, read, attempt, movedRange);
}

async function replicate(host: Host, hash: number, given: WriteArguments): Promise<RoutedCommit> {
  const probe = writeProbe(host);
  const owner = (): PartitionId => partitionOfHash(host.map.ranges, hash);
  let write: Write;
  try {
    write = checkedWrite(host, ...given);
    checkRoom(host, partitionOf(host, owner()), write);
  } catch (error) {
    probe.fail(error);
    throw error;
  }
  write.trace = probe.trace;
  if (write.once !== undefined)
    return await writeOnce(host, write, { partitionId: owner(), hash }, probe);
  const attempt = async (): Promise<RoutedCommit> => {
    const partition = partitionOf(host, owner());
    write.trace?.routed(partition.id);
    const submit = !write.mayForward || isWrittenHere(host, partition) ? writeHere : writeThere;
    const { index, term, timestamp, result } = await submit(
      host,
      partition,
      write,
      routedVersion(host, partition.id),
    );
    return { partitionId: partition.id, index, term, timestamp, result };
  };
  return probed(
    probe,
    persistently(host, write, attempt, write.mayForward ? undefined : movedRange),
  );
}

/** Queries the partition that `owner` names at each attempt, from any node. */
export async function query(
  host: Host,
  owner: () => PartitionId,
  given: Uint8Array,
  options: ReadOptions | undefined,
): Promise<RoutedAnswer> {
  if (!(given instanceof Uint8Array)) throw badArgument('request', typeof given);
  const read = checkedRead(host, options);
  const request = new Uint8Array(given);
  const attempt = async (): Promise<RoutedAnswer> => {
    const partition = partitionOf(host, owner());
    const isHere = !read.mayForward || isReadHere(host, partition);
    const elsewhere = read.consistency === 'local' ? queryThereIfLed : queryThere;
    const submit = isHere ? queryHere : elsewhere;
    const rangeVersion = routedVersion(host, partition.id);
    const { index, term, answer } = await submit(
      host,
      partition,
      routedRead(read, rangeVersion, read.mayForward),
      request,
    );
    return { partitionId: partition.id, index, term, answer };
  };
  return await persistently(host, read, attempt, read.mayForward ? undefined : movedRange);
}

/** A local query needs no other node: without a leader, a replica that lags answers it. */
async function queryThereIfLed(
  host: Host,
  partition: Partition,
  read: RoutedRead,
  request: Uint8Array,
): ReturnType<typeof queryThere> {
  try {
    return await queryThere(host, partition, read, request);
  } catch (error) {
    if (!isKommanderError(error, 'NO_LEADER') || !isServedHere(host, partition)) throw error;
    return await queryHere(host, partition, read, request);
  }
}
