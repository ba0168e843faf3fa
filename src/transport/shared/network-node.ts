// The state, counters and HTTP/2 settings that the parts of an open network transport share. A
// frame is a batch of messages (items) for one peer.

import type { Http2Session, Settings } from 'node:http2';
import type { Random } from '../../base/random.ts';
import type { TransportContext } from '../../ports/transport.ts';
import type { FrameEncoder } from '../frames/frame-encoder.ts';
import type { Security } from '../security/security.ts';
import type { ConnectQueue } from './connect-queue.ts';
import type { RefusalLog } from './refusal-log.ts';
import type { SessionMonitor } from './session-monitor.ts';
import type { NetworkSettings } from './transport-options.ts';

/** Totals since `open`. */
export interface TransportStats {
  readonly framesSent: number;
  readonly bytesSent: number;
  /**
   * Frames dropped because a send queue was full or its connection was lost, and items too large
   * for a frame.
   */
  readonly framesDropped: number;
  readonly framesReceived: number;
  readonly bytesReceived: number;
  /** Received items that were damaged or of an unknown kind. */
  readonly itemsSkipped: number;
  /**
   * Refused handshakes, inbound and outbound, and inbound connections whose TLS handshake failed.
   */
  readonly peersRefused: number;
  /** Inbound connections closed because of malformed data. */
  readonly peersMalformed: number;
  /** Inbound connections closed because there were too many, or because of a timeout. */
  readonly connectionsDropped: number;
  /** Outbound connections whose handshake was accepted. */
  readonly connectsSucceeded: number;
  readonly connectsFailed: number;
}

export type TransportCounters = { -readonly [Name in keyof TransportStats]: number };

export function zeroCounters(): TransportCounters {
  return {
    framesSent: 0,
    bytesSent: 0,
    framesDropped: 0,
    framesReceived: 0,
    bytesReceived: 0,
    itemsSkipped: 0,
    peersRefused: 0,
    peersMalformed: 0,
    connectionsDropped: 0,
    connectsSucceeded: 0,
    connectsFailed: 0,
  };
}

export interface NetworkNode {
  readonly context: TransportContext;
  readonly settings: NetworkSettings;
  readonly counters: TransportCounters;
  readonly encoder: FrameEncoder;
  readonly connectQueue: ConnectQueue;
  readonly sessions: SessionMonitor;
  readonly random: Random;
  readonly refusals: RefusalLog;
  readonly security: Security;
  /** Stays true, because a node that has left calls again to hear that it was removed. */
  hasHadPeers?: boolean;
}

/**
 * The first settings of every HTTP/2 session. Flow-control windows stay at the standard's 64 KiB
 * until the handshake, which needs no more; then see `widenFlowControl`.
 */
export const firstHttp2Settings: Settings & { readonly maxConcurrentStreams: number } = {
  enablePush: false,
  maxFrameSize: 1_048_576,
  maxConcurrentStreams: 128,
  maxHeaderListSize: 16_384,
};

/**
 * Whether the other end is another program than a node, such as an HTTP proxy. Proxies send their
 * own settings, and every release sends these. The answer chooses a protocol, and grants nothing.
 */
export function isProxied({ remoteSettings }: Http2Session): boolean {
  const names = ['maxFrameSize', 'maxConcurrentStreams', 'maxHeaderListSize'] as const;
  return names.some((name) => remoteSettings[name] !== firstHttp2Settings[name]);
}

/**
 * Lets a session buffer this many bytes to send. Beyond its limit Node.js refuses new streams and
 * the headers of open ones, without telling the other side why.
 */
export function sessionMemory(waitingBytesMax: number): { readonly maxSessionMemory: number } {
  // In megabytes. The default of 10 is enough for everything but data.
  return { maxSessionMemory: 10 + Math.ceil(waitingBytesMax / 1_000_000) };
}

/** Enlarges the flow-control windows for a peer's frames. 16 MiB was fastest in measurements. */
export function widenFlowControl(session: Http2Session, { windowBytes }: NetworkSettings): void {
  if (session.destroyed) return;
  session.settings({ initialWindowSize: windowBytes });
  session.setLocalWindowSize(windowBytes);
}

/**
 * Size limit of a REST body. Small entries take eight times as many bytes in JSON as in a frame.
 */
export function bodyBytesMax(frameBytesMax: number): number {
  return 8 * frameBytesMax;
}
