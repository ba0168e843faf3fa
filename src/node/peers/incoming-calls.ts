// Answers the calls of peers (`calls.ts`).

import { decode, encode } from '../../base/codec.ts';
import { type ErrorCode, isKommanderError, KommanderError } from '../../base/errors.ts';
import { type CallItem, Lane, type NodeId } from '../../ports/transport.ts';
import { peerUnavailableError, unknownCallReason } from './calls.ts';
import type { Peers } from './context.ts';
import { exceededFrameLimit, tooManyBytesText } from './frame-limits.ts';

/** Errors that are not passed on, because the caller would think that its own node has stopped. */
const localStopErrors: ReadonlySet<ErrorCode> = new Set([
  'NODE_CLOSED',
  'NODE_REMOVED',
  'NODE_REPLACED',
  'NODE_OUTDATED',
  'NODE_COPIED',
  'REPLICA_STOPPED',
  'APPLY_FAILED',
  'WAL_FAILED',
]);

const noBytes = new Uint8Array(0);

/** Answers a call, with its response or its error. Never rejects. */
export async function handleCall(peers: Peers, from: NodeId, item: CallItem): Promise<void> {
  const { nodeId } = peers.settings;
  let bytes: Uint8Array = noBytes;
  let failure: KommanderError | undefined;
  const key = `${from} ${item.requestId}`;
  const topic = peers.topicHandlers.get(item.topic);
  try {
    if (topic === undefined) throw peerUnavailableError(nodeId, unknownCallReason, false);
    const request = decode(topic.request, item.bytes);
    const stop = topic.isLong && new AbortController();
    if (stop) peers.longAnswers.set(key, stop);
    const response = await topic.answer(request, from, stop?.signal);
    bytes = sendable(peers, from, encode(topic.response, response));
  } catch (error) {
    failure = forCaller(nodeId, error);
    if (!isKommanderError(error))
      peers.observe({ level: 'warn', name: 'item-refused', fields: { from, kind: 'call', error } });
  }
  peers.longAnswers.delete(key);
  if (!peers.replicaIds.has(from)) return;
  peers.outbox.queue(from, topic?.isUrgent ? Lane.control : Lane.bulk, {
    kind: 'callResponse',
    requestId: item.requestId,
    bytes,
    refused: failure && { code: failure.code, message: failure.message, details: failure.details },
    mayHaveCommitted: failure?.mayHaveCommitted ?? false,
  });
  peers.scheduleFlush();
}

/**
 * Refuses a response that is too large for a frame: it would not arrive, and the caller would wait
 * in vain.
 * @throws REQUEST_REFUSED
 */
function sendable(peers: Peers, caller: NodeId, bytes: Uint8Array): Uint8Array {
  const limit = exceededFrameLimit(peers, caller, bytes.byteLength);
  if (limit === undefined) return bytes;
  const reason = `its result ${tooManyBytesText(bytes.byteLength, limit)}`;
  throw new KommanderError(
    `the request was carried out, but ${reason}; ask a node with a replica, or raise frameBytesMax`,
    { code: 'REQUEST_REFUSED', details: { reason }, mayHaveCommitted: true },
  );
}

function forCaller(nodeId: NodeId, error: unknown): KommanderError {
  if (!isKommanderError(error))
    return peerUnavailableError(nodeId, 'it met an error, see its log', true);
  if (error.code === 'ABORTED')
    return peerUnavailableError(nodeId, 'its work was ended', error.mayHaveCommitted);
  if (!localStopErrors.has(error.code)) return error;
  return peerUnavailableError(nodeId, `it has stopped (${error.code})`, error.mayHaveCommitted);
}
