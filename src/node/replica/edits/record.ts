// Keeps the node's record of its code: compares it with the code of a start, and stores it.

import { encode } from '../../../base/codec.ts';
import { isRetired } from '../../../cluster/partition-map.ts';
import { commandKeyOf, editedCommands, fingerprintsIn } from '../../../ports/fingerprints.ts';
import type { StoredPartition } from '../../../ports/wal.ts';
import {
  acceptanceOf,
  codeIdOf,
  codeRecordCodec,
  codeTagsOf,
  type EditMark,
  editedSince,
  fingerprintsCodec,
  fingerprintsMax,
  metaKeys,
  storedCodeRecord,
} from '../../shared/index.ts';
import { isUnsettled, ofPartition } from '../code-gate.ts';
import type { Replicas } from '../state/context.ts';
import { storeMeta, storeMetaLazily } from '../storage/queue.ts';

/** Called at the start, before the partitions are opened. @throws WAL_CORRUPT */
export function loadEdits(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  const { edits, settings } = replicas;
  const former = storedCodeRecord(meta);
  edits.former = former;
  edits.own = fingerprintsIn(settings.machines, settings.stateMachine).slice(0, fingerprintsMax);
  edits.ownBytes = encode(fingerprintsCodec, edits.own);
  edits.codeId = codeIdOf(edits.own);
  edits.tags = codeTagsOf(edits.own);
  for (const mark of former.marks) edits.marks.set(mark.partitionId, mark);
}

/**
 * A closing node may learn that entries are committed, and no longer apply them. Under other code,
 * the start must not apply them either, because a peer may have.
 */
export function withoutUnapplied({ edits }: Replicas, stored: StoredPartition): StoredPartition {
  const { partitionId, hardState } = stored;
  const { applied, codeId } = edits.former;
  const atClose =
    codeId === edits.codeId ? undefined : applied.find((each) => each.partitionId === partitionId);
  const index = atClose?.index ?? edits.marks.get(partitionId)?.unsettledIndex ?? Infinity;
  const commitIndex = Math.max(index, stored.base.index);
  return commitIndex < hardState.commitIndex
    ? { ...stored, hardState: { ...hardState, commitIndex } }
    : stored;
}

/** Called when the partitions are open, before any entry is applied. */
export function findEdits(replicas: Replicas): void {
  const { edits, settings, partitions } = replicas;
  const { former } = edits;
  const isAccepted = settings.acceptCode === acceptanceOf(edits.codeId, former.codeId);
  const edited = isAccepted ? [] : editedCommands(edits.own, former.fingerprints);
  const tags = new Map(former.restored.map(({ partitionId, tag }) => [partitionId, tag]));
  for (const { id, raft } of partitions.values()) {
    const [tag, ownTags] = [tags.get(id), ofPartition(replicas, id, edits.tags)];
    if (ownTags.length === 0) continue;
    const sinceBackup = tag === undefined ? undefined : editedSince(tag, ownTags);
    const found = sinceBackup ? [sinceBackup] : ofPartition(replicas, id, edited);
    if (found.length > 0) edits.ofStart.set(id, found);
    // While its mark was unsettled, a replica has applied nothing.
    if (!former.isClosed && !isUnsettled(replicas, id))
      edits.uncertainEnds.set(id, raft.log.lastIndex);
  }
  edits.isChecking = edits.ofStart.size > 0;
  storeEdits(replicas);
}

/** A start that is refused leaves the record alone, so that the former code is no edit. */
export function storeEdits(replicas: Replicas, isClosed = false): void {
  const { own, codeId, former, marks, isChecking } = replicas.edits;
  if (isChecking || (own.length === 0 && former.fingerprints.length === 0)) return;
  // A service or a command may be absent for a while, and return edited.
  const all = new Map([...former.fingerprints, ...own].map((each) => [commandKeyOf(each), each]));
  for (const id of marks.keys()) if (isRetired(replicas.cluster.map, id)) marks.delete(id);
  const fingerprints = [...all.values()].slice(-fingerprintsMax);
  const applied = isClosed ? appliedIndexes(replicas) : [];
  const record = {
    codeId,
    fingerprints,
    isClosed,
    applied,
    marks: [...marks.values()],
    restored: [],
  };
  // The last commit indexes are written lazily too, and `isClosed` must not come before them.
  const store = isClosed ? storeMetaLazily : storeMeta;
  store(replicas, metaKeys.code, encode(codeRecordCodec, record));
}

/** Also those that have applied all, because the node takes entries until its last write. */
function appliedIndexes({ partitions }: Replicas): EditMark[] {
  return [...partitions.values()]
    .filter(({ versionState }) => versionState !== undefined)
    .map(({ id: partitionId, applyState }) => ({ partitionId, index: applyState.lastApplied }));
}

/**
 * Called when a closing node applies no more entries. After a kill, the record says so only once
 * the replicas have got past what the killed process may have run.
 */
export function noteClosed(replicas: Replicas): void {
  const isPast = ([id, endIndex]: readonly [number, number]): boolean => {
    const { raft, stopError, applyState } = replicas.partitions.get(id) ?? {};
    if (raft === undefined || stopError !== undefined) return true;
    return (applyState?.lastApplied ?? 0) >= Math.min(endIndex, raft.log.lastIndex);
  };
  if (replicas.edits.uncertainEnds.entries().every(isPast)) storeEdits(replicas, true);
}
