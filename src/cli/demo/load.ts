// The writers of the demo. They share one `kommander/client`, as the requests of a service would.
// Each owns a set of keys and writes them one after the other, reads some back linearizably, and
// records every outcome.

import { createHistogram, type RecordableHistogram } from 'node:perf_hooks';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import type { Client } from '../../client/with-recipes.ts';
import { hashOfKey } from '../../index.ts';
import { hashEnd } from '../../server/keys/store/command.ts';
import { Availability } from './availability.ts';
import {
  acknowledgeWrite,
  beginWrite,
  emptyLedger,
  type FoundWrite,
  judge,
  type KeyLedger,
  LogOrder,
  markIndeterminate,
} from './ledger.ts';

/** Milliseconds that a writer waits after a failure. */
const backoffMs = 40;
/** One write in so many is read back. */
export const readBackEvery = 8;
/** Keys per partition, over all writers: enough that every partition has some. */
const keysPerPartition = 64;
const problemsKeptMax = 20;
/**
 * Milliseconds after which a probe (a key that is written to measure pauses) stops retrying a
 * write.
 */
const gapMsMax = 30_000;

export interface Load {
  /** Every key's history. */
  readonly keyHistories: readonly KeyLedger[];
  readonly counts: LoadCounts;
  /**
   * Latency of acknowledged writes in microseconds: of the whole run, and since the last update of
   * the display.
   */
  readonly latency: RecordableHistogram;
  readonly recentLatency: RecordableHistogram;
  readonly availability: Availability;
  /** Milliseconds on the monotonic clock. */
  readonly startMs: number;
  readonly problems: string[];
  /** Why the first writes that were not acknowledged failed. */
  readonly failures: string[];
  /**
   * Writes each key without a pause, from before `change` until after it.
   * @returns the longest time between two acknowledged writes of the same key
   */
  longestGapMs(keys: readonly string[], change: () => Promise<unknown>): Promise<number>;
  /** Ends the load; resolves when every writer has its last answer. */
  stop(): Promise<void>;
}

export interface LoadCounts {
  writes: number;
  acknowledgedCount: number;
  indeterminateCount: number;
  /** Certainly without effect. */
  failedCount: number;
  readBacks: number;
  /** Reads or acknowledgements that contradict an acknowledged write. */
  lostCount: number;
}

/** Starts `clientCount` writers over `partitionCount` partitions; they run until `stop`. */
export function startLoad(options: {
  readonly client: Client;
  readonly clientCount: number;
  readonly partitionCount: number;
  /** Milliseconds that a writer waits after each write. */
  readonly thinkMs: number | undefined;
  readonly random: Random;
}): Load {
  const { client, clientCount, partitionCount, thinkMs, random } = options;
  const keysPerWriter = Math.max(4, Math.ceil((keysPerPartition * partitionCount) / clientCount));
  const writers = Array.from({ length: clientCount }, (_, writer) =>
    Array.from({ length: keysPerWriter }, (_key, at) => emptyLedger(`demo-${writer}-${at}`)),
  );
  const startMs = performance.now();
  const partitions = Array.from({ length: partitionCount }, (_, at) => at + 1);
  // Availability is measured per fixed, equal slice of the hash space and not per partition,
  // because splits change the partitions during the run.
  const hashSliceOf = (key: string): number =>
    Math.ceil(((hashOfKey(key) + 1) * partitionCount) / hashEnd);
  const keyHistories = writers.flat();
  const order = new LogOrder();
  const lastPartitions = new Map<KeyLedger, number>();
  let isRunning = true;

  const load: Load = {
    keyHistories,
    counts: {
      writes: 0,
      acknowledgedCount: 0,
      indeterminateCount: 0,
      failedCount: 0,
      readBacks: 0,
      lostCount: 0,
    },
    latency: createHistogram(),
    recentLatency: createHistogram(),
    availability: new Availability(partitions, startMs),
    startMs,
    problems: [],
    failures: [],
    async longestGapMs(keys, change) {
      const probes = keys.map(probeOf);
      await Promise.all(probes.map(writeUntilAcknowledged));
      let isOver = false;
      const gaps = Promise.all(probes.map((probe) => watchGaps(probe, () => isOver)));
      try {
        await change();
      } finally {
        isOver = true;
        await gaps;
      }
      return Math.max(...(await gaps));
    },
    async stop() {
      isRunning = false;
      await Promise.all(running);
    },
  };
  const { counts } = load;

  function recordViolation(problem: string | undefined): void {
    if (problem === undefined) return;
    counts.lostCount += 1;
    if (load.problems.length < problemsKeptMax) load.problems.push(problem);
  }

  async function write(ledger: KeyLedger): Promise<boolean> {
    const sequence = beginWrite(ledger);
    const formerPartition = lastPartitions.get(ledger);
    const formerIndex = order.lastIndex(formerPartition);
    counts.writes += 1;
    const beganMs = performance.now();
    const outcome = await outcomeOf(client, ledger.key, sequence);
    if (outcome.kind === 'acknowledged') {
      const { partition, index } = outcome;
      const nowMs = performance.now();
      const latencyUs = Math.max(1, Math.round((nowMs - beganMs) * 1_000));
      counts.acknowledgedCount += 1;
      load.latency.record(latencyUs);
      load.recentLatency.record(latencyUs);
      load.availability.recordAck(hashSliceOf(ledger.key), nowMs);
      lastPartitions.set(ledger, partition);
      // If a split or merge has moved the key, the old partition's last index does not apply. The
      // new index must then only exceed that of the key's previous write.
      const lastIndexBefore =
        partition === formerPartition ? formerIndex : (ledger.lastAcknowledged?.index ?? 0);
      recordViolation(order.checkAck({ partition, index, lastIndexBefore }));
      acknowledgeWrite(ledger, { sequence, index });
      return true;
    }
    if (load.failures.length < problemsKeptMax)
      load.failures.push(`a write of ${ledger.key} was not acknowledged: ${outcome.reason}`);
    if (outcome.kind === 'indeterminate') {
      counts.indeterminateCount += 1;
      markIndeterminate(ledger, sequence);
    } else {
      counts.failedCount += 1;
    }
    return false;
  }

  function probeOf(key: string): KeyLedger {
    const ledger = keyHistories.find((each) => each.key === key) ?? emptyLedger(key);
    if (!keyHistories.includes(ledger)) keyHistories.push(ledger);
    return ledger;
  }

  /** Writes until one write is acknowledged. @returns the milliseconds that it took */
  async function writeUntilAcknowledged(probe: KeyLedger): Promise<number> {
    const beganMs = performance.now();
    while (isRunning && performance.now() - beganMs < gapMsMax) {
      if (await write(probe)) break;
      await pause(1);
    }
    return performance.now() - beganMs;
  }

  async function watchGaps(probe: KeyLedger, isOver: () => boolean): Promise<number> {
    let longestMs = 0;
    // The last write begins after the change.
    for (let isLast = false; isRunning && !isLast;) {
      isLast = isOver();
      longestMs = Math.max(longestMs, await writeUntilAcknowledged(probe));
    }
    return longestMs;
  }

  async function run(writerLedgers: readonly KeyLedger[]): Promise<void> {
    while (isRunning) {
      const ledger = must(writerLedgers[random.below(writerLedgers.length)], 'a writer has keys');
      if (!(await write(ledger))) {
        await pause(backoffMs / 2 + random.below(backoffMs));
        continue;
      }
      if (thinkMs !== undefined) await pause(thinkMs);
      if (random.below(readBackEvery) > 0) continue;
      const read = await readLinearizably(client, ledger.key);
      if (read === 'failed') continue;
      counts.readBacks += 1;
      recordViolation(judge(ledger, read.found));
    }
  }

  const running = writers.map(run);
  return load;
}

type WriteOutcome =
  | { readonly kind: 'acknowledged'; readonly partition: number; readonly index: number }
  | { readonly kind: 'indeterminate' | 'failed'; readonly reason: string };

async function outcomeOf(client: Client, key: string, sequence: number): Promise<WriteOutcome> {
  try {
    const { partition, index } = await client.put(key, valueText(key, sequence));
    return { kind: 'acknowledged', partition, index };
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return { kind: error.mayHaveCommitted ? 'indeterminate' : 'failed', reason: error.message };
  }
}

/** What a linearizable read of the key returns; `failed` when there was no answer. */
export async function readLinearizably(
  client: Client,
  key: string,
): Promise<{ readonly found: FoundWrite | undefined } | 'failed'> {
  try {
    const found = await client.get(key);
    return { found: found && { sequence: sequenceOf(key, found.text()), index: found.index } };
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return 'failed';
  }
}

/** Unique over all writes. Padding may follow after a space. */
export function valueText(key: string, sequence: number): string {
  return `${key}#${sequence}`;
}

/** The sequence number in a value; 0 when the value is not a write of this key. */
function sequenceOf(key: string, value: string): number {
  const prefix = `${key}#`;
  const sequence = value.startsWith(prefix)
    ? Number(value.slice(prefix.length).split(' ', 1)[0])
    : 0;
  return Number.isSafeInteger(sequence) ? sequence : 0;
}
