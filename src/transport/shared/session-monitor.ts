// Keep-alive for HTTP/2 sessions, with one timer for all: it sends PINGs, and closes sessions whose
// PINGs are not answered and inbound sessions without a stream. It counts its own turns, not time,
// so that a process that was suspended reads what arrived before it closes a session. A destroyed
// session first sends GOAWAY, and over TLS it can wait forever for a peer that is gone: then the
// TCP connection is closed.

import type { Http2Session, Http2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import { withNotes } from '../../base/error-notes.ts';
import type { Clock, Timer } from '../../ports/clock.ts';

/** Unanswered PINGs after which a session is closed. */
const unansweredMax = 3;
/** The error message of such a session. */
const unansweredMessage = `${unansweredMax} PINGs are unanswered`;
/**
 * Turns without a stream after which an inbound session is closed. Most clients and proxies keep
 * idle ones for a minute.
 */
export const idleTurnsMax = 60;
/** Milliseconds that sessions have to close when the transport closes. */
const farewellMsMax = 1_000;

/** The sessions of one transport. */
export class SessionMonitor {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  readonly #sessions: Map<Http2Session, Watched> = new Map();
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
    if (this.#isClosed) {
      session.destroy();
      return;
    }
    const watched: Watched = {
      connection,
      isLeaving: false,
      unansweredCount: 0,
      streamCount: 0,
      idleTurns: 0,
    };
    this.#sessions.set(session, watched);
    session.once('close', () => {
      this.#sessions.delete(session);
      if (this.#isClosed && this.#sessions.size === 0) this.#timer?.cancel();
    });
    session.on('stream', (stream: Http2Stream) => {
      watched.streamCount += 1;
      stream.once('close', () => {
        watched.streamCount -= 1;
      });
    });
    this.#timer ??= this.#nextTurn();
  }

  /** Marks the inbound session of a peer, which may be idle for any time. */
  keep(session: Http2Session): void {
    const watched = this.#sessions.get(session);
    if (watched !== undefined) watched.idleTurns = Number.NEGATIVE_INFINITY;
  }

  /** Closes all sessions. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    if (this.#sessions.size === 0) return;
    for (const session of this.#sessions.keys()) session.destroy();
    this.#timer = this.#clock.setTimer(Math.min(this.#intervalMs, farewellMsMax), () => {
      for (const { connection } of this.#sessions.values()) connection?.destroy();
    });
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

  #check(session: Http2Session, watched: Watched, isLate: boolean): void {
    if (session.destroyed) {
      if (watched.isLeaving) watched.connection?.destroy();
      watched.isLeaving = true;
      return;
    }
    // After a pause, timers run before input is read: the answers may be there, and get one more
    // turn.
    if (watched.unansweredCount >= unansweredMax + Number(isLate)) {
      session.destroy(withNotes(new Error(unansweredMessage), { isUnanswered: true }));
      return;
    }
    if (watched.streamCount === 0) watched.idleTurns += 1;
    else watched.idleTurns = Math.min(watched.idleTurns, 0);
    if (isInbound(session) && watched.idleTurns > idleTurnsMax) {
      session.close();
      return;
    }
    if (session.connecting) return;
    watched.unansweredCount += 1;
    session.ping((error) => {
      if (error === null) watched.unansweredCount = 0;
    });
  }
}

interface Watched {
  readonly connection: Socket | undefined;
  /** The session was destroyed a turn ago, and has not closed yet. */
  isLeaving: boolean;
  /** PINGs sent since the last answer. */
  unansweredCount: number;
  /** Open inbound streams. */
  streamCount: number;
  /** Consecutive turns without an inbound stream. */
  idleTurns: number;
}

function isInbound(session: Http2Session): boolean {
  return 'altsvc' in session;
}
