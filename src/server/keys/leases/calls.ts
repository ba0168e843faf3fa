// What a server asks its node about a lease. A lease lives in the partition that its id is routed
// to, and its keys live in any. The id is random and never granted again, so once that partition
// says that a lease has ended, its keys may be deleted at any later time
// (docs/internals/state-machines.md#the-servers-keys).

import { decode, encode } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { KommanderNode, PartitionId, WaitOptions } from '../../../index.ts';
import { commandEntryType } from '../store/command.ts';
import { extendedCommandCodec } from '../store/extended-command.ts';
import type { RangeDeleteResult } from '../store/machine.ts';
import { leasesCodec, requestCodec } from '../store/requests.ts';
import type { LeaseState } from '../store/stored-value.ts';

/** Undefined if the lease has ended. @throws as a linearizable read */
export async function readLease(
  node: KommanderNode,
  lease: string,
  options: WaitOptions,
): Promise<LeaseState | undefined> {
  const request = encode(requestCodec, { kind: 'leases', leases: [lease] });
  const { answer } = await node.route(lease).query(request, options);
  return decode(leasesCodec, answer)[0];
}

/**
 * Deletes the keys that a lease has in a partition, with one entry after the other. The lease must
 * have ended.
 *
 * @returns their number
 * @throws as `replicate`
 */
export async function releaseKeys(
  node: KommanderNode,
  { partitionId, lease }: { readonly partitionId: PartitionId; readonly lease: string },
  options: WaitOptions,
): Promise<number> {
  const data = encode(extendedCommandCodec, { kind: 'release', lease });
  const urgent = { ...options, _isUrgent: true };
  for (let total = 0; ;) {
    const { result } = await node.replicate(partitionId, commandEntryType, data, urgent);
    const { count, after } = result as RangeDeleteResult;
    total += count;
    if (after === undefined) return total;
  }
}

export function leaseNotFound(): KommanderError {
  return new KommanderError(
    'the lease has ended, or never existed; grant a new one, and write its keys again',
    { code: 'LEASE_NOT_FOUND' },
  );
}
