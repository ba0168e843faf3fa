// A revision is the cursor from which a watch resumes. Unlike etcd's, it cannot be one number,
// because each partition has a log of its own. It is a list of spans: ranges of key hashes, each
// with the version (normally a log index) up to which the watcher has seen the changes of those
// keys. The versions of a hash only grow, also through splits and merges, so a revision names no
// partition and means the same on every node.
//
// As text it is
// base64url of: the format (u8, 1); a hash of the cluster's id (u32); one member's replica id
// (varint) and directory id (u32); the spans (`writeSpans`).

import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { invalidArgument, KommanderError } from '../../../base/errors.ts';
import { readSpans, type Spans, uniformSpans, writeSpans } from '../../../base/hash-spans.ts';
import { hashOfKey } from '../../../index.ts';

const format = 1;

export type Revision = Spans;

/**
 * The cluster that issues revisions, as a node's status has it. A cluster that is formed again has
 * the same id, but new data directories. So a revision names one member's directory, to tell the
 * two apart.
 */
export interface Issuer {
  readonly clusterId: string;
  readonly roster: readonly {
    readonly replicaId: number;
    readonly directoryId?: number | undefined;
  }[];
}

/** The revision before the first write. */
export function firstRevision(): Revision {
  return uniformSpans(0);
}

export function formatRevision(revision: Revision, { clusterId, roster }: Issuer): string {
  const writer = new ByteWriter(64);
  writer.uint8(format);
  writer.uint32(hashOfKey(clusterId));
  const namedMember = roster.find(({ directoryId }) => directoryId !== undefined);
  writer.varint(namedMember?.replicaId ?? 0);
  writer.uint32(namedMember?.directoryId ?? 0);
  writeSpans(writer, revision);
  return Buffer.from(writer.finish()).toString('base64url');
}

/** @throws INVALID_ARGUMENT, REVISION_GONE it is from another cluster */
export function parseRevision(text: string, { clusterId, roster }: Issuer): Revision {
  if (text === '0') return firstRevision();
  try {
    const bytes = Buffer.from(text, 'base64url');
    const reader = new ByteReader(bytes);
    if (bytes.toString('base64url') !== text || reader.uint8() !== format)
      throw new MalformedBytesError('unknown format');
    const isOwn = reader.uint32() === hashOfKey(clusterId);
    const [replicaId, directoryId] = [reader.varint(), reader.uint32()];
    const namedMember = roster.find((member) => member.replicaId === replicaId);
    const revision = readSpans(reader);
    if (reader.remaining > 0) throw new MalformedBytesError('bytes follow the spans');
    if (isOwn && (namedMember?.directoryId ?? directoryId) === directoryId) return revision;
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw invalidArgument('from', 'a revision is the id of an event of a watch, or 0');
  }
  throw revisionGone('it is from another cluster');
}

export function revisionGone(reason: string): KommanderError {
  return new KommanderError(
    `the watch cannot continue from its revision: ${reason}; begin again with a list of the keys`,
    { code: 'REVISION_GONE', details: { reason } },
  );
}
