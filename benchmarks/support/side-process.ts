// What every process of a benchmark of `sides.ts` answers, whichever calls it makes.

import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { must } from '../../src/base/assert.ts';
import type { KommanderNode } from '../../src/index.ts';
import { answerParent } from './answering.ts';
import { noLatencies, noteLatency, quantileMs } from './latencies.ts';

export interface Measured {
  readonly count: number;
  readonly ms: number;
  readonly p99Ms: number;
}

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
  /** Of the servers that it calls. */
  readonly urls?: readonly string[];
}

export interface Opened {
  readonly node?: KommanderNode;
  /** Runs once, in the process that makes the calls. */
  prepare?(): Promise<unknown>;
  /** By the name of the load. */
  readonly calls: Record<string, () => Promise<unknown>>;
}

type Exchange<Request, Reply = void> = { readonly request: Request; readonly reply: Reply };

export interface SideRequests {
  readonly open: Exchange<Opening, { isLeader: boolean; url: string }>;
  readonly prepare: Exchange<undefined>;
  readonly cpuMs: Exchange<undefined, number>;
  readonly round: Exchange<{ load: string; inFlight: number; ms: number }, Measured>;
  readonly startProfile: Exchange<undefined>;
  readonly stopProfile: Exchange<string>;
}

export function answerAsSide(open: (opening: Opening) => Promise<Opened>): void {
  let opened: Opened = { calls: {} };
  const profiler = new Session();
  answerParent<SideRequests>({
    async open(opening) {
      opened = await open(opening);
      const { node } = opened;
      if (node === undefined) return { isLeader: false, url: '' };
      const leader = (): string | undefined =>
        node.status().partitions.find(({ partitionId }) => partitionId > 0)?.leader;
      while (leader() === undefined) await pause(50);
      return { isLeader: leader() === node.nodeId, url: node.http?.url ?? '' };
    },
    prepare: async () => void (await opened.prepare?.()),
    cpuMs() {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1_000;
    },
    round: ({ load, inFlight, ms }) =>
      closedLoop(inFlight, ms, must(opened.calls[load], 'the side has the load')),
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

/** Each caller begins its next call when the last one is answered. Rejects if a call fails. */
export async function closedLoop(
  inFlight: number,
  durationMs: number,
  call: (caller: number) => Promise<unknown> | undefined,
): Promise<Measured> {
  const [latencies, startMs] = [noLatencies(), performance.now()];
  let count = 0;
  const keepCalling = async (_: unknown, caller: number): Promise<void> => {
    for (let nowMs = startMs; nowMs - startMs < durationMs; count++) {
      const sinceMs = nowMs;
      await call(caller);
      nowMs = performance.now();
      noteLatency(latencies, nowMs - sinceMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, keepCalling));
  return { count, ms: performance.now() - startMs, p99Ms: quantileMs(latencies, 0.99) };
}
