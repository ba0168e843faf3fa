// Remembers the members that a partition without a state machine has had since the start of its
// log. A new replica begins there (`log-start.ts`), and applies every later change of the members,
// so it must begin with those of that time. The changes cannot be undone to find them.

import { decode, encode } from '../../../base/codec.ts';
import type { ConfState, LogIndex } from '../../../raft/types.ts';
import { decodeMetadata, membersRecordCodec, metaKeys } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMetaLazily } from '../storage/queue.ts';

/** Called when the entry at `endIndex` has replaced these members. */
export function noteEarlierMembers(
  partition: Partition,
  endIndex: LogIndex,
  confState: ConfState,
): void {
  const { machine, retention } = partition;
  if (machine !== undefined) return;
  forgetCompacted(partition);
  retention.earlierMembers = [...retention.earlierMembers, { endIndex, confState }];
}

function forgetCompacted({ retention, raft }: Partition): void {
  const { earlierMembers } = retention;
  if (earlierMembers.length > 0)
    retention.earlierMembers = earlierMembers.filter(
      ({ endIndex }) => endIndex > raft.log.compactedIndex,
    );
}

/** @param index in the log, applied, and at least `membersKnownIndex` */
export function membersAt({ retention, raft }: Partition, index: LogIndex): ConfState {
  const next = retention.earlierMembers.find(({ endIndex }) => endIndex > index);
  return next?.confState ?? raft.confState;
}

/** Called before a base is queued. A start applies the changes after that base again. */
export function storeEarlierMembers(
  replicas: Replicas,
  partition: Partition,
  baseIndex: LogIndex,
): void {
  forgetCompacted(partition);
  const { membersKnownIndex: knownIndex, earlierMembers } = partition.retention;
  const changes = earlierMembers.filter(({ endIndex }) => endIndex <= baseIndex);
  const bytes = encode(membersRecordCodec, { knownIndex, baseIndex, changes });
  storeMetaLazily(replicas, metaKeys.earlierMembers + partition.id, bytes);
}

/** @throws WAL_CORRUPT */
export function loadEarlierMembers(
  { partitions }: Replicas,
  meta: ReadonlyMap<string, Uint8Array>,
): void {
  for (const { id, retention, storage } of partitions.values()) {
    const bytes = meta.get(metaKeys.earlierMembers + id);
    const found =
      bytes && decodeMetadata('the earlier members', () => decode(membersRecordCodec, bytes));
    // A base that was stored without the record, as after a downgrade, may follow further changes.
    if (found === undefined || found.baseIndex < storage.baseIndex) continue;
    retention.membersKnownIndex = Math.min(found.knownIndex, storage.baseIndex);
    retention.earlierMembers = found.changes.filter(
      ({ endIndex }) => endIndex <= storage.baseIndex,
    );
  }
}
