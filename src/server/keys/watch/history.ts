// The latest changes of keys on a node, in memory, from which watches are served. The Raft log
// cannot replace them: it does not say which conditional writes took effect, and a merge deletes
// it. The history is not replicated state; a restart rebuilds it from the entries that are applied
// again.
//
// The changes of all replicas lie in one `ChangeLog`, which drops the oldest when it is full. Each
// replica has a track, which lists its own changes. When a split or merge moves a range of key
// hashes from one partition (the source) to another (the target), the earlier changes stay in the
// source's track. The target's track only gets a handover, which points to the source's. A watch
// that asks the target for changes from before the move is served by following that pointer.

import { countBefore } from '../../../base/binary-search.ts';
import type { KeyMove, PartitionId } from '../../../index.ts';
import {
  type Change,
  type ChangesPage,
  type ChangesQuery,
  changeBytes,
  pageBytes,
} from '../store/watch-queries.ts';
import { ChangeLog } from './change-log.ts';

/** Splits and merges that a node remembers. */
export const handoversMax = 1_024;

/** The history of one replica. A version here is that of a write: normally its log index. */
export interface Track {
  readonly log: ChangeLog<Track>;
  /**
   * The addresses of the replica's changes in the log, ascending. Invariant: all changes with
   * versions above `keptAfter` are among them.
   */
  addresses: number[];
  /** The log has dropped this many at the beginning of `addresses`. */
  droppedCount: number;
  /** Changes up to this version may be missing, so a watch cannot resume before it. */
  keptAfter: number;
  /** Invariant: no change so far has a higher version, and every later change has a higher one. */
  version: number;
  /** The replica has applied the last entry of a partition that is merged into another. */
  isSealed: boolean;
  /** The ranges that the partition has taken over, ascending by `rangeVersion`. */
  readonly handovers: Handover[];
}

/** A hash range that a split or merge has moved. Each such move raises the `rangeVersion`. */
interface Handover extends Pick<KeyMove, 'range' | 'rangeVersion'> {
  /**
   * The changes of the range up to this version were made in the source, and later ones in the
   * target.
   */
  readonly version: number;
  /** Undefined if this node has not seen all changes of the source. */
  readonly source: Track | undefined;
}

export class History {
  readonly #bytesMax: number;
  readonly #tracks = new Map<PartitionId, Track>();
  readonly #log = new ChangeLog<Track>();
  readonly #handovers: { readonly target: Track; readonly handover: Handover }[] = [];

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  trackOf(partitionId: PartitionId): Track {
    let track = this.#tracks.get(partitionId);
    if (track === undefined) {
      track = {
        log: this.#log,
        addresses: [],
        droppedCount: 0,
        keptAfter: 0,
        version: 0,
        isSealed: false,
        handovers: [],
      };
      this.#tracks.set(partitionId, track);
    }
    return track;
  }

  /** Notes a command; one without effect has no change. The value is copied. */
  noteCommand(track: Track, version: number, change: Change | undefined): void {
    track.version = Math.max(track.version, version);
    if (change === undefined) return;
    track.addresses.push(this.#log.append(track, change));
    while (this.#log.bytes > this.#bytesMax) this.#dropOldest();
  }

  /** The replica has restored a snapshot at this version, so it lacks the changes up to there. */
  noteSnapshot(partitionId: PartitionId, version: number): void {
    const track = this.trackOf(partitionId);
    track.keptAfter = version;
    track.version = version;
  }

  /**
   * @param version the write version of `move.partitionId` at the log entry of the split or merge
   */
  noteMove(move: KeyMove, version: number): void {
    const { kind, range, rangeVersion } = move;
    const source = this.trackOf(move.sourceId);
    if (kind === 'seal') {
      source.isSealed = true;
      return;
    }
    this.trackOf(move.partitionId).version = version;
    const target = this.trackOf(move.targetId);
    const isSourceComplete = kind === 'split' || source.isSealed;
    const handover = {
      range,
      rangeVersion,
      version,
      source: isSourceComplete ? source : undefined,
    };
    // A split is its target's first handover, but may be noted late: after a restart, the source
    // may replay it after the target has replayed a merge.
    if (kind === 'split') target.handovers.unshift(handover);
    else target.handovers.push(handover);
    this.#handovers.push({ target, handover });
    for (const old of this.#handovers.splice(0, this.#handovers.length - handoversMax)) {
      old.target.keptAfter = Math.max(old.target.keptAfter, old.handover.version);
      old.target.handovers.splice(old.target.handovers.indexOf(old.handover), 1);
    }
  }

  /** The partition no longer exists. Its changes remain for the handovers that point to it. */
  noteEnd(partitionId: PartitionId): void {
    this.#tracks.delete(partitionId);
  }

  #dropOldest(): void {
    const { owner: track, version } = this.#log.dropOldest();
    track.keptAfter = Math.max(track.keptAfter, version);
    track.droppedCount += 1;
    // Shortening an array moves the rest of it, so the array is shortened only when the rest is the
    // smaller part.
    if (2 * track.droppedCount < track.addresses.length) return;
    track.addresses = track.addresses.slice(track.droppedCount);
    track.droppedCount = 0;
  }
}

/**
 * The next page of changes with versions above `query.after`, for key hashes that the partition of
 * `owner` owns now. The page comes from a single track, so it may cover fewer hashes (`endHash`)
 * and versions (`through`) than there are; the watch then asks again for the rest. Undefined if the
 * history lacks some of these changes.
 */
export function pageOf(owner: Track, query: ChangesQuery): ChangesPage | undefined {
  const { fromHash, after = owner.version } = query;
  let { endHash } = query;
  let track = owner;
  let followedHandover: Handover | undefined;
  /**
   * The first version at which a handover brought in queried hashes that this page leaves out. The
   * page stops there, because a later entry may change keys on both sides of `endHash`, and the
   * page would have only a part of that entry.
   */
  let joinedVersion = Number.POSITIVE_INFINITY;
  // Follow the handovers backwards to the partition that owned `fromHash` at version `after`. On
  // the way, lower `endHash` so that all hashes of the page have that same history.
  for (;;) {
    const rangeVersionBound = followedHandover?.rangeVersion ?? Number.POSITIVE_INFINITY;
    let latestHandover: Handover | undefined;
    for (const handover of track.handovers) {
      const { version, rangeVersion, range } = handover;
      if (version <= after || rangeVersion >= rangeVersionBound || range.endHash <= fromHash)
        continue;
      if (range.fromHash <= fromHash) latestHandover = handover;
      else if (range.fromHash < endHash) joinedVersion = Math.min(joinedVersion, version);
      endHash = Math.min(endHash, latestHandover === handover ? range.endHash : range.fromHash);
    }
    if (latestHandover === undefined) break;
    if (latestHandover.source === undefined) return undefined;
    followedHandover = latestHandover;
    track = latestHandover.source;
  }
  if (after < track.keptAfter) return undefined;
  const version = Math.min((followedHandover ?? owner).version, joinedVersion);
  const first = positionAfter(track, after);
  const end = positionAfter(track, version);
  const changes: Change[] = [];
  for (let at = first, bytes = 0; at < end; at++) {
    const change = track.log.changeAt(track.addresses[at] as number);
    // End a page only between entries: a watch cannot resume in the middle of one.
    if (bytes >= pageBytes && change.version !== changes.at(-1)?.version) break;
    changes.push(change);
    bytes += changeBytes(change);
  }
  const cutAt = first + changes.length < end ? changes.at(-1)?.version : undefined;
  const isLast = cutAt === undefined && followedHandover === undefined && version === owner.version;
  return { endHash, through: cutAt ?? version, changes, isLast };
}

/** The position in `addresses` of the first change that is kept and has a higher version. */
function positionAfter({ log, addresses }: Track, version: number): number {
  return countBefore(
    addresses,
    (address) => !log.has(address) || log.versionAt(address) <= version,
  );
}
