// What every process of a side (`process-sides.ts`) answers, whichever calls it makes.

import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { enableCompileCache } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { must } from '../../src/base/assert.ts';
import type { KommanderNode } from '../../src/index.ts';
import { answerParent } from './answering.ts';
import { CallRecord } from './call-record.ts';
import { type Latencies, noLatencies, noteLatency, quantileMs } from './latencies.ts';
import { OpenLoop } from './open-loop.ts';

export interface Measured {
  readonly count: number;
  readonly ms: number;
  /** Undefined where the calls are not timed one by one. */
  readonly p99Ms?: number;
  /** Of the callers' process. */
  readonly callersCpuMs: number;
}

/** A round lasts until it has reached both. */
export interface RoundLength {
  readonly ms: number;
  readonly count: number;
}

export interface RoundRequest extends RoundLength {
  readonly load: string;
  readonly inFlight: number;
}

type Timed = Omit<Measured, 'callersCpuMs'>;

export interface NodeSettings {
  readonly nodeId: string;
  readonly listen: string;
  readonly members: Record<string, string>;
  readonly data: string;
}

export interface Opening {
  readonly side: string;
  /** The compiled library, or the directory with the packages of another product. */
  readonly library: string;
  /** Undefined in a process that only calls. */
  readonly node?: NodeSettings;
  /** Of the servers that it calls, or the path of its database. */
  readonly urls?: readonly string[];
  /** For loads that put values. */
  readonly valueBytes?: number;
  /** The size of the tables of TPC-C. */
  readonly warehouseCount?: number;
  /** Workers beside the callers, each of a queue of its own that gets no job. */
  readonly idleWorkerCount?: number;
}

export interface Opened {
  readonly node?: KommanderNode;
  /** The name that the load's machine has in the node's option `machines`. */
  readonly machine?: string;
  /** Runs once, in the process that makes the calls. */
  prepare?(): Promise<unknown>;
  /** By the name of the load. */
  readonly calls: Record<string, (caller: number) => Promise<unknown>>;
  /** Loads that finish what another has left, and so take the time that this needs. */
  readonly drains?: Record<string, (inFlight: number) => Promise<Timed>>;
}

type Exchange<Request, Reply = void> = { readonly request: Request; readonly reply: Reply };

export interface SideRequests {
  /** Its reply is the URL of the node's HTTP port, if it has one. */
  readonly open: Exchange<Opening, string>;
  /** Waits for the leader of the partition that gets the calls. In the floor, `a` leads. */
  readonly leader: Exchange<undefined, string>;
  readonly prepare: Exchange<undefined>;
  readonly cpuMs: Exchange<undefined, number>;
  readonly round: Exchange<RoundRequest, Measured>;
  /** Makes calls at a fixed rate, and fails if one of them does. */
  readonly openLoop: Exchange<{ load: string; perSecond: number; ms: number }, Latencies>;
  readonly startProfile: Exchange<undefined>;
  readonly stopProfile: Exchange<string>;
}

export function answerAsSide(open: (opening: Opening) => Promise<Opened>): void {
  // A run starts dozens of processes, which all load the same modules.
  enableCompileCache(join(import.meta.dirname, '../../.kommander/compile-cache'));
  let opened: Opened = { calls: {} };
  const profiler = new Session();
  async function leader(): Promise<string> {
    for (const { node } = opened; node !== undefined; await pause(50)) {
      // A new cluster has a partition without a machine at first, which another node may lead.
      const own = node.partitionMap().partitions.find(({ machine }) => machine === opened.machine);
      const found = own && node.leaderOf(own.partitionId);
      if (found !== undefined) return found;
    }
    return 'a';
  }
  answerParent<SideRequests>({
    async open(opening) {
      opened = await open(opening);
      await leader();
      return opened.node?.http?.url ?? '';
    },
    leader,
    prepare: async () => {
      await opened.prepare?.();
    },
    cpuMs,
    async round({ load, inFlight, ...length }) {
      const beforeMs = cpuMs();
      const timed = await (opened.drains?.[load]?.(inFlight) ??
        closedLoop(inFlight, length, must(opened.calls[load], 'the side has the load')));
      return { ...timed, callersCpuMs: cpuMs() - beforeMs };
    },
    async openLoop({ load, perSecond, ms }) {
      const [record, call] = [new CallRecord(), must(opened.calls[load], 'the side has the load')];
      const loop = new OpenLoop(record, { perSecond, graceMs: 1 }, () => call(0));
      await pause(ms);
      await loop.stop();
      if (record.failures.size > 0)
        throw new Error(`calls failed: ${[...record.failures.keys()].join()}`);
      return record.takeLatencies();
    },
    async startProfile() {
      profiler.connect();
      await profiler.post('Profiler.enable');
      await profiler.post('Profiler.setSamplingInterval', { interval: 250 });
      await profiler.post('Profiler.start');
    },
    async stopProfile(file) {
      writeFileSync(file, JSON.stringify((await profiler.post('Profiler.stop')).profile));
      profiler.disconnect();
    },
  });
}

/** A module of the compiled library, which may be that of another release. */
export function importFrom<Module>(library: string, file: string): Promise<Module> {
  return import(pathToFileURL(join(library, file)).href) as Promise<Module>;
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/** Each caller begins its next call when the last one is answered. Rejects if a call fails. */
async function closedLoop(
  inFlight: number,
  length: RoundLength,
  call: (caller: number) => Promise<unknown>,
): Promise<Timed> {
  const [latencies, startMs] = [noLatencies(), performance.now()];
  let count = 0;
  const keepCalling = async (_: unknown, caller: number): Promise<void> => {
    for (let nowMs = startMs; count < length.count || nowMs - startMs < length.ms;) {
      count += 1;
      const sinceMs = nowMs;
      await call(caller);
      nowMs = performance.now();
      noteLatency(latencies, nowMs - sinceMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, keepCalling));
  return { count, ms: performance.now() - startMs, p99Ms: quantileMs(latencies, 0.99) };
}
