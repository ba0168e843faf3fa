// Encodes the membership changes that a follower forwards to the leader: node ids and their new
// roles. Only the leader turns them into a log entry.

import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import type { MembershipChange } from '../ports/calls.ts';
import type { LogIndex } from '../raft/types.ts';

export interface MembershipRequest {
  readonly changes: readonly MembershipChange[];
  /** The changes were planned for the members at this index, and fail if those are outdated. */
  readonly plannedAtIndex: LogIndex | undefined;
}

const formatVersion = 1;
/** The format with `plannedAtIndex`. */
const plannedVersion = 2;
/** The kinds by their encoded numbers. */
const kinds = ['addVoter', 'addLearner', 'remove'] as const;

export function encodeMembershipChanges({
  changes,
  plannedAtIndex,
}: MembershipRequest): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(plannedAtIndex === undefined ? formatVersion : plannedVersion);
  if (plannedAtIndex !== undefined) writer.varint(plannedAtIndex);
  writer.varint(changes.length);
  for (const { kind, nodeId } of changes) {
    writer.uint8(kinds.indexOf(kind));
    writer.text(nodeId);
  }
  return writer.finish();
}

/** @throws MalformedBytesError */
export function decodeMembershipChanges(bytes: Uint8Array): MembershipRequest {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version !== formatVersion && version !== plannedVersion)
    throw new MalformedBytesError(`changes of version ${version}`);
  const plannedAtIndex = version === plannedVersion ? reader.varint() : undefined;
  const changes = reader.list(reader.remaining, () => ({
    kind: reader.choice(kinds),
    nodeId: reader.text(),
  }));
  if (reader.remaining !== 0) throw new MalformedBytesError('extra bytes after membership changes');
  return { changes, plannedAtIndex };
}
