// The process that `named-logs.ts` measures: one node with the default options.

import { readFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { type KommanderNode, type Observer, openNode } from '../../src/index.ts';
import { answerParent } from './answering.ts';
import type { Load, LogRequests } from './named-logs-requests.ts';

const patience = { timeoutMs: 600_000 };
const creationsInFlight = 32;

let opened: KommanderNode | undefined;
let isStopped = false;
const node = (): KommanderNode => must(opened, 'the node is open');

answerParent<LogRequests>({
  async open(options) {
    // Kills and joins cause warnings, which would hide the figures.
    const logger: Observer = (event) => {
      if (event.level === 'error') console.error(event);
    };
    opened = await openNode({ ...options, logger });
    await opened.waitForReady(patience);
  },
  async create({ names, keep }) {
    const rest = names.values();
    const create = async (): Promise<void> => {
      for (const name of rest) await node().createPartition({ name, keep });
    };
    await Promise.all(Array.from({ length: creationsInFlight }, create));
    return names.map((name) => must(node().partitionNamed(name), 'the log exists'));
  },
  async lead(partitionId) {
    await node().waitForLeader(partitionId, patience);
    await node().transferLeadership(partitionId, node().nodeId, patience);
  },
  write,
  stopWrites() {
    isStopped = true;
  },
  async catchUp(partitionIds) {
    await Promise.all(partitionIds.map((partitionId) => node().read(partitionId, patience)));
  },
  async find({ partitionId, timeMs }) {
    const feed = node().entries(partitionId, { from: new Date(timeMs) });
    for await (const _ of feed) break;
  },
  keptBytes: (partitionId) =>
    node().status({ fromPartition: partitionId, limit: 1 }).partitions[0]?.log.bytes ?? 0,
  usage() {
    const { user, system } = process.cpuUsage();
    const readBytes = Number(/^rchar: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))?.[1]);
    const writtenBytes = node().report().meters.wal.bytesWritten;
    return { cpuMs: (user + system) / 1_000, readBytes, writtenBytes };
  },
  async memory() {
    // Buffers are freed in the background, after the collection that found them.
    globalThis.gc?.();
    await pause(500);
    globalThis.gc?.();
    const { rss, heapUsed, arrayBuffers } = process.memoryUsage();
    return { residentBytes: rss, usedBytes: heapUsed + arrayBuffers };
  },
});

async function write(load: Load): Promise<LogRequests['write']['reply']> {
  const { partitionIds, inFlight, bytes, retry, batch = 1, pauseMs } = load;
  const data = new Uint8Array(bytes);
  const entries = Array.from({ length: batch }, () => ({ type: 'message', data }));
  const options = { retry, timeoutMs: 60_000 };
  const endMs = performance.now() + (load.ms ?? Infinity);
  const result = { count: 0, longestMs: 0 };
  isStopped = false;
  const call = async (): Promise<void> => {
    for (let nowMs = performance.now(); nowMs < endMs && !isStopped;) {
      if (result.count >= (load.count ?? Infinity)) return;
      const partitionId = partitionIds[result.count++ % partitionIds.length] ?? 0;
      if (batch > 1) await node().replicate(partitionId, entries, options);
      else await node().replicate(partitionId, 'message', data, options);
      result.longestMs = Math.max(result.longestMs, performance.now() - nowMs);
      if (pauseMs !== undefined) await pause(pauseMs);
      nowMs = performance.now();
    }
  };
  await Promise.all(Array.from({ length: inFlight }, call));
  return result;
}
