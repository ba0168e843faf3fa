// The process that `growth.ts` measures: one node of three, which answers the requests of its
// parent and watches its own event loop.

import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { isKommanderError } from '../../src/base/errors.ts';
import { answerParent } from './answering.ts';
import type { GrowthRequests, KeyNumbers } from './growth-requests.ts';
import { type GrowthStore, patience, storeOpeners } from './growth-stores.ts';

const keysPerProposal = 500;
const proposalsInFlight = 4;
/** Between two single writes, and between two looks at the event loop. */
const intervalMs = 5;
const attemptsMax = 100;

let store: GrowthStore | undefined;
let writes: { isStopped: boolean; longestMs?: Promise<number> } | undefined;
const pauses = { pauseMs: 0, pauseCpuMs: 0 };

answerParent<GrowthRequests>({
  async open(opening) {
    watchPauses();
    store = await storeOpeners[opening.kind](opening);
  },
  async leadership() {
    const { node } = opened();
    await node.waitForLeader(0, patience);
    const leader = await node.waitForLeader(1, patience);
    return { leader, termSum: node.status().partitions.reduce((sum, { term }) => sum + term, 0) };
  },
  async leadAll() {
    const { node } = opened();
    await repeated(() => node.transferLeadership(0, node.nodeId, patience));
  },
  async fill({ from, end }) {
    let next = from;
    const write = async (): Promise<void> => {
      while (next < end) {
        const numbers = { from: next, end: Math.min(end, next + keysPerProposal) };
        next = numbers.end;
        await put(numbers);
      }
    };
    await Promise.all(Array.from({ length: proposalsInFlight }, write));
  },
  startWrites(keyCount) {
    writes = { isStopped: false };
    writes.longestMs = writeSingly(keyCount, writes);
  },
  stopWrites() {
    must(writes, 'the writes were started').isStopped = true;
    return must(writes?.longestMs, 'the writes were started');
  },
  checkpoint: async () => (await repeated(() => opened().node.checkpoint(1, patience))).index,
  async hasSnapshot(index) {
    const snapshots = await opened().wal.snapshots.list();
    return snapshots.some(
      ({ name, isFinished }) => isFinished && Number(/^p1-i(\d+)-/.exec(name)?.[1]) >= index,
    );
  },
  keyCount: () => repeated(() => opened().keyCount()),
  pauses: () => pauses,
  async memory() {
    // Buffers are freed in the background, after the collection that found them.
    globalThis.gc?.();
    await pause(500);
    const { rss: residentBytes, heapUsed: heapBytes } = process.memoryUsage();
    return { residentBytes, heapBytes };
  },
});

function watchPauses(): void {
  let [lastMs, lastCpu] = [performance.now(), process.threadCpuUsage()];
  setInterval(() => {
    const { user, system } = process.threadCpuUsage(lastCpu);
    pauses.pauseMs = Math.max(pauses.pauseMs, performance.now() - lastMs);
    pauses.pauseCpuMs = Math.max(pauses.pauseCpuMs, (user + system) / 1_000);
    [lastMs, lastCpu] = [performance.now(), process.threadCpuUsage()];
  }, intervalMs).unref();
}

/** @returns the longest wait */
async function writeSingly(
  keyCount: number,
  state: { readonly isStopped: boolean },
): Promise<number> {
  let longestMs = 0;
  for (let count = 0; !state.isStopped; count++) {
    const [from, beganMs] = [count % keyCount, performance.now()];
    await put({ from, end: from + 1 });
    longestMs = Math.max(longestMs, performance.now() - beganMs);
    await pause(intervalMs);
  }
  return longestMs;
}

function put(numbers: KeyNumbers): Promise<unknown> {
  return repeated(() => opened().put(numbers));
}

/** An election is a figure, not the end of the benchmark. Every call here may take effect twice. */
async function repeated<Result>(call: () => Promise<Result>): Promise<Result> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call();
    } catch (error) {
      const mayPass = isKommanderError(error) && (error.retryable || error.mayHaveCommitted);
      if (!mayPass || attempt === attemptsMax) throw error;
      await pause(100);
    }
  }
}

function opened(): GrowthStore {
  return must(store, 'the node is open');
}
