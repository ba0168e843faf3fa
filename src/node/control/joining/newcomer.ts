// The state of a newcomer, a node that has no cluster yet, and its answers to other nodes.
//
// With the option `bootstrapExpect`, newcomers found a cluster by choosing its bootstrap record
// (the first members and partitions) with single-decree Paxos. This file is the acceptor's side: it
// answers `prepare` and `accept`, and learns the result from `chosen`. `bootstrap.ts` is the
// proposer. The messages are direct requests, which need no connection between members.

import { utf8Bytes } from '../../../base/bytes.ts';
import type { KommanderError } from '../../../base/errors.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { Random } from '../../../base/random.ts';
import { asError } from '../../../base/thrown.ts';
import {
  type AcceptorState,
  afterAccept,
  afterPrepare,
  encodeAcceptor,
} from '../../../cluster/acceptor.ts';
import type { SystemState } from '../../../cluster/system-state.ts';
import type { Endpoint, NodeId, Transport } from '../../../ports/transport.ts';
import type { Wal } from '../../../ports/wal.ts';
import type { NodeSettings } from '../../shared/index.ts';
import { metaKeys } from '../../shared/index.ts';
import {
  aboutSelf,
  askNode,
  type DirectRequest,
  type Heard,
  type NewcomerAnswer,
} from '../gossip/direct-requests.ts';

export interface Newcomer {
  readonly settings: NodeSettings;
  readonly wal: Wal;
  readonly transport: Transport;
  readonly random: Random;
  readonly endpoint: Endpoint;
  /** This node's promises in the agreement on a bootstrap record, as they are on the disk. */
  acceptor: AcceptorState;
  /** The write of the next acceptor state; it never rejects. */
  pendingWrite: Promise<void> | undefined;
  /** Why that write failed. */
  failure: Error | undefined;
  /** Whether this node may help to found a cluster. False once it knows that one exists. */
  mayBootstrap: boolean;
  /**
   * Whether the last round has found a founder whose release is too old. Its requests do not tell
   * that, so this node then grants none.
   */
  seesOldFounder?: boolean;
  /** The record that a quorum has accepted. */
  chosenRecord: SystemState | undefined;
  /**
   * Endpoints of the nodes that have called, to be asked in the next round. At most
   * `memberCountMax`.
   */
  readonly hints: Set<Endpoint>;
  /** The nodes that answered in the last round. */
  respondents: ReadonlyMap<NodeId, Endpoint>;
  /**
   * The nodes that could form a cluster, and when this node proposes that cluster unless the nodes
   * change.
   */
  candidates: { readonly names: string; readonly dueMs: number } | undefined;
}

/** Answers a direct request, after storing any promise that it makes. */
export async function answerAsNewcomer(
  newcomer: Newcomer,
  request: DirectRequest,
): Promise<NewcomerAnswer> {
  const { settings } = newcomer;
  if (request.kind === 'lookup' && request.endpoint !== undefined)
    noteHint(newcomer.hints, request.endpoint);
  if (request.kind === 'chosen') {
    newcomer.chosenRecord ??= request.record;
  }
  const next = nextAcceptor(newcomer, request);
  if (next !== undefined) await storeAcceptor(newcomer, next);
  return {
    kind: 'newcomer',
    endpoints: new Map([[settings.nodeId, newcomer.endpoint], ...newcomer.respondents]),
    acceptor: newcomer.acceptor,
    expectedCount: settings.bootstrapExpect,
    partitionCount: settings.partitions,
    keyRouting: settings.keyRouting ?? 'key',
    isGranted: newcomer.acceptor === next,
    about: aboutSelf(settings.clock),
    aliases: newcomer.transport._aliases?.() ?? [],
  };
}

/**
 * The state after granting a request; undefined to refuse it. A refusal is always safe, so no
 * request queues behind a write.
 */
function nextAcceptor(newcomer: Newcomer, request: DirectRequest): AcceptorState | undefined {
  const { acceptor, mayBootstrap, pendingWrite, failure } = newcomer;
  if (!mayBootstrap || pendingWrite !== undefined || failure !== undefined) return undefined;
  if (newcomer.seesOldFounder) return undefined;
  if (request.kind === 'prepare') return afterPrepare(acceptor, request.ballot);
  return request.kind === 'accept' ? afterAccept(acceptor, request) : undefined;
}

function storeAcceptor(newcomer: Newcomer, acceptor: AcceptorState): Promise<void> {
  newcomer.pendingWrite = writeAcceptor(newcomer.wal, newcomer.settings.nodeId, acceptor).then(
    () => {
      newcomer.acceptor = acceptor;
      newcomer.pendingWrite = undefined;
    },
    (error: unknown) => {
      newcomer.failure = asError(error);
    },
  );
  return newcomer.pendingWrite;
}

/** @throws errors of the store */
export function writeAcceptor(wal: Wal, nodeId: NodeId, acceptor: AcceptorState): Promise<void> {
  const meta = new Map([
    [metaKeys.nodeId, utf8Bytes(nodeId)],
    [metaKeys.acceptor, encodeAcceptor(acceptor)],
  ]);
  return wal.write({ writes: [], meta, sync: true });
}

/** Remembers an endpoint for the next round, unless there are `memberCountMax` already. */
export function noteHint(hints: Set<Endpoint>, endpoint: Endpoint): void {
  if (hints.size < memberCountMax) hints.add(endpoint);
}

/** Requests that are under way at a time. */
const requestsMax = 16;

/** Sends a request to each endpoint. @returns the answers, in the order of the endpoints */
export async function askAll(
  { transport }: Newcomer,
  endpoints: readonly Endpoint[],
  request: DirectRequest,
): Promise<(Heard | KommanderError)[]> {
  const answers: (Heard | KommanderError)[] = [];
  for (let at = 0; at < endpoints.length; at += requestsMax) {
    const some = endpoints.slice(at, at + requestsMax);
    answers.push(...(await Promise.all(some.map((each) => askNode(transport, each, request)))));
  }
  return answers;
}
