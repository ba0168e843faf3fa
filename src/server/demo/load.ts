// The writers of the demo. Each owns a set of keys and writes them one after the other, reads some
// back linearizably, and records every outcome. It uses any running node, and switches to another
// one when that fails.

import { createHistogram, type RecordableHistogram } from 'node:perf_hooks';
import { setTimeout as pause } from 'node:timers/promises';
import type { HttpErrorBody } from '../../base/http-errors.ts';
import type { Random } from '../../base/random.ts';
import { hashOfKey } from '../../index.ts';
import { hashEnd } from '../store/command.ts';
import { Availability } from './availability.ts';
import type { Cluster } from './cluster.ts';
import { ConnectionFailure, HttpConnection, type HttpReply } from './http-connection.ts';
import {
  acknowledgeWrite,
  beginWrite,
  emptyLedger,
  type FoundWrite,
  judge,
  type KeyLedger,
  LogOrder,
  leaveOpen,
} from './ledger.ts';
import type { NodeProcess } from './node-process.ts';

/**
 * Milliseconds without an answer after which a writer counts the outcome of a request as unknown.
 */
export const requestMsMax = 2_500;
/** Milliseconds that a writer waits after a failure. */
const backoffMs = 40;
/** One write in so many is read back. */
const readBackEvery = 8;
/** Requests after which a writer chooses a node again, so that a restarted node gets its share. */
const requestsPerNode = 500;
/** Keys per partition, over all writers: enough that every partition has some. */
const keysPerPartition = 64;
const problemsKeptMax = 20;
/** Milliseconds after which a measured key that takes no write is given up. */
const gapMsMax = 30_000;

export interface Load {
  /** Every key's history. */
  readonly ledgers: readonly KeyLedger[];
  readonly counts: LoadCounts;
  /**
   * Latency of acknowledged writes in microseconds: of the whole run, and since the table last
   * looked.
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
   * @returns the longest time between two acknowledgements of one
   */
  longestGapMs(keys: readonly string[], change: () => Promise<unknown>): Promise<number>;
  /** Ends the load; resolves when every writer has its last answer. */
  stop(): Promise<void>;
}

export interface LoadCounts {
  writes: number;
  acknowledged: number;
  indeterminate: number;
  /** Certainly without effect. */
  failed: number;
  readBacks: number;
  /** Reads or acknowledgements that contradict an acknowledged write. */
  lost: number;
}

interface Writer {
  readonly ledgers: readonly KeyLedger[];
  connection: HttpConnection | undefined;
  /** Requests until the writer chooses another node. */
  requestsLeft: number;
}

/** A writer of one key. */
type Probe = Writer & { readonly ledgers: readonly [KeyLedger] };

/** Starts `clientCount` writers over `partitionCount` partitions; they run until `stop`. */
export function startLoad(options: {
  readonly cluster: Cluster;
  readonly clientCount: number;
  readonly partitionCount: number;
  /** Milliseconds that a writer waits after each write. */
  readonly thinkMs: number | undefined;
  readonly random: Random;
}): Load {
  const { cluster, clientCount, partitionCount, thinkMs, random } = options;
  const keysPerWriter = Math.max(4, Math.ceil((keysPerPartition * partitionCount) / clientCount));
  const writers = Array.from({ length: clientCount }, (_, writer) =>
    newWriter(writer, keysPerWriter),
  );
  const startMs = performance.now();
  const partitions = Array.from({ length: partitionCount }, (_, at) => at + 1);
  // Gaps are measured by equal shares of the hashes, which stay when partitions are split.
  const shareOf = (key: string): number =>
    Math.ceil(((hashOfKey(key) + 1) * partitionCount) / hashEnd);
  const ledgers = writers.flatMap((writer) => writer.ledgers);
  const order = new LogOrder();
  const partitionsOf = new Map<KeyLedger, number>();
  let isRunning = true;

  const load: Load = {
    ledgers,
    counts: { writes: 0, acknowledged: 0, indeterminate: 0, failed: 0, readBacks: 0, lost: 0 },
    latency: createHistogram(),
    recentLatency: createHistogram(),
    availability: new Availability(partitions, startMs),
    startMs,
    problems: [],
    failures: [],
    async longestGapMs(keys, change) {
      const probes = keys.map(newProbe);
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

  function contradiction(problem: string | undefined): void {
    if (problem === undefined) return;
    counts.lost += 1;
    if (load.problems.length < problemsKeptMax) load.problems.push(problem);
  }

  async function write(
    writer: Writer,
    ledger: KeyLedger,
    connection: HttpConnection,
  ): Promise<boolean> {
    const sequence = beginWrite(ledger);
    const formerPartition = partitionsOf.get(ledger);
    const formerIndex = order.lastIndex(formerPartition);
    counts.writes += 1;
    const beganMs = performance.now();
    const outcome = await outcomeOf(connection, ledger.key, sequence);
    if (outcome.kind === 'acknowledged') {
      const { partition, index } = outcome;
      const nowMs = performance.now();
      const latencyUs = Math.max(1, Math.round((nowMs - beganMs) * 1_000));
      counts.acknowledged += 1;
      load.latency.record(latencyUs);
      load.recentLatency.record(latencyUs);
      load.availability.acknowledged(shareOf(ledger.key), nowMs);
      partitionsOf.set(ledger, partition);
      // In another partition, only the key's own version must grow.
      const lastIndexBefore =
        partition === formerPartition ? formerIndex : (ledger.acknowledged?.index ?? 0);
      contradiction(order.acknowledged({ partition, index, lastIndexBefore }));
      acknowledgeWrite(ledger, { sequence, index });
      return true;
    }
    if (load.failures.length < problemsKeptMax)
      load.failures.push(`a write of ${ledger.key} was not acknowledged: ${outcome.reason}`);
    if (outcome.kind === 'indeterminate') {
      counts.indeterminate += 1;
      leaveOpen(ledger, sequence);
    } else {
      counts.failed += 1;
    }
    writer.requestsLeft = 0;
    return false;
  }

  function newProbe(key: string): Probe {
    const ledger = ledgers.find((each) => each.key === key) ?? emptyLedger(key);
    if (!ledgers.includes(ledger)) ledgers.push(ledger);
    return { ledgers: [ledger], connection: undefined, requestsLeft: 0 };
  }

  /** Writes until one write is acknowledged. @returns the milliseconds that it took */
  async function writeUntilAcknowledged(probe: Probe): Promise<number> {
    const beganMs = performance.now();
    while (isRunning && performance.now() - beganMs < gapMsMax) {
      const connection = connectionOf(probe, cluster, random);
      if (connection !== undefined && (await write(probe, probe.ledgers[0], connection))) break;
      await pause(1);
    }
    return performance.now() - beganMs;
  }

  async function watchGaps(probe: Probe, isOver: () => boolean): Promise<number> {
    let longestMs = 0;
    // The last write begins after the change.
    for (let isLast = false; isRunning && !isLast; ) {
      isLast = isOver();
      longestMs = Math.max(longestMs, await writeUntilAcknowledged(probe));
    }
    probe.connection?.close();
    return longestMs;
  }

  async function run(writer: Writer): Promise<void> {
    while (isRunning) {
      const connection = connectionOf(writer, cluster, random);
      const ledger = writer.ledgers[random.below(writer.ledgers.length)];
      if (connection === undefined || ledger === undefined) {
        await pause(backoffMs);
        continue;
      }
      const isAcknowledged = await write(writer, ledger, connection);
      if (!isAcknowledged) {
        await pause(backoffMs / 2 + random.below(backoffMs));
        continue;
      }
      if (thinkMs !== undefined) await pause(thinkMs);
      if (random.below(readBackEvery) > 0) continue;
      const read = await readLinearizably(connection, ledger.key);
      if (read === 'failed') {
        writer.requestsLeft = 0;
        continue;
      }
      counts.readBacks += 1;
      contradiction(judge(ledger, read.found));
    }
    writer.connection?.close();
  }

  const running = writers.map(run);
  return load;
}

function newWriter(writer: number, keyCount: number): Writer {
  const ledgers = Array.from({ length: keyCount }, (_, at) => emptyLedger(`demo-${writer}-${at}`));
  return { ledgers, connection: undefined, requestsLeft: 0 };
}

/**
 * The writer's connection; to another node when it was time for that. Undefined when no node runs.
 */
function connectionOf(
  writer: Writer,
  cluster: Cluster,
  random: Random,
): HttpConnection | undefined {
  writer.requestsLeft -= 1;
  if (writer.requestsLeft > 0 && writer.connection !== undefined) return writer.connection;
  const nodes: readonly NodeProcess[] = cluster.serving();
  const node = nodes[random.below(Math.max(1, nodes.length))];
  if (node === undefined) return undefined;
  writer.connection?.close();
  writer.connection = new HttpConnection(node.httpPort, requestMsMax);
  writer.requestsLeft = requestsPerNode + random.below(requestsPerNode);
  return writer.connection;
}

type WriteOutcome =
  | { readonly kind: 'acknowledged'; readonly partition: number; readonly index: number }
  | { readonly kind: 'indeterminate' | 'failed'; readonly reason: string };

async function outcomeOf(
  connection: HttpConnection,
  key: string,
  sequence: number,
): Promise<WriteOutcome> {
  const path = `/v1/kv/${key}`;
  const body = valueText(key, sequence);
  try {
    const reply = await connection.request({ method: 'PUT', path, body });
    if (reply.status === 200) {
      const { partition, index } = JSON.parse(reply.body) as { partition: number; index: number };
      return { kind: 'acknowledged', partition, index };
    }
    const { mayHaveCommitted, message } = JSON.parse(reply.body) as HttpErrorBody;
    return { kind: mayHaveCommitted ? 'indeterminate' : 'failed', reason: message };
  } catch (error) {
    if (!(error instanceof ConnectionFailure)) throw error;
    return { kind: error.wasSent ? 'indeterminate' : 'failed', reason: error.message };
  }
}

/** What a linearizable read of the key returns; `failed` when there was no answer. */
export async function readLinearizably(
  connection: HttpConnection,
  key: string,
): Promise<{ readonly found: FoundWrite | undefined } | 'failed'> {
  let reply: HttpReply;
  try {
    reply = await connection.request({ method: 'GET', path: `/v1/kv/${key}` });
  } catch (error) {
    if (!(error instanceof ConnectionFailure)) throw error;
    return 'failed';
  }
  if (reply.status === 404) return { found: undefined };
  if (reply.status !== 200) return 'failed';
  const index = Number(reply.headers.get('kommander-index'));
  return { found: { sequence: sequenceOf(key, reply.body), index } };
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
