// What a replicated write costs in Node.js without any consensus: a promise, its bytes over TCP, a write in place and an
// `fdatasync` on every node, and an acknowledgement. There are no headers, checksums or partitions, and node 0 always
// leads. It speaks the protocol of `../support/peer-cluster.ts`.

import { randomBytes } from 'node:crypto';
import { fdatasyncSync, openSync, writeSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { CallRecord } from '../support/call-record.ts';
import { ClosedLoop } from '../support/closed-loop.ts';
import type { PeerReading } from '../support/peer-cluster.ts';

/** The log is a ring, written beforehand, so that a sync never waits for the file system's journal. */
const fileBytes = 16 << 20;
const pageBytes = 4_096;
const pieceBytesMax = 1 << 20;

const [self, directory = '', ...endpoints] = process.argv.slice(2);
const address = { host: '127.0.0.1', port: Number(endpoints[0]?.split(':')[1]), noDelay: true };
const file = openSync(join(directory, 'log'), 'w');
const record = new CallRecord();
/** With the bytes that each has acknowledged. */
const followers = new Map<Socket, number>();
const piece = Buffer.alloc(pieceBytesMax);
let [pieceBytes, storedBytes, syncedBytes, syncCount] = [0, 0, 0, 0];
/** All callers are answered together, so there is one batch at a time. */
let waiting: (() => void)[] = [];
let data = randomBytes(1);
let loadStart = { syncedBytes: 0, appliedCount: 0 };
let loop: ClosedLoop | undefined;

// Page by page: Linux would cache a larger write as one unit, which makes every change of it slower.
for (let at = 0; at < fileBytes; at += pageBytes) writeSync(file, piece, 0, pageBytes);
fdatasyncSync(file);
if (self === '0') createServer(address, lead).listen(address);
let leader: Socket | undefined;

for await (const line of createInterface(process.stdin)) {
  const [command, inFlight, bytes] = line.split(' ');
  if (command === 'load') await setLoad(Number(inFlight), Number(bytes));
  console.log(JSON.stringify(reading()));
}
process.exit(0);

async function setLoad(inFlight: number, bytes: number): Promise<void> {
  await loop?.stop();
  if (self !== '0') leader ??= follow();
  else while (followers.size < endpoints.length - 1) await pause(1);
  loadStart = { syncedBytes, appliedCount: appliedCount() };
  data = randomBytes(bytes);
  loop = inFlight > 0 ? new ClosedLoop(record, inFlight, write) : undefined;
}

function write(): Promise<void> {
  if (waiting.length === 0) process.nextTick(endBatch);
  if (pieceBytes + data.length > pieceBytesMax) sendPiece();
  piece.set(data, pieceBytes);
  pieceBytes += data.length;
  return new Promise(enqueue);
}

function enqueue(resolve: () => void): void {
  waiting.push(resolve);
}

/** Every piece has the same content, so the buffer is used again while a socket may still hold it. */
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
    acknowledgement.writeDoubleLE(syncedBytes);
    leader?.write(acknowledgement);
  };
  const callback = (byteCount: number): boolean => {
    if (storedBytes === syncedBytes) setImmediate(acknowledge);
    store(byteCount);
    return true;
  };
  return connect({ ...address, onread: { buffer: piece, callback } }).setNoDelay();
}

function store(byteCount: number): void {
  storedBytes += writeSync(file, piece, 0, byteCount, storedBytes % (fileBytes - pieceBytesMax));
}

function sync(): void {
  fdatasyncSync(file);
  syncedBytes = storedBytes;
  syncCount += 1;
}

function appliedCount(): number {
  return loadStart.appliedCount + (syncedBytes - loadStart.syncedBytes) / data.length;
}

function reading(): PeerReading {
  const { user, system } = process.cpuUsage();
  return {
    isLeader: self === '0',
    isLoaded: loop !== undefined,
    atMs: performance.now(),
    cpuMicros: user + system,
    completedCount: record.completedCount,
    appliedCount: appliedCount(),
    failures: {},
    latencies: record.takeLatencies(),
    syncCount,
  };
}
