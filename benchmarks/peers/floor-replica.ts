// What a replicated write costs in Node.js without any consensus: a promise, its bytes over TCP, a
// write in place and an `fdatasync` on every node, and an acknowledgement. There are no headers,
// checksums or partitions, and node 0 always leads. A process is one replica. Its arguments are its
// number, its directory and the endpoints of all.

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

const [self, directory = '', ...endpoints] = process.argv.slice(2);
const address = { host: '127.0.0.1', port: Number(endpoints[0]?.split(':')[1]), noDelay: true };
const file = openSync(join(directory, 'log'), 'w');
/** With the bytes that each has acknowledged. */
const followers = new Map<Socket, number>();
const piece = Buffer.alloc(pieceBytesMax);
let [pieceBytes, storedBytes] = [0, 0];
/** All callers are answered together, when a quorum has everything. */
let waiting: (() => void)[] = [];
let leader: Socket | undefined;

export const isLeader: boolean = self === '0';
export const synced = { bytes: 0, count: 0 };

// Page by page: Linux would cache a larger write as one unit, which makes every change of it
// slower.
for (let at = 0; at < fileBytes; at += pageBytes) writeSync(file, piece, 0, pageBytes);
fdatasyncSync(file);
if (isLeader) createServer(address, lead).listen(address);

/** Resolves on the leader when all have connected, and on a follower at once. */
export async function joinOthers(): Promise<void> {
  if (!isLeader) leader ??= follow();
  else while (followers.size < endpoints.length - 1) await pause(1);
}

/** @param data at least one byte */
export function write(data: Uint8Array): Promise<void> {
  if (pieceBytes === 0) process.nextTick(endBatch);
  if (pieceBytes + data.length > pieceBytesMax) sendPiece();
  piece.set(data, pieceBytes);
  pieceBytes += data.length;
  return new Promise(enqueue);
}

function enqueue(resolve: () => void): void {
  waiting.push(resolve);
}

/** Nobody reads the bytes, so the buffer is used again while a socket may still hold it. */
function sendPiece(): void {
  for (const socket of followers.keys()) socket.write(piece.subarray(0, pieceBytes));
  store(pieceBytes);
  pieceBytes = 0;
}

function endBatch(): void {
  sendPiece();
  sync();
  if (followers.size === 0) setImmediate(answerIfCommitted);
}

function lead(socket: Socket): void {
  followers.set(socket, 0);
  socket.on('error', () => process.exit(0));
  socket.on('data', (acknowledgements: Buffer) => {
    followers.set(socket, acknowledgements.readDoubleLE(acknowledgements.length - 8));
    answerIfCommitted();
  });
}

function answerIfCommitted(): void {
  const copyCount = 1 + [...followers.values()].filter((bytes) => bytes === storedBytes).length;
  if (copyCount <= endpoints.length / 2) return;
  for (const resolve of waiting) resolve();
  waiting = [];
}

function follow(): Socket {
  const acknowledge = (): void => {
    sync();
    const acknowledgement = Buffer.allocUnsafe(8);
    acknowledgement.writeDoubleLE(synced.bytes);
    leader?.write(acknowledgement);
  };
  const callback = (byteCount: number): boolean => {
    if (storedBytes === synced.bytes) setImmediate(acknowledge);
    store(byteCount);
    return true;
  };
  const socket = connect({ ...address, onread: { buffer: piece, callback } }).setNoDelay();
  return socket.on('error', (error: NodeJS.ErrnoException) => {
    // The leader has ended, or is not listening yet.
    if (error.code !== 'ECONNREFUSED') process.exit(0);
    setTimeout(() => {
      leader = follow();
    }, 50);
  });
}

function store(byteCount: number): void {
  storedBytes += writeSync(file, piece, 0, byteCount, storedBytes % (fileBytes - pieceBytesMax));
}

function sync(): void {
  fdatasyncSync(file);
  synced.bytes = storedBytes;
  synced.count += 1;
}
