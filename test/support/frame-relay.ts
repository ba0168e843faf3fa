// Stands between two nodes, understands just enough of gRPC to write down every message that
// passes, and can break the connections. It changes nothing of what it passes on.

import { once } from 'node:events';
import {
  type ClientHttp2Session,
  connect,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import type { Endpoint, NodeId } from '../../src/ports/transport.ts';
import { MessageSplitter } from '../../src/transport/stream/grpc-framing.ts';
import { frameStep, greetingOf, type RecordedStep } from './session-record.ts';

const messageBytesMax = 8_388_608;

export interface FrameRelay {
  readonly endpoint: Endpoint;
  /** Breaks all connections, and takes no new ones until it is fixed. */
  setBroken(isBroken: boolean): void;
  close(): Promise<void>;
}

/** Whom the relay stands before, and where its steps go. */
export interface RelayTarget {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint;
  /** Gives the next stream its number. */
  readonly nextStream: () => number;
  readonly tell: (step: RecordedStep) => void;
}

export async function openFrameRelay(target: RelayTarget): Promise<FrameRelay> {
  const sessions = new Set<ServerHttp2Session | ClientHttp2Session>();
  let isBroken = false;
  const server = createServer();
  server.on('sessionError', () => {}); // its 'close' follows
  server.on('session', (inbound) => {
    inbound.on('error', () => {});
    if (isBroken) return inbound.destroy();
    const outbound = connect(`http://${target.endpoint}`);
    outbound.on('error', () => {});
    for (const [one, other] of [
      [inbound, outbound],
      [outbound, inbound],
    ] as const) {
      sessions.add(one);
      one.on('close', () => {
        sessions.delete(one);
        other.destroy();
      });
    }
    inbound.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) =>
      passOn(target, outbound, stream, headers),
    );
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const endAll = (): void => {
    for (const session of [...sessions]) session.destroy();
  };
  return {
    endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    setBroken(value) {
      isBroken = value;
      if (isBroken) endAll();
    },
    async close() {
      endAll();
      server.close();
      await once(server, 'close');
    },
  };
}

function passOn(
  { nodeId, nextStream, tell }: RelayTarget,
  outbound: ClientHttp2Session,
  inbound: ServerHttp2Stream,
  headers: IncomingHttpHeaders,
): void {
  inbound.on('error', () => {});
  if (outbound.destroyed) return inbound.close();
  const stream = nextStream();
  const greeting = greetingOf(headers);
  tell({ stream, from: greeting['kommander-node-id'] ?? '', to: nodeId, greeting });
  const { ':scheme': _scheme, ...passed } = headers;
  const request = outbound.request(passed, { endStream: false });
  request.on('error', () => {});
  const frames = new MessageSplitter(messageBytesMax, (bytes) => tell(frameStep(stream, bytes)));
  const events = new MessageSplitter(messageBytesMax, (bytes) =>
    tell({ stream, event: Buffer.from(bytes).toString('hex') }),
  );
  // Written down before it is passed on, so that an answer never comes before its question.
  inbound.on('data', (chunk: Uint8Array) => frames.push(chunk));
  request.on('data', (chunk: Uint8Array) => events.push(chunk));
  request.on('response', (answer) => {
    if (!inbound.destroyed)
      inbound.respond({ ':status': 200, 'content-type': answer['content-type'] });
  });
  inbound.pipe(request);
  request.pipe(inbound);
  inbound.on('close', () => {
    tell({ stream, isOver: true });
    request.close();
  });
}
