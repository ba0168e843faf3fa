// The bytes that a cluster has sent and stored, as Linux counts them, and so in the same way for
// every candidate. A figure that the system does not give is NaN.

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { RunningCluster } from './candidate.ts';
import { sum } from './statistics.ts';

export interface Traffic {
  /**
   * TCP payload between the nodes. NaN if a connection was closed meanwhile, for its count goes
   * with it.
   */
  readonly sentBytes: number;
  /** Written past the page cache, or made dirty in it, where a large page counts whole. */
  readonly diskBytes: number;
}

/** The result gives the traffic since this call. */
export function watchTraffic({ pids, endpoints }: RunningCluster): () => Traffic {
  const [before, diskBefore] = [bytesBySocket(endpoints), sum(pids.map(diskBytesOf))];
  return () => {
    const after = bytesBySocket(endpoints);
    const isWhole = after.size > 0 && [...before.keys()].every((socket) => after.has(socket));
    return {
      sentBytes: isWhole ? sum([...after.values()]) - sum([...before.values()]) : Number.NaN,
      diskBytes: sum(pids.map(diskBytesOf)) - diskBefore,
    };
  };
}

function bytesBySocket(endpoints: readonly string[]): ReadonlyMap<string, number> {
  if (endpoints.length < 2) return new Map();
  const filter = endpoints.map((endpoint) => `src ${endpoint} or dst ${endpoint}`).join(' or ');
  const { status, stdout } = spawnSync('ss', ['-tinO', filter], { encoding: 'utf8' });
  const sockets =
    status === 0 ? [...stdout.matchAll(/:(\d+) +\S+:(\d+).*bytes_received:(\d+)/g)] : [];
  return new Map(sockets.map(([, from, to, bytes]) => [`${from} ${to}`, Number(bytes)]));
}

/** Since the start of the process, with those of its children that have ended. */
export function diskBytesOf(pid: number): number {
  return countOf(pid, /^write_bytes: (\d+)/m);
}

/** The same for all bytes that it has passed to `write` and its relatives. */
export function writtenBytesOf(pid: number): number {
  return countOf(pid, /^wchar: (\d+)/m);
}

function countOf(pid: number, line: RegExp): number {
  try {
    return Number(line.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]);
  } catch {
    // The system is not Linux, or the process has ended.
    return Number.NaN;
  }
}
