// A plain socket between two nodes, after the HTTP CONNECT exchange: sends and answers PINGs, and
// hands over what it reads. Which side sends frames (batches of messages) is not decided here.

import type { Socket } from 'node:net';
import { malformed } from '../protocol/errors.ts';
import type { Link } from '../shared/link.ts';
import { prefixBytes } from '../stream/grpc-framing.ts';
import { signalFlags } from './socket-wire.ts';

/**
 * PINGs and answers that may wait to be sent. Without a limit, a peer that sends PINGs and reads
 * nothing would fill our memory.
 */
export const unsentSignalsMax = 4_096;

const ping: Buffer = Buffer.from([signalFlags.ping, 0, 0, 0, 0]);
const pong: Buffer = Buffer.from([signalFlags.pong, 0, 0, 0, 0]);
const receiving: Buffer = Buffer.from([signalFlags.receiving, 0, 0, 0, 0]);

/** One plain socket, on either side. */
export class SocketLink implements Link {
  readonly socket: Socket;
  /** PINGs sent, and answers received. Answers come in order. Invariant: pongs <= pings. */
  #pingCount = 0;
  #pongCount = 0;
  /** Who waits for the answer to the PING of this number. */
  #pendingPings: { readonly number: number; readonly callback: (error: null) => void } | undefined;
  #unsentCount = 0;
  /**
   * The socket's `bytesRead` at the last `checkAlive`, plus the bytes of the signals that have come
   * since. Any further bytes belong to frames.
   */
  #reviewedBytes = 0;
  /**
   * Since the last `checkAlive`: whether a PING has come, and whether the peer has shown it hears
   * us.
   */
  #isPinged = false;
  #hasReceived = false;

  /** @param head what was read together with the end of the HTTP headers */
  constructor(socket: Socket, head: Uint8Array) {
    this.socket = socket;
    // A copy, since the buffer of the HTTP parser is not ours to keep or to free.
    if (head.byteLength > 0) socket.unshift(new Uint8Array(head));
  }

  /** The handshake is over: what was read for it is no sign of life for the next `checkAlive`. */
  begin(): void {
    this.#reviewedBytes = this.socket.bytesRead;
  }

  get destroyed(): boolean {
    return this.socket.destroyed;
  }

  destroy(error?: Error): void {
    this.socket.destroy(error);
  }

  /** Only the latest `callback` is called. */
  ping(callback?: (error: null) => void): void {
    this.#pingCount += 1;
    if (callback !== undefined) this.#pendingPings = { number: this.#pingCount, callback };
    this.#signal(ping);
  }

  /**
   * Whether the connection has worked since the last call. Call it once for every keep-alive.
   *
   * A PING and its answer cannot overtake a frame, which on a slow network takes seconds. So the
   * receiver counts the bytes of frames as answers, and tells the sender that they are arriving. A
   * PING of the peer proves nothing: the peer may be able to send, but not to receive.
   */
  checkAlive(): boolean {
    const hasReceived = this.socket.bytesRead > this.#reviewedBytes;
    const hasWorked = hasReceived || this.#hasReceived;
    if (hasReceived && !this.#isPinged) this.#signal(receiving);
    this.#reviewedBytes = this.socket.bytesRead;
    this.#isPinged = false;
    this.#hasReceived = false;
    return hasWorked;
  }

  /**
   * Handles a signal: an empty message with one of the `signalFlags`.
   *
   * @throws MALFORMED_MESSAGE it is unknown or answers nothing, or the peer does not read
   */
  takeSignal(flags: number): void {
    this.#reviewedBytes += prefixBytes;
    if (flags === signalFlags.ping) {
      this.#isPinged = true;
      if (this.#unsentCount >= unsentSignalsMax)
        throw malformed(`${unsentSignalsMax} answers to PINGs were not read`);
      return this.#signal(pong);
    }
    this.#hasReceived = true;
    if (flags === signalFlags.receiving) return;
    if (flags !== signalFlags.pong) throw malformed(`a message has the unknown flags ${flags}`);
    if (this.#pongCount === this.#pingCount) throw malformed('an answer came without a PING');
    this.#pongCount += 1;
    const waiting = this.#pendingPings;
    if (waiting?.number !== this.#pongCount) return;
    this.#pendingPings = undefined;
    waiting.callback(null);
  }

  /**
   * Gives everything that arrives to `take`, from now on and without pause.
   *
   * A socket passes what it has read to its own `push`, which leads to the event `data` through a
   * dozen functions and a callback in the next tick. Their purpose is to buffer, and nothing needs
   * buffering here. So `push` is replaced, but only once the socket's buffer is empty, to keep the
   * chunks in order. The option `onread` would do the same, but a server cannot give it to the
   * sockets it accepts.
   */
  readInto(take: (chunk: Uint8Array) => void): void {
    const { socket } = this;
    const push = socket.push.bind(socket);
    const takeBuffered = (chunk: Uint8Array): void => {
      take(chunk);
      if (socket.readableLength > 0) return;
      socket.push = (next: Uint8Array | null): boolean => {
        if (next === null) return push(null);
        take(next);
        return true;
      };
    };
    socket.on('data', takeBuffered).resume();
  }

  #signal(bytes: Buffer): void {
    if (!this.socket.writable || this.#unsentCount >= unsentSignalsMax) return;
    this.#unsentCount += 1;
    this.socket.write(bytes, () => {
      this.#unsentCount -= 1;
    });
  }
}
