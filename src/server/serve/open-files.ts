// Divides the number of files that this process may have open (`ulimit -n`) between its two ports:
// the HTTP API for clients, and the port for peers (`--listen`). Every connection is an open file.
// Connections must leave enough files for the log store: a node that cannot open a file of its log
// stops.

import { readFileSync } from 'node:fs';
import { defaultHttpLimits } from '../../http/limits.ts';

/** Reserved for the log store, snapshots and Node.js itself. */
const reservedFiles = 72;
/** Connections at each of the two ports, even with fewer files. */
const connectionsMin = 8;
/** Connections at the port for peers when there are enough files. */
const peerConnectionsMax = 1_024;

export interface ConnectionShares {
  /** Connections of the HTTP API. */
  readonly http: number;
  /** Connections at the port for peers. */
  readonly node: number;
}

/** How many connections each port takes when `openFilesMax` files may be open. */
export function connectionShares(openFilesMax: number): ConnectionShares {
  const free = openFilesMax - reservedFiles;
  const share = (part: number, max: number): number =>
    Math.min(max, Math.max(connectionsMin, Math.floor(free * part)));
  return {
    http: share(2 / 3, defaultHttpLimits.connectionsMax),
    node: share(1 / 3, peerConnectionsMax),
  };
}

/** The limit of this process; infinite where the system has none or does not report it. */
export function openFilesMax(): number {
  try {
    const limits = readFileSync('/proc/self/limits', 'utf8');
    return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
