// A revision says for every hash up to which version a watcher has seen the changes of its keys.
// The versions of a hash only grow, also through splits and merges, so a revision names no
// partition and means the same on every node. As text it is base64url of: the format (u8, 1); a
// hash of the cluster's id (u32); one member's replica id (varint) and directory id (u32); for each
// span its width, as the difference from the width before (zigzag varint), and its version
// (varint).

import { must } from '../../base/assert.ts';
import { countBefore } from '../../base/binary-search.ts';
import { ByteReader, ByteWriter, MalformedBytesError } from '../../base/bytes.ts';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { type Hashes, hashOfKey } from '../../index.ts';
import { hashEnd } from '../store/command.ts';

const format = 1;

/** A span covers the hashes from the end of the span before it up to `endHash`. */
interface Span {
  readonly endHash: number;
  readonly version: number;
}

/** Invariant: ascending, and the last one ends at `hashEnd`. */
export type Revision = Span[];

/**
 * The cluster, as a node's status has it. A cluster that is formed again has the same id, but other
 * directories for its replica ids.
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
  return [{ endHash: hashEnd, version: 0 }];
}

export function spanAt(revision: Revision, hash: number): Span {
  return must(revision[positionOf(revision, hash)], 'a revision covers every hash');
}

/**
 * Raises the version of a range, which must lie within one span. Neighbours of the same version
 * become one.
 */
export function advance(revision: Revision, { fromHash, endHash }: Hashes, version: number): void {
  const span = spanAt(revision, fromHash);
  if (version <= span.version) return;
  const at = positionOf(revision, fromHash);
  const [before, after] = [revision[at - 1], revision[at + 1]];
  const spans = [
    before,
    fromHash > (before?.endHash ?? 0) ? { ...span, endHash: fromHash } : undefined,
    { endHash, version },
    endHash < span.endHash ? span : undefined,
    after,
  ].filter((each) => each !== undefined);
  const joined = spans.filter((each, position) => each.version !== spans[position + 1]?.version);
  revision.splice(Math.max(0, at - 1), before === undefined ? 2 : 3, ...joined);
}

export function formatRevision(revision: Revision, { clusterId, roster }: Issuer): string {
  const writer = new ByteWriter(64);
  writer.uint8(format);
  writer.uint32(hashOfKey(clusterId));
  const witness = roster.find(({ directoryId }) => directoryId !== undefined);
  writer.varint(witness?.replicaId ?? 0);
  writer.uint32(witness?.directoryId ?? 0);
  let [fromHash, width] = [0, 0];
  for (const { endHash, version } of revision) {
    const growth = endHash - fromHash - width;
    writer.varint(growth < 0 ? -2 * growth - 1 : 2 * growth);
    writer.varint(version);
    [fromHash, width] = [endHash, endHash - fromHash];
  }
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
    const witness = roster.find((member) => member.replicaId === replicaId);
    const revision = spansIn(reader);
    if (isOwn && (witness?.directoryId ?? directoryId) === directoryId) return revision;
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

function positionOf(revision: Revision, hash: number): number {
  return countBefore(revision, ({ endHash }) => endHash <= hash);
}

function spansIn(reader: ByteReader): Revision {
  const revision: Revision = [];
  let [endHash, width] = [0, 0];
  while (reader.remaining > 0) {
    const zigzag = reader.varint();
    width += zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2;
    if (width <= 0) throw new MalformedBytesError('an empty span');
    endHash += width;
    revision.push({ endHash, version: reader.varint() });
  }
  if (endHash !== hashEnd) throw new MalformedBytesError('the spans do not cover the hashes');
  return revision;
}
