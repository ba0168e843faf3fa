// Configuration changes as log entries, and their encoding. `membership.ts` says how a change turns
// one configuration into the next (dissertation 4.3).

import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import type { ReplicaId } from './types.ts';

export const ConfChangeKind = { addVoter: 0, addLearner: 1, remove: 2, update: 3 } as const;
export type ConfChangeKind = (typeof ConfChangeKind)[keyof typeof ConfChangeKind];

export interface SingleChange {
  readonly kind: ConfChangeKind;
  readonly replica: ReplicaId;
}

/**
 * Whether a joint configuration is used, and how it is left. `auto`: only for several changes; the
 * leader leaves it. `jointImplicit`: always; the leader leaves it. `jointExplicit`: always; an
 * empty change leaves it.
 */
export const Transition = { auto: 0, jointImplicit: 1, jointExplicit: 2 } as const;
export type Transition = (typeof Transition)[keyof typeof Transition];

/** No changes and `auto`: leave the joint configuration. */
export interface ConfChange {
  readonly transition: Transition;
  readonly changes: readonly SingleChange[];
  /** Opaque to the core. */
  readonly context: Uint8Array;
}

export const leaveJointChange: ConfChange = {
  transition: Transition.auto,
  changes: [],
  context: new Uint8Array(0),
};

export function encodeConfChange(change: ConfChange): Uint8Array {
  const writer = new ByteWriter(16 + change.context.byteLength);
  writer.uint8(change.transition);
  writer.varint(change.changes.length);
  for (const { kind, replica } of change.changes) {
    writer.uint8(kind);
    writer.varint(replica);
  }
  writer.varint(change.context.byteLength);
  writer.raw(change.context);
  return writer.finish();
}

/**
 * An empty payload is the change that leaves a joint configuration.
 *
 * @throws MalformedBytesError
 */
export function decodeConfChange(bytes: Uint8Array): ConfChange {
  if (bytes.byteLength === 0) return leaveJointChange;
  const reader = new ByteReader(bytes);
  const transition = reader.uint8();
  if (!isTransition(transition)) throw new MalformedBytesError(`transition ${transition}`);
  const count = reader.varint();
  const changes: SingleChange[] = [];
  for (let i = 0; i < count; i++) {
    const kind = reader.uint8();
    if (!isConfChangeKind(kind)) throw new MalformedBytesError(`change kind ${kind}`);
    changes.push({ kind, replica: reader.varint() });
  }
  const context = reader.view(reader.varint());
  if (reader.remaining !== 0)
    throw new MalformedBytesError('extra bytes after a configuration change');
  return { transition, changes, context };
}

/** Whether the change empties the outgoing half of a joint configuration. */
export function isLeaveJoint(change: ConfChange): boolean {
  return change.changes.length === 0 && change.transition === Transition.auto;
}

function isTransition(value: number): value is Transition {
  return value >= Transition.auto && value <= Transition.jointExplicit;
}

function isConfChangeKind(value: number): value is ConfChangeKind {
  return value >= ConfChangeKind.addVoter && value <= ConfChangeKind.update;
}
