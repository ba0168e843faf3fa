// The direct requests: what nodes ask each other outside of a cluster's connections
// (`Transport.ask`), and their encoding. Every answer is the whole state of the node that gives it,
// and every request is safe to retry. In answers, `genesis` is the bootstrap record, and `roster`
// is the membership.

import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { list, record, text as textCodec, whole } from '../../../base/codec.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { keyRoutings, memberCountMax, memberRoles } from '../../../base/node-limits.ts';
import { ownGeneration, releaseVersion } from '../../../base/release.ts';
import { type AcceptorState, decodeAcceptor, encodeAcceptor } from '../../../cluster/acceptor.ts';
import type { KeyRouting } from '../../../cluster/hash-ranges.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import { decodeRoster, encodeRoster, type Roster } from '../../../cluster/roster.ts';
import {
  decodeSystemState,
  encodeSystemState,
  type SystemState,
} from '../../../cluster/system-state.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { Endpoint, NodeId, Transport } from '../../../ports/transport.ts';
import type { Genesis } from '../../shared/index.ts';
import { encodeGenesis, readGenesis } from '../../shared/index.ts';

export interface JoinRequest {
  readonly kind: 'join';
  readonly clusterId: string;
  /** The nonce of the caller's data directory. */
  readonly nonce: string;
  readonly endpoint: Endpoint;
  readonly role: MemberRole;
}

export type DirectRequest =
  /**
   * Asks only for the answer. The caller adds its endpoint, so that a node without a cluster can
   * ask back.
   */
  | { readonly kind: 'lookup'; readonly endpoint: Endpoint | undefined }
  | JoinRequest
  /** The steps by which new nodes agree on a bootstrap record (`cluster/acceptor.ts`). */
  | { readonly kind: 'prepare'; readonly ballot: number }
  | { readonly kind: 'accept' | 'chosen'; readonly ballot: number; readonly record: SystemState };

/** What every answer says about the node that gives it. */
interface About {
  /** The version of its package. */
  readonly release: string;
  readonly generation: number;
  /** Its wall clock. */
  readonly wallMs: number;
}

const aboutCodec = record<About>({ release: textCodec, generation: whole, wallMs: whole });
const aliasesCodec = list(textCodec, memberCountMax);

export function aboutSelf(clock: Clock): About {
  const wallMs = Math.max(0, Math.floor(clock.wallMs()));
  return { release: releaseVersion, generation: ownGeneration, wallMs };
}

/** The answer of a node that has a bootstrap record. */
export interface MemberAnswer {
  readonly kind: 'member';
  /** The endpoints of the answering node and of the nodes that it reaches. */
  readonly endpoints: ReadonlyMap<NodeId, Endpoint>;
  readonly genesis: Genesis;
  readonly roster: Roster;
  /** Why the member has not admitted the asking node yet. */
  readonly problem: string | undefined;
  readonly about: About;
}

/** The answer of a node without a cluster. */
export interface NewcomerAnswer {
  readonly kind: 'newcomer';
  /** The endpoints of the answering node and of the nodes that it reaches. */
  readonly endpoints: ReadonlyMap<NodeId, Endpoint>;
  readonly acceptor: AcceptorState;
  /** The node's option `bootstrapExpect`; 0 if the node only joins. */
  readonly expectedCount: number;
  readonly partitionCount: number;
  readonly keyRouting: KeyRouting;
  /** Whether the node has stored what `prepare` or `accept` asked for. */
  readonly isGranted: boolean;
  readonly about: About;
  /** Further endpoints of the node's host and port. */
  readonly aliases: readonly Endpoint[];
}

export type DirectResponse = MemberAnswer | NewcomerAnswer;

/** An answer, with the node that gave it. */
export type Heard<Kind extends DirectResponse = DirectResponse> = Kind & {
  readonly nodeId: NodeId;
  readonly askedAt: Endpoint;
};

/** Asks once. Never rejects: a node that does not answer is the usual case here. */
export async function askNode(
  transport: Pick<Transport, 'ask'>,
  endpoint: Endpoint,
  request: DirectRequest,
): Promise<Heard | KommanderError> {
  try {
    if (transport.ask === undefined) throw new Error('the transport has no ask()');
    const { nodeId, bytes } = await transport.ask(endpoint, encodeRequest(request));
    return { ...decodeAnswer(bytes), nodeId, askedAt: endpoint };
  } catch (cause) {
    if (isKommanderError(cause)) return cause;
    return new KommanderError(`${endpoint} gave no valid answer: ${String(cause)}`, {
      code: 'TRANSPORT_FAILED',
      details: { endpoint },
      cause,
    });
  }
}

const formatVersion = 1;
/** A kind is encoded as its position here. */
const requestKinds = ['lookup', 'join', 'prepare', 'accept', 'chosen'] as const;
const answerKinds = ['member', 'newcomer'] as const;
/** The longest nonce or endpoint in a request. Both may get into the roster. */
const textCharsMax = 300;

export function encodeRequest(request: DirectRequest): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(formatVersion);
  writer.uint8(requestKinds.indexOf(request.kind));
  if (request.kind === 'lookup') writer.text(request.endpoint ?? '');
  else if (request.kind === 'join') {
    for (const text of [request.clusterId, request.nonce, request.endpoint]) writer.text(text);
    writer.uint8(memberRoles.indexOf(request.role));
  } else {
    writer.varint(request.ballot);
    if (request.kind !== 'prepare') writer.block(encodeSystemState(request.record));
  }
  return writer.finish();
}

/**
 * Bytes after the known fields are ignored, so that later releases can add some.
 * @throws MalformedBytesError
 */
export function decodeRequest(bytes: Uint8Array): DirectRequest {
  const reader = readerOf(bytes);
  const kind = reader.choice(requestKinds);
  const text = (charsMin = 1): string => {
    const value = reader.text();
    if (value.length >= charsMin && value.length <= textCharsMax) return value;
    throw new MalformedBytesError(`a string of ${value.length} characters`);
  };
  switch (kind) {
    case 'lookup':
      return { kind, endpoint: text(0) || undefined };
    case 'join': {
      const [clusterId, nonce, endpoint] = [text(), text(), text()];
      return { kind, clusterId, nonce, endpoint, role: reader.choice(memberRoles) };
    }
    case 'prepare':
      return { kind, ballot: reader.varint() };
    default:
      return { kind, ballot: reader.varint(), record: decodeSystemState(reader.block()) };
  }
}

export function encodeAnswer(answer: DirectResponse): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(formatVersion);
  writer.uint8(answerKinds.indexOf(answer.kind));
  const endpoints = [...answer.endpoints].slice(0, memberCountMax);
  writer.varint(endpoints.length);
  for (const text of endpoints.flat()) writer.text(text);
  if (answer.kind === 'member') {
    writer.block(encodeGenesis(answer.genesis));
    writer.block(encodeRoster(answer.roster));
    writer.text(answer.problem ?? '');
  } else {
    writer.block(encodeAcceptor(answer.acceptor));
    writer.varint(answer.expectedCount);
    writer.varint(answer.partitionCount);
    writer.uint8(Number(answer.isGranted));
    writer.uint8(keyRoutings.indexOf(answer.keyRouting));
  }
  aboutCodec.write(writer, answer.about);
  if (answer.kind === 'newcomer' && answer.aliases.length > 0)
    aliasesCodec.write(writer, answer.aliases.slice(0, memberCountMax));
  return writer.finish();
}

/** As `decodeRequest`. @throws MalformedBytesError, WAL_VERSION */
export function decodeAnswer(bytes: Uint8Array): DirectResponse {
  const reader = readerOf(bytes);
  const kind = reader.choice(answerKinds);
  const pairs = reader.list(memberCountMax, () => [reader.text(), reader.text()] as const);
  const endpoints = new Map(pairs);
  if (kind === 'member') {
    const genesis = readGenesis(reader.block());
    const roster = decodeRoster(reader.block());
    return {
      kind,
      endpoints,
      genesis,
      roster,
      problem: reader.text() || undefined,
      about: aboutCodec.read(reader),
    };
  }
  return {
    kind,
    endpoints,
    acceptor: decodeAcceptor(reader.block()),
    expectedCount: reader.varint(),
    partitionCount: reader.varint(),
    isGranted: reader.choice([false, true]),
    keyRouting: reader.choice(keyRoutings),
    about: aboutCodec.read(reader),
    aliases: reader.remaining > 0 ? aliasesCodec.read(reader) : [],
  };
}

function readerOf(bytes: Uint8Array): ByteReader {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version !== formatVersion) throw new MalformedBytesError(`a message of version ${version}`);
  return reader;
}
