// The calling side of a stream of frames over gRPC: an HTTP/2 session with one stream. Its request
// carries our frames, and its response the peer's answers to the handshake.

import type { ClientHttp2Session, ClientHttp2Stream, IncomingHttpHeaders } from 'node:http2';
import { isKommanderError } from '../../base/errors.ts';
import type { Frame } from '../../ports/transport.ts';
import type { EncodedFrame } from '../frames/frame-encoder.ts';
import { HandshakeClient } from '../outbound/handshake-client.ts';
import {
  type Connection,
  type ConnectionEvents,
  type LaneTarget,
  reportOversized,
} from '../outbound/peer-lane.ts';
import { openPeerSession } from '../outbound/peer-session.ts';
import { malformed } from '../protocol/errors.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { FrameSigner } from './frame-signature.ts';
import {
  grpcContentType,
  handshakeHeaders,
  MessageSplitter,
  proofMessage,
  readEvent,
  sealPrefix,
  streamPath,
} from './grpc-framing.ts';
import { SendQueue } from './send-queue.ts';

/** Bytes of one event of the response. */
const eventBytesMax = 65_536;

/** Connects to a peer over gRPC. */
export function connectGrpc(
  node: NetworkNode,
  target: LaneTarget,
  events: ConnectionEvents,
): Connection {
  const client = new HandshakeClient(node, target);
  let sending: Sending | undefined;
  let isOver = false;

  const connected = (): void => listen(openStream());
  const session = openPeerSession(node, target, { ...events, connected });

  return {
    trySend: (frame, sent) => sending !== undefined && sendFrame(node, sending, frame, sent),
    get waitingCount() {
      return sending?.queue.frameCount ?? 0;
    },
    finish() {
      isOver = true;
      if (sending === undefined) session.destroy();
      else finishSending(node, sending, session);
    },
    close() {
      isOver = true;
      // A destroyed session can still report an error, which is ignored.
      session.destroy();
    },
  };

  function openStream(): ClientHttp2Stream {
    return session.request(
      {
        ':method': 'POST',
        ':path': streamPath,
        ':authority': target.endpoint,
        'content-type': grpcContentType,
        te: 'trailers',
        'user-agent': 'kommander',
        'grpc-accept-encoding': 'identity',
        ...handshakeHeaders(client),
      },
      { endStream: false },
    );
  }

  function listen(stream: ClientHttp2Stream): void {
    const splitter = new MessageSplitter(eventBytesMax, (message) => handleEvent(stream, message));
    stream.on('response', checkResponse);
    stream.on('data', (chunk: Uint8Array) => {
      if (isOver) return;
      try {
        splitter.push(chunk);
      } catch (error) {
        if (isKommanderError(error, 'NOT_AUTHENTICATED')) events.refused(error);
        else if (isKommanderError(error, 'MALFORMED_MESSAGE')) events.lost(error.message);
        else throw error;
      }
    });
    stream.on('error', (error: Error) => events.lost(error.message));
    stream.on('end', () => events.lost('the peer ended the stream'));
    stream.on('close', () => events.lost('the stream was closed'));
  }

  function checkResponse(headers: IncomingHttpHeaders): void {
    const status = Number(headers[':status']);
    const contentType = String(headers['content-type'] ?? 'no content type').slice(0, 64);
    if (status === 200 && contentType.startsWith('application/grpc')) return;
    events.lost(`answered with HTTP status ${status}, ${contentType}: not a node`);
  }

  function handleEvent(stream: ClientHttp2Stream, bytes: Uint8Array): void {
    if (isOver) return;
    const event = readEvent(bytes);
    if (event.case === 'challenged') {
      stream.write(proofMessage(client.prove(session, event.value.nonce)));
    } else if (event.case === 'accepted') {
      if (sending !== undefined) throw malformed('a handshake was accepted twice');
      client.checkAccepted(event, event.value.proof);
      const { protocolVersion } = event.value;
      const queue = new SendQueue(node.settings, stream, sealWith(client.frameKey()));
      sending = { target, stream, queue, protocolVersion };
      events.accepted({ ...event.value, incarnation: Number(event.value.incarnation) });
    } else if (event.case === 'refused') events.refused(client.errorOf(event, event.value.proof));
    // Unknown events come from newer versions, and can be ignored.
  }
}

/** Signs frames if there is a key, and fills in their prefixes. */
function sealWith(key: Uint8Array | undefined): (frame: EncodedFrame) => EncodedFrame {
  const signer = key && new FrameSigner(key);
  return (frame) => {
    const signed = signer === undefined ? frame : signer.sign(frame);
    sealPrefix(signed);
    return signed;
  };
}

interface Sending {
  readonly target: LaneTarget;
  readonly stream: ClientHttp2Stream;
  readonly queue: SendQueue;
  /** Chosen by the peer. */
  readonly protocolVersion: number;
}

/** The peer may close the stream before it has taken everything. */
function finishSending(
  { counters }: NetworkNode,
  { stream, queue }: Sending,
  session: ClientHttp2Session,
): void {
  stream.on('close', () => {
    counters.framesDropped += queue.frameCount;
    session.close();
  });
  queue.end();
}

function sendFrame(
  node: NetworkNode,
  { target, queue, protocolVersion }: Sending,
  frame: Frame,
  sent: (() => void) | undefined,
): boolean {
  const { counters, encoder } = node;
  if (queue.isFull) {
    counters.framesDropped += 1;
    return false;
  }
  const { frames, oversizedCount } = encoder.encode(frame, protocolVersion);
  let droppedCount = oversizedCount;
  for (const encoded of frames) {
    const isLast = encoded === frames.at(-1);
    if (!queue.tryPush(encoded, isLast && droppedCount === 0 ? sent : undefined)) droppedCount += 1;
    else {
      counters.framesSent += 1;
      counters.bytesSent += encoded.byteLength;
    }
  }
  counters.framesDropped += droppedCount;
  if (oversizedCount > 0) reportOversized(node, target, oversizedCount);
  return droppedCount === 0;
}
