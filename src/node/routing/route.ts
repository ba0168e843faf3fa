// Writes and reads by key. Every attempt looks up the owner anew, and goes to this node's replica or, without one, to the
// leader.

import { hashOfKey, partitionOfHash } from '../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../ports/wal.ts';
import {
  checkedKey,
  checkedRead,
  checkedWrite,
  type Write,
  type WriteArguments,
} from '../arguments.ts';
import { badArgument } from '../bad-argument.ts';
import type { ReadOptions } from '../call-types.ts';
import { type Host, partitionOf } from '../host.ts';
import { writeOnce } from '../ledger/sessions.ts';
import { persistently } from '../map/committing.ts';
import { routedVersion } from '../ranges/fence.ts';
import { queryHere, readAndUse, routedRead, writeHere } from '../requests.ts';
import { probed, writeProbe } from '../telemetry/probes.ts';
import type { Route, RoutedAnswer, RoutedCommit } from './api.ts';
import { isServedHere, queryThere, writeThere } from './remote.ts';

export { hashOfKey };

const movedRange: ReadonlySet<string> = new Set(['PARTITION_MOVED']);

/** @throws INVALID_ARGUMENT */
export function routeOf(host: Host, key: unknown): Route {
  const hash = hashOfKey(checkedKey(key), host.map.keyRouting);
  const owner = (): PartitionId => partitionOfHash(host.map.ranges, hash);
  return {
    get partitionId() {
      return owner();
    },
    replicate: ((...given: WriteArguments) => replicate(host, hash, given)) as Route['replicate'],
    async read(reader, options) {
      if (typeof reader !== 'function') throw badArgument('reader', reader);
      const read = checkedRead(host, options);
      return persistently(
        host,
        read,
        () => {
          const partition = partitionOf(host, owner());
          const rangeVersion = routedVersion(host, partition.id);
          return readAndUse(host, partition, routedRead(read, rangeVersion), () =>
            reader(partition.id),
          );
        },
        movedRange,
      );
    },
    query: (request, options) => query(host, owner, request, options),
  };
}

async function replicate(host: Host, hash: number, given: WriteArguments): Promise<RoutedCommit> {
  const probe = writeProbe(host);
  let write: Write;
  try {
    write = checkedWrite(host, ...given);
  } catch (error) {
    probe.fail(error);
    throw error;
  }
  write.trace = probe.trace;
  const owner = (): PartitionId => partitionOfHash(host.map.ranges, hash);
  if (write.once !== undefined)
    return writeOnce(host, write, { partitionId: owner(), hash }, probe);
  const attempt = async (): Promise<RoutedCommit> => {
    const partition = partitionOf(host, owner());
    write.trace?.routed(partition.id);
    const submit = !write.mayForward || isServedHere(host, partition) ? writeHere : writeThere;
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
    const submit = !read.mayForward || isServedHere(host, partition) ? queryHere : queryThere;
    const rangeVersion = routedVersion(host, partition.id);
    return {
      partitionId: partition.id,
      ...(await submit(host, partition, routedRead(read, rangeVersion), request)),
    };
  };
  return persistently(host, read, attempt, read.mayForward ? undefined : movedRange);
}
