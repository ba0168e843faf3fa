// The name of a ticket (a prepared write that waits for its commit or rollback). It is unique, and
// tells any node in which partition the ticket is, whatever was split or merged.

import { hashEnd, spaceCountMax } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { badArgument } from '../../shared/index.ts';
import type { EntryLocation } from '../state/cached-responses.ts';

/**
 * The timestamp sets the name apart from that of a ticket with the same index in a cluster that was
 * restored from a backup.
 */
export function ticketName(
  { partitionId, index, timestamp }: EntryLocation,
  hash: number | undefined,
): string {
  return `t${partitionId}-${index}-${timestamp.toString(36)}${hash === undefined ? '' : `-${hash}`}`;
}

/**
 * Where a ticket is: with the owner of its hash, or without a hash in its partition.
 * @throws INVALID_ARGUMENT
 */
export function homeOfTicket(ticket: unknown): {
  readonly partitionId: PartitionId;
  readonly hash: number | undefined;
} {
  const pattern = /^t(\d{1,10})-\d{1,16}-[0-9a-z]{1,11}(?:-(\d{1,13}))?$/;
  const [, partitionId, hash] = (typeof ticket === 'string' && pattern.exec(ticket)) || [];
  if (partitionId === undefined || Number(hash) >= spaceCountMax * hashEnd)
    throw badArgument('ticket', 'pass the field "ticket" of a write with autoCommit: false');
  return { partitionId: Number(partitionId), hash: hash === undefined ? undefined : Number(hash) };
}
