// What the tests of real servers share: their options, and questions to their ports.

import assert from 'node:assert/strict';
import type { ServeOptions } from '../../src/server/options/serve.ts';
import type { ServerPlace } from '../support/ready.ts';

export function serveOptions(
  nodeId: string,
  members: Readonly<Record<string, string>>,
  changes: Partial<ServeOptions> = {},
): ServeOptions {
  return {
    nodeId,
    members,
    listen: members[nodeId] ?? '',
    advertise: members[nodeId] ?? '',
    discovery: 'static',
    transport: 'socket',
    insecure: false,
    http: '127.0.0.1:0',
    httpKeepAliveMs: 60_000,
    data: undefined,
    wal: 'memory',
    partitions: 4,
    sessionMs: 300_000,
    sessionsMax: 100_000,
    tickMs: 20,
    // A second, as by default. A node that is alone cannot be deposed, and would only wait.
    electionTicks: Object.keys(members).length > 1 ? 50 : 20,
    watchesMax: 1_024,
    watchHistoryBytes: 33_554_432,
    checkpointBytes: 67_108_864,
    snapshotsFrom: 'leader',
    protocolVersionMax: 2,
    logLevel: 'warn',
    stopWithParent: false,
    ...changes,
  };
}

/** The JSON of a node's status, or undefined while it does not answer. */
export async function statusOf(url: string): Promise<StatusJson | undefined> {
  try {
    const response = await fetch(`${url}/v1/status`);
    return response.ok ? ((await response.json()) as StatusJson) : undefined;
  } catch (error) {
    if (error instanceof TypeError) return undefined;
    throw error;
  }
}

export interface StatusJson {
  readonly node: string;
  readonly state: string;
  readonly diskFull: boolean;
  readonly wal: { readonly syncCount: number };
  readonly partitions: readonly {
    readonly partition: number;
    readonly role: string;
    readonly term: number;
    readonly leader: string | null;
    readonly commitIndex: number;
    readonly lastApplied: number;
    readonly lastIndex: number;
    readonly compactedIndex: number;
    readonly keys: number | null;
  }[];
}

export async function writeKeys(
  node: ServerPlace | undefined,
  prefix: string,
  count: number,
): Promise<void> {
  for (let at = 0; at < count; at++) {
    const url = `${node?.url}/v1/kv/${prefix}-${at}`;
    const response = await fetch(url, { method: 'PUT', body: `${prefix} ${at}` });
    assert.equal(response.status, 200, await response.text());
  }
}

export async function assertKeys(
  node: ServerPlace | undefined,
  prefix: string,
  count: number,
): Promise<void> {
  for (let at = 0; at < count; at++) {
    const response = await fetch(`${node?.url}/v1/kv/${prefix}-${at}`);
    assert.equal(await response.text(), `${prefix} ${at}`, `through ${node?.nodeId}`);
  }
}
