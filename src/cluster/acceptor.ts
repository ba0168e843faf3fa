// How nodes without a list of members agree on one bootstrap record. Raft needs known members, so
// this is one decision of Paxos (Lamport, "Paxos Made Simple", 2.2), in which every new node is an
// acceptor. The functions are pure. An acceptor's state must be durable before another node hears
// of it.

import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import { decodeSystemState, encodeSystemState, type SystemState } from './system-state.ts';

export interface BallotRecord {
  readonly ballot: number;
  readonly record: SystemState;
}

/** What a node without a cluster has stored as an acceptor. */
export interface AcceptorState {
  /**
   * The nonce of the node's data directory, by which a cluster that has admitted the node
   * recognises it after a crash.
   */
  readonly nonce: string;
  /** The acceptor accepts no record of a lower ballot. */
  readonly promised: number;
  /** Invariant: its ballot is at most `promised`. */
  readonly accepted: BallotRecord | undefined;
}

/**
 * How many nodes must agree. Paxos needs any two quorums to overlap. They do if fewer than twice
 * `expectedCount` nodes exist, or if both proposers know of all nodes.
 */
export function foundingQuorum(nodes: {
  readonly expectedCount: number;
  readonly knownCount: number;
}): number {
  return Math.max(nodes.expectedCount, Math.floor(nodes.knownCount / 2) + 1);
}

/**
 * The acceptor's state after a promise; undefined if it refuses. A ballot is promised once, so only
 * one proposer can use it.
 */
export function afterPrepare(acceptor: AcceptorState, ballot: number): AcceptorState | undefined {
  return ballot > acceptor.promised ? { ...acceptor, promised: ballot } : undefined;
}

/** The acceptor's state after it has accepted a record; undefined if it refuses. */
export function afterAccept(
  acceptor: AcceptorState,
  { ballot, record }: BallotRecord,
): AcceptorState | undefined {
  if (ballot < acceptor.promised) return undefined;
  return { ...acceptor, promised: ballot, accepted: { ballot, record } };
}

/**
 * The record that must be proposed after these promises, because it may have been chosen; undefined
 * if any will do.
 */
export function boundRecord(promises: readonly AcceptorState[]): SystemState | undefined {
  const accepted = promises.flatMap((acceptor) => acceptor.accepted ?? []);
  return accepted.sort((a, b) => b.ballot - a.ballot)[0]?.record;
}

const formatVersion = 1;

export function encodeAcceptor({ nonce, promised, accepted }: AcceptorState): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(formatVersion);
  writer.text(nonce);
  writer.varint(promised);
  if (accepted !== undefined) {
    writer.varint(accepted.ballot);
    writer.raw(encodeSystemState(accepted.record));
  }
  return writer.finish();
}

/** @throws MalformedBytesError */
export function decodeAcceptor(bytes: Uint8Array): AcceptorState {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version !== formatVersion)
    throw new MalformedBytesError(`an acceptor state of version ${version}`);
  const nonce = reader.text();
  const promised = reader.varint();
  if (reader.remaining === 0) return { nonce, promised, accepted: undefined };
  const ballot = reader.varint();
  const record = decodeSystemState(reader.view(reader.remaining));
  return { nonce, promised, accepted: { ballot, record } };
}
