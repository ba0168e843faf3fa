// What a replicated write costs in Node.js without any consensus: a promise, its bytes over TCP, a
// write in place and an `fdatasync` on every node, and an acknowledgement. There are no headers,
// checksums or partitions, and node 0 always leads. A process is one replica.

import { fdatasyncSync, openSync, writeSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

/**
 * The log is a ring, written beforehand, so that a sync never waits for the file system's journal.
 */
const fileBytes = 16 << 20;
const pageBytes = 4_096;
const pieceBytesMax = 1 << 20;

export class FloorReplica {
  readonly isLeader: boolean;
  readonly synced = { bytes: 0, count: 0 };
  readonly #address: { readonly host: string; readonly port: number; readonly noDelay: true };
  readonly #replicaCount: number;
  readonly #file: number;
  /** With the bytes that each has acknowledged. */
  readonly #followers = new Map<Socket, number>();
  readonly #piece = Buffer.alloc(pieceBytesMax);
  #pieceBytes = 0;
  #storedBytes = 0;
  /** All callers are answered together, when a quorum has everything. */
  #waiting: (() => void)[] = [];
  #leader: Socket | undefined;

  /** Takes the arguments of a peer's driver: its number, its directory and the endpoints of all. */
  constructor([self, directory = '', ...endpoints]: readonly string[]) {
    this.isLeader = self === '0';
    this.#address = { host: '127.0.0.1', port: Number(endpoints[0]?.split(':')[1]), noDelay: true };
    this.#replicaCount = endpoints.length;
    this.#file = openSync(join(directory, 'log'), 'w');
    // Page by page: Linux would cache a larger write as one unit, which makes every change of it
    // slower.
    for (let at = 0; at < fileBytes; at += pageBytes)
      writeSync(this.#file, this.#piece, 0, pageBytes);
    fdatasyncSync(this.#file);
    if (this.isLeader)
      createServer(this.#address, (socket) => this.#lead(socket)).listen(this.#address);
  }

  /** Resolves on the leader when all have connected, and on a follower at once. */
  async joinOthers(): Promise<void> {
    if (!this.isLeader) this.#leader ??= this.#follow();
    else while (this.#followers.size < this.#replicaCount - 1) await pause(1);
  }

  /** @param data at least one byte */
  write(data: Uint8Array): Promise<void> {
    if (this.#pieceBytes === 0) process.nextTick(this.#endBatch);
    if (this.#pieceBytes + data.length > pieceBytesMax) this.#sendPiece();
    this.#piece.set(data, this.#pieceBytes);
    this.#pieceBytes += data.length;
    return new Promise(this.#enqueue);
  }

  readonly #enqueue = (resolve: () => void): void => {
    this.#waiting.push(resolve);
  };

  /** Nobody reads the bytes, so the buffer is used again while a socket may still hold it. */
  #sendPiece(): void {
    for (const socket of this.#followers.keys())
      socket.write(this.#piece.subarray(0, this.#pieceBytes));
    this.#store(this.#pieceBytes);
    this.#pieceBytes = 0;
  }

  readonly #endBatch = (): void => {
    this.#sendPiece();
    this.#sync();
    if (this.#followers.size === 0) setImmediate(() => this.#answerIfCommitted());
  };

  #lead(socket: Socket): void {
    this.#followers.set(socket, 0);
    socket.on('error', () => process.exit(0));
    socket.on('data', (acknowledgements: Buffer) => {
      this.#followers.set(socket, acknowledgements.readDoubleLE(acknowledgements.length - 8));
      this.#answerIfCommitted();
    });
  }

  #answerIfCommitted(): void {
    const complete = [...this.#followers.values()].filter((bytes) => bytes === this.#storedBytes);
    if (1 + complete.length <= this.#replicaCount / 2) return;
    for (const resolve of this.#waiting) resolve();
    this.#waiting = [];
  }

  #follow(): Socket {
    const acknowledge = (): void => {
      this.#sync();
      const acknowledgement = Buffer.allocUnsafe(8);
      acknowledgement.writeDoubleLE(this.synced.bytes);
      this.#leader?.write(acknowledgement);
    };
    const callback = (byteCount: number): boolean => {
      if (this.#storedBytes === this.synced.bytes) setImmediate(acknowledge);
      this.#store(byteCount);
      return true;
    };
    const onread = { buffer: this.#piece, callback };
    const socket = connect({ ...this.#address, onread }).setNoDelay();
    return socket.on('error', (error: NodeJS.ErrnoException) => {
      // The leader has ended, or is not listening yet.
      if (error.code !== 'ECONNREFUSED') process.exit(0);
      setTimeout(() => {
        this.#leader = this.#follow();
      }, 50);
    });
  }

  #store(byteCount: number): void {
    const position = this.#storedBytes % (fileBytes - pieceBytesMax);
    this.#storedBytes += writeSync(this.#file, this.#piece, 0, byteCount, position);
  }

  #sync(): void {
    fdatasyncSync(this.#file);
    this.synced.bytes = this.#storedBytes;
    this.synced.count += 1;
  }
}
