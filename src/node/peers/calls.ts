// Calls a function on a peer: for what concerns the node as a whole, or a partition of which the caller may have no replica.
// A call is sent once. Each kind is a topic, declared where it is answered and listed in `answering.ts`.

import { MalformedBytesError } from '../../base/bytes.ts';
import { type Codec, decode, encode } from '../../base/codec.ts';
import { FreeKommanderError, isKommanderError, KommanderError } from '../../base/errors.ts';
import { type CallResponseItem, type Frame, Lane, type NodeId } from '../../ports/transport.ts';
import { type Host, leaderNode, nowMs } from '../host.ts';
import { noLeader } from '../replica/proposals/errors.ts';
import { hasReplica, type Partition } from '../replica/state/partition.ts';
import { scheduleTurn } from '../replica/turns.ts';
import { type WaitLimits, waited } from '../shared/wait.ts';

/** Calls for upkeep that may wait beyond `queuedEntriesMax`. */
const upkeepCallsMax = 1_024;

export interface Topic<Request, Response> {
  /** On the wire. Other fields need another name. */
  readonly name: string;
  readonly request: Codec<Request>;
  readonly response: Codec<Response>;
  /** It has no effect, so a node that closes does not wait for it. */
  readonly isReadOnly?: true;
  /** The cluster's own work, which callers that fill the table of calls must not hold up. */
  readonly isUpkeep?: true;
  /** The caller gets a `KommanderError` that it throws. */
  answer(host: Host, request: Request, from: NodeId): Response | Promise<Response>;
}

export interface PeerCall<Request, Response> {
  readonly topic: Topic<Request, Response>;
  readonly request: Request;
  readonly limits: WaitLimits;
}

/** Whether the peer is connected, and its release takes calls. */
export function takesCalls(host: Host, peer: NodeId): boolean {
  if (!host.reachable.has(peer) || host.genesis.unknownDirectories.has(peer)) return false;
  return host.mapWork.peerVersions.has(peer);
}

/**
 * @param peer may be this node
 * @throws PEER_UNAVAILABLE, QUEUE_FULL, ABORTED, and what the answer throws
 */
export async function callPeer<Request, Response>(
  host: Host,
  peer: NodeId,
  { topic, request, limits }: PeerCall<Request, Response>,
): Promise<Response> {
  const { nodeId, queuedEntriesMax } = host.settings;
  // Without its timer, nothing would end the wait.
  if (host.state !== 'running') throw unavailable(peer, `this node is ${host.state}`, false);
  if (peer === nodeId) return callSelf(host, { topic, request, limits });
  if (!takesCalls(host, peer)) throw unavailable(peer, 'it is not connected', false);
  if (host.peerCalls.size >= queuedEntriesMax + (topic.isUpkeep ? upkeepCallsMax : 0)) {
    const message = `${queuedEntriesMax} calls wait for other nodes, the maximum; try again later`;
    throw new KommanderError(message, { code: 'QUEUE_FULL', details: { queuedEntriesMax } });
  }
  const response = await waited<Uint8Array>(limits, (wait) => {
    const requestId = host.nextRequestId++;
    const bytes = encode(topic.request, request);
    wait.mayTakeEffect = !topic.isReadOnly;
    wait.trace?.forwarded(peer);
    host.peerCalls.set(requestId, { peer, wait });
    host.outbox.queue(peer, Lane.bulk, { kind: 'call', requestId, topic: topic.name, bytes });
    scheduleTurn(host);
  });
  try {
    return decode(topic.response, response);
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw unavailable(peer, `its response is malformed (${error.message})`, true);
  }
}

/** The caller's limits hold here too. */
function callSelf<Request, Response>(
  host: Host,
  { topic, request, limits }: PeerCall<Request, Response>,
): Promise<Response> {
  const { nodeId, clock } = host.settings;
  return waited(limits, (wait) => {
    wait.mayTakeEffect = !topic.isReadOnly;
    const answer = topic.answer(host, request, nodeId);
    if (!(answer instanceof Promise)) return wait.succeed(answer);
    const restMs = Math.max(0, limits.deadlineMs - nowMs(host));
    const timer = clock.setTimer(restMs, () =>
      wait.fail(unavailable(nodeId, 'the time is over', true)),
    );
    answer
      .finally(() => timer.cancel())
      .then(
        (response) => wait.succeed(response),
        (error: unknown) => wait.fail(error as Error),
      );
  });
}

/**
 * Calls the partition's leader, with a topic that others refuse with NOT_LEADER. Each peer is tried at most once.
 *
 * @throws NO_LEADER, and as `callPeer`
 */
export async function callLeader<Request, Response>(
  host: Host,
  partition: Partition,
  call: PeerCall<Request, Response> | ((leader: NodeId) => PeerCall<Request, Response>),
): Promise<Response> {
  const ask = (peer: NodeId): Promise<Response> =>
    callPeer(host, peer, typeof call === 'function' ? call(peer) : call);
  const { leadership } = partition;
  const untried = [...host.reachable].filter((peer) => takesCalls(host, peer));
  let hint: unknown = hasReplica(partition) ? leaderNode(host, partition) : leadership.found;
  if (hint === host.settings.nodeId) return ask(host.settings.nodeId);
  while (untried.length > 0) {
    const hinted = untried.indexOf(hint as NodeId);
    // At random, so that a silent peer does not use up the time of every call.
    const [peer = ''] = untried.splice(hinted >= 0 ? hinted : host.random.below(untried.length), 1);
    try {
      const response = await ask(peer);
      leadership.found = peer;
      return response;
    } catch (error) {
      if (leadership.found === peer) leadership.found = undefined;
      if (!isKommanderError(error, 'NOT_LEADER')) throw error;
      hint = error.details.leader;
    }
  }
  throw noLeader(host, partition);
}

/** For the answer to `callLeader`: the partition, if this node leads it. @throws NOT_LEADER */
export function ledPartition(host: Host, partitionId: number): Partition {
  const partition = host.partitions.get(partitionId);
  const leader = partition === undefined ? undefined : leaderNode(host, partition);
  if (partition !== undefined && leader === host.settings.nodeId) return partition;
  throw new KommanderError(`"${host.settings.nodeId}" does not lead partition ${partitionId}`, {
    code: 'NOT_LEADER',
    details: { partitionId, leader },
  });
}

export function handleCallResponse(host: Host, from: NodeId, item: CallResponseItem): void {
  const { requestId, bytes, refused, mayHaveCommitted } = item;
  const call = host.peerCalls.get(requestId);
  if (call?.peer !== from) return;
  host.peerCalls.delete(requestId);
  if (refused === undefined) call.wait.succeed(bytes);
  else call.wait.fail(new FreeKommanderError(refused.message, { ...refused, mayHaveCommitted }));
}

/** Fails the calls whose time is over. Called at every tick. */
export function expireCalls(host: Host): void {
  for (const [requestId, { wait }] of host.peerCalls) {
    if (wait.isSettled || wait.deadlineMs <= nowMs(host)) fail(host, requestId, 'the time is over');
  }
}

/** Fails the calls to `peer`, or all of them. */
export function failCalls(host: Host, peer?: NodeId): void {
  for (const [requestId, call] of host.peerCalls) {
    if ((peer ?? call.peer) === call.peer) fail(host, requestId, 'the connection has ended');
  }
}

/** Fails the calls in a frame of which the transport has dropped all or a part. */
export function failUnsentCalls(host: Host, items: Frame['items']): void {
  for (const item of items) {
    if (item.kind === 'call')
      fail(host, item.requestId, 'it is not reachable, or its queue is full');
  }
}

function fail(host: Host, requestId: number, reason: string): void {
  const call = host.peerCalls.get(requestId);
  host.peerCalls.delete(requestId);
  call?.wait.fail(unavailable(call.peer, reason, call.wait.mayTakeEffect));
}

export function unavailable(
  peer: NodeId,
  reason: string,
  mayHaveCommitted: boolean,
): KommanderError {
  const outcome = mayHaveCommitted ? 'the request may still take effect' : 'try again';
  return new KommanderError(`"${peer}" did not answer: ${reason}; ${outcome}`, {
    code: 'PEER_UNAVAILABLE',
    details: { peer, reason },
    mayHaveCommitted,
  });
}

/** The words by which a node of any release refuses a topic that it does not have. */
export const unknownCallReason = 'its version lacks this call';

export function isUnknownCall(error: unknown): boolean {
  return isKommanderError(error, 'PEER_UNAVAILABLE') && error.details.reason === unknownCallReason;
}
