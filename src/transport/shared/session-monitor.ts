// Keep-alive for all connections of a transport, which are HTTP/2 sessions or plain sockets (a
// `Link` is either). One timer serves them all. At each of its ticks, called a turn, every
// connection gets a PING. A connection is closed if several PINGs in a row are unanswered, and so
// is an inbound session that has had no stream for long.
//
// The limits count turns, not time. Otherwise a process that was suspended would close all its
// connections on waking, before it has read the answers that are waiting.
//
// Destroying a session does not always close it: it first sends GOAWAY, and over TLS that can wait
// forever for a peer that is gone. So a turn later, its TCP connection is destroyed too.

import type { EventEmitter } from 'node:events';
import type { Http2Session, Http2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import { withNotes } from '../../base/error-notes.ts';
import type { Clock, Timer } from '../../ports/clock.ts';
import type { Link } from './link.ts';

/** Unanswered PINGs after which a session is closed. */
const unansweredMax = 3;
/** The error message of such a session. */
const unansweredMessage = `${unansweredMax} PINGs are unanswered`;
/**
 * Turns without a stream after which an inbound session is closed. Most clients and proxies keep
 * idle ones for a minute.
 */
export const idleTurnsMax = 60;
/**
 * On a slow network, a large frame (a batch of messages) takes seconds. PINGs are stuck behind it,
 * so its sender would take the connection for dead. The receiver therefore sends PINGs with this
 * payload while the frame arrives, and the sender counts them as answers.
 */
const receivingPayload: Buffer = Buffer.from('receives');
/**
 * Limit of outstanding PINGs per session. One is added in each turn while a slow frame delays the
 * answers.
 */
export const outstandingPingsMax = 1_000;
/** Milliseconds that sessions have to close when the transport closes. */
const closeGraceMsMax = 1_000;

type Closable = Pick<Link, 'destroy' | 'destroyed'>;

/** A plain socket or a gRPC stream, which notes the answers to its PINGs itself. */
export interface WatchedSocket {
  begin(): void;
  /** Whether the connection has worked since `begin` or the last call. */
  checkAlive(): boolean;
  ping(answered?: (error: null) => void): void;
}

/** The sessions and plain sockets of one transport. */
export class SessionMonitor {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  readonly #sessions: Map<Closable, Watched> = new Map();
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(clock: Clock, intervalMs: number) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  /**
   * Watches a session until it closes.
   *
   * @param connection its TCP connection
   */
  add(session: Http2Session, connection: Socket | undefined): void {
    let unsentBytes = 0;
    const watched: Watched = this.#watch(session, {
      connection,
      listen() {
        // Two other signs of life count as answers: a frame is arriving, or the write queue has
        // shrunk, which shows that the peer reads. The second is needed because Node.js reads no
        // PINGs while a write waits.
        const lastBytes = unsentBytes;
        unsentBytes = unsentBytesOf(connection);
        if (watched.isReceiving || unsentBytes < lastBytes) watched.unansweredCount = 0;
      },
      probe: () => probeSession(session, watched),
    });
    session.on('ping', (payload: Buffer) => {
      if (receivingPayload.equals(payload)) watched.unansweredCount = 0;
    });
    session.on('stream', (stream: Http2Stream) => {
      watched.streamCount += 1;
      stream.once('close', () => {
        watched.streamCount -= 1;
      });
    });
  }

  /** Watches a plain socket or a gRPC stream until it closes. */
  addSocket(link: WatchedSocket, stream: Closable & EventEmitter): void {
    link.begin();
    const watched: Watched = this.#watch(stream, {
      connection: undefined,
      listen() {
        if (link.checkAlive()) watched.unansweredCount = 0;
      },
      probe() {
        watched.unansweredCount += 1;
        link.ping();
      },
    });
  }

  /** A part of a frame has arrived on this link. */
  noteReceiving(link: Link): void {
    const watched = this.#sessions.get(link);
    if (watched !== undefined) watched.isReceiving = true;
  }

  /**
   * The peer itself has spoken, and will again within `withinMs`. Later answers to the session's
   * PINGs do not count, since they may be a proxy's.
   */
  noteHeard(session: Http2Session, withinMs: number): void {
    const watched = this.#sessions.get(session);
    if (watched === undefined) return;
    watched.unansweredCount = 0;
    watched.trustedTurns = Math.ceil(withinMs / this.#intervalMs);
  }

  /** Exempts the inbound session of a peer from the idle timeout. */
  exemptFromIdleTimeout(session: Http2Session): void {
    const watched = this.#sessions.get(session);
    if (watched !== undefined) watched.idleTurns = Number.NEGATIVE_INFINITY;
  }

  /** Closes all sessions. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    if (this.#sessions.size === 0) return;
    for (const session of this.#sessions.keys()) session.destroy();
    this.#timer = this.#clock.setTimer(Math.min(this.#intervalMs, closeGraceMsMax), () => {
      for (const { connection } of this.#sessions.values()) connection?.destroy();
    });
  }

  #watch(link: Closable & EventEmitter, kind: WatchedKind): Watched {
    const watched = {
      ...kind,
      isLeaving: false,
      isReceiving: false,
      unansweredCount: 0,
      trustedTurns: Number.POSITIVE_INFINITY,
      streamCount: 0,
      idleTurns: 0,
    };
    if (this.#isClosed) {
      link.destroy();
      return watched;
    }
    this.#sessions.set(link, watched);
    link.once('close', () => {
      this.#sessions.delete(link);
      if (this.#isClosed && this.#sessions.size === 0) this.#timer?.cancel();
    });
    this.#timer ??= this.#nextTurn();
    return watched;
  }

  #nextTurn(): Timer {
    const dueMs = this.#clock.monotonicMs() + this.#intervalMs;
    return this.#clock.setTimer(this.#intervalMs, () =>
      this.#turn(this.#clock.monotonicMs() - dueMs > this.#intervalMs),
    );
  }

  #turn(isLate: boolean): void {
    this.#timer = undefined;
    for (const [session, watched] of this.#sessions) this.#check(session, watched, isLate);
    if (this.#sessions.size > 0) this.#timer = this.#nextTurn();
  }

  #check(session: Closable, watched: Watched, isLate: boolean): void {
    if (session.destroyed) {
      if (watched.isLeaving) watched.connection?.destroy();
      watched.isLeaving = true;
      return;
    }
    watched.listen?.();
    // After a stall of this process, timers run before input is read. The answers may be waiting
    // unread, so allow one more turn.
    if (watched.unansweredCount >= unansweredMax + Number(isLate)) {
      session.destroy(withNotes(new Error(unansweredMessage), { isUnanswered: true }));
      return;
    }
    watched.probe();
  }
}

/** Sends a PING, or closes an inbound session that was idle for too long. */
function probeSession(session: Http2Session, watched: Watched): void {
  if (watched.streamCount === 0) watched.idleTurns += 1;
  else watched.idleTurns = Math.min(watched.idleTurns, 0);
  if (isInbound(session) && watched.idleTurns > idleTurnsMax) {
    session.close();
    return;
  }
  if (session.connecting) return;
  watched.unansweredCount += 1;
  watched.trustedTurns -= 1;
  const answered = (error: Error | null): void => {
    if (error === null && watched.trustedTurns >= 0) watched.unansweredCount = 0;
  };
  if (watched.isReceiving) session.ping(receivingPayload, answered);
  else session.ping(answered);
  watched.isReceiving = false;
}

/**
 * The bytes in the socket's write queue. `writableLength` cannot be used: it leaves out what HTTP/2
 * writes, and falls only after a write.
 */
function unsentBytesOf(connection: Socket | undefined): number {
  const handle = (connection as { _handle?: { writeQueueSize?: number } } | undefined)?._handle;
  return handle?.writeQueueSize ?? 0;
}

/** What differs between a session and a plain socket. */
interface WatchedKind {
  /** The TCP connection of a session. */
  readonly connection: Socket | undefined;
  /** Looks for signs of life, in every turn. */
  listen?(): void;
  /** Asks for a sign of life, in every turn that the connection survives. */
  probe(): void;
}

interface Watched extends WatchedKind {
  /** The session was destroyed a turn ago, and has not closed yet. */
  isLeaving: boolean;
  /** A part of a frame has arrived since the last PING. */
  isReceiving: boolean;
  /** PINGs sent since the last answer. */
  unansweredCount: number;
  /** Turns for which an answer to a PING of HTTP/2 still counts. */
  trustedTurns: number;
  /** Open inbound streams. */
  streamCount: number;
  /** Consecutive turns without an inbound stream. */
  idleTurns: number;
}

function isInbound(session: Http2Session): boolean {
  return 'altsvc' in session;
}
