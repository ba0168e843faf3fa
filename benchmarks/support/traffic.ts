// The bytes that a cluster has sent and stored, as Linux counts them, and so in the same way for every candidate.
// A figure that the system does not give is NaN.

import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import type { RunningCluster } from './candidate.ts';
import { sum } from './statistics.ts';

export interface Traffic {
  /** TCP payload of the open connections between the nodes, in both directions. */
  readonly sentBytes: number;
  /** Written past the page cache, or made dirty in it, where a large page counts whole. */
  readonly diskBytes: number;
}

export function trafficOf({ pids, endpoints }: RunningCluster): Traffic {
  return { sentBytes: sentBytes(endpoints), diskBytes: sum(pids.map(diskBytes)) };
}

function sentBytes(endpoints: readonly string[]): number {
  const filter = endpoints.map((endpoint) => `src ${endpoint} or dst ${endpoint}`).join(' or ');
  const { status, stdout } = spawnSync('ss', ['-tin', filter], { encoding: 'utf8' });
  if (status !== 0) return Number.NaN;
  return sum([...stdout.matchAll(/bytes_received:(\d+)/g)].map(([, bytes]) => Number(bytes)));
}

function diskBytes(pid: number): number {
  const file = `/proc/${pid}/io`;
  if (!existsSync(file)) return Number.NaN;
  return Number(/^write_bytes: (\d+)/m.exec(readFileSync(file, 'utf8'))?.[1]);
}
