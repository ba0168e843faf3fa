// The node's metadata in the store (`meta`): keys and encodings.

import { ByteReader, MalformedBytesError, utf8Text, writeUint53 } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import { readmissionAdvice } from '../../../base/wording.ts';

export const metaKeys = {
  /** The bootstrap record and this node's acceptance of it (`genesis-record.ts`). */
  genesis: 'genesis',
  /**
   * The newest committed membership that this node knows; absent at version 0
   * (`cluster/roster.ts`).
   */
  roster: 'roster',
  /**
   * The newest committed partition map that this node knows; absent at version 0
   * (`cluster/map-format.ts`).
   */
  map: 'partition-map',
  /**
   * The hash spaces (one per state machine) of stored partitions that the map does not list
   * (`spaces.ts`).
   */
  spaces: 'hash-spaces',
  /**
   * Present until a node that joins or forms a cluster has its bootstrap record
   * (`cluster/acceptor.ts`).
   */
  acceptor: 'pledge',
  /** Present while a backup is being restored into the store; no node may open it then. */
  restoring: 'restoring',
  /** The id of the node that owns the directory, as UTF-8. */
  nodeId: 'node-id',
  /** Number of starts of this node. */
  incarnation: 'incarnation',
  /** The last known starts of the other members (`gossip/starts.ts`). */
  starts: 'member-starts',
  /** Where the other members were last reached (`gossip/last-endpoints.ts`). */
  lastEndpoints: 'last-endpoints',
  /** The last starts with this directory. */
  ownStarts: 'own-starts',
  /** The runtime of the last start, as UTF-8 (`replays.ts`). */
  runtime: 'runtime',
  /** The same with the C library, or the runtimes under which a restored log was applied. */
  fullRuntime: 'full-runtime',
  /** Metadata of the snapshots taken at the last graceful shutdown (`replays.ts`). */
  stopNotes: 'stop-notes',
  /** Present once a log has been kept for a listener of `entryRestored`. */
  restoreListener: 'restore-listener',
  /** Present once the node has had the option `savedIndex`. */
  savedIndex: 'saved-index',
  /** With a partition's id after it: the last entry that its log has skipped, or 0. */
  missedEntries: 'missed-entries-',
  /** With a partition's id after it: its members before the base (`earlier-members.ts`). */
  earlierMembers: 'earlier-members-',
  /** With a partition's id after it: the first entry that the saved state may lack, or 0. */
  untakenEntry: 'untaken-entry-',
  /** With a partition's id after it: the program's last checkpoint in its restored log. */
  restoredCheckpoint: 'restored-checkpoint-',
  /**
   * With a partition's id after it, as UTF-8: `refused` or the name of a snapshot, and the index at
   * which the machine's own store is refused, or has that snapshot (`uncertain-store.ts`).
   */
  ownStore: 'own-store-',
  /** With a partition's id after it: its first store after a recovery (`recovered-store.ts`). */
  recoveredStore: 'recovered-store-',
  /** The sets of machines that the cluster has run (`replica/images.ts`). */
  images: 'images',
  /** The fields that `initial` has had in each version of a service (`added-fields.ts`). */
  initialFields: 'initial-fields',
  /** The fingerprints of the commands at the last start, and earlier edits (`code-record.ts`). */
  code: 'code',
  /** How old the entries of the session tables are (`sessions/ages.ts`). */
  sessionAges: 'session-ages',
  /** The entries that an operator has decided to skip (`skips.ts`). */
  skips: 'skips',
  /** The entries at which replicas have stopped (`skips.ts`). */
  stops: 'stops',
  /** The replicas that may have diverged (`divergence/stored-divergences.ts`). */
  doubts: 'doubts',
  /** The suspected divergences that no comparison has decided yet, in the same form. */
  openDoubts: 'open-doubts',
  /** What the cluster remembers of its continuous backup (`node-backup/memory-format.ts`). */
  backup: 'backup',
  /**
   * The recovery points that the backup lacks, in pages whose numbers follow this key, and their
   * partition maps.
   */
  backupCuts: 'backup-cuts',
  backupMaps: 'backup-maps',
  /** The members' retention periods, and the repairs of states (`node-backup/member-survey.ts`). */
  backupSurvey: 'backup-survey',
  /** Where the backup ends the partitions of absent services (`node-backup/known-ends.ts`). */
  stoppedEnds: 'stopped-ends',
  /** The level of release that all members are known to have (`peers/releases.ts`). */
  clusterLevel: 'cluster-level',
  /** The other members that have `holdGeneration` (`holds.ts`). */
  holds: 'member-holds',
  /**
   * The time watermark of the last write, not below any timestamp of this node (`time/marks.ts`).
   */
  clockFloor: 'clock-floor',
  /**
   * The timestamp at which the clock resumes after a restart; present only while it is below
   * `clockFloor`.
   */
  clockSetBack: 'clock-set-back',
  /**
   * The highest timestamp of an entry; written only while it is ahead of the node's time
   * (`time/monotonic-timestamps.ts`).
   */
  clockHighest: 'clock-highest',
  /**
   * The longest leader lease that this node has granted, in ms; absent before the first request
   * (`reads/promises.ts`).
   */
  promiseMs: 'lease-promise-ms',
} as const;

export function encodeNumber(value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  writeUint53(bytes, 0, value);
  return bytes;
}

/** @throws WAL_CORRUPT */
export function decodeNumber(bytes: Uint8Array | undefined): number {
  if (bytes === undefined) return 0;
  return decodeMetadata('a number', () => {
    const reader = new ByteReader(bytes);
    const value = reader.uint53();
    if (reader.remaining !== 0) throw new MalformedBytesError('unexpected bytes after a number');
    return value;
  });
}

/**
 * Decodes a value of the metadata. The store has its own checksums, so a malformed value is damage
 * that they did not detect.
 *
 * @throws WAL_CORRUPT
 */
export function decodeMetadata<Value>(name: string, decode: () => Value): Value {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw new KommanderError(
      `the metadata of the store is damaged: ${name} cannot be read (${error.message}). ${readmissionAdvice}`,
      { code: 'WAL_CORRUPT', cause: error },
    );
  }
}

/** @throws WAL_CORRUPT the restore of a backup into this store was interrupted */
export function checkRestored(meta: ReadonlyMap<string, Uint8Array>): void {
  if (!meta.has(metaKeys.restoring)) return;
  throw new KommanderError(
    'the restore of a backup into this store was interrupted; empty its directory, then restore again',
    { code: 'WAL_CORRUPT' },
  );
}

/**
 * The runtime under which a store's log was last applied, if that is known.
 *
 * @throws WAL_CORRUPT
 */
export function storedRuntime(meta: ReadonlyMap<string, Uint8Array>): string | undefined {
  const [short, full] = [meta.get(metaKeys.runtime), meta.get(metaKeys.fullRuntime)].map(
    (bytes) => bytes && decodeMetadata('the runtime', () => utf8Text(bytes).trimEnd()),
  );
  // After a downgrade, only the short name is kept up to date.
  return full?.startsWith(short ?? '') ? full : short;
}
