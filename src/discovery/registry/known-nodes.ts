// The nodes that are known from the answers of a registry. Entries are validated, and every id gets
// one endpoint. Removals and repeated changes take effect only after a delay, so that a registry
// that lost its data, or an entry that flaps, does not interrupt connections.

import { must } from '../../base/assert.ts';
import { isNodeId, nodeIdRule, parseEndpoint } from '../../base/endpoint.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { DiscoveredNode, DiscoveryContext } from '../../ports/discovery.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';

/** The highest number of known nodes, and of entries in one answer: longer answers are rejected. */
export const entriesMax = 4_096;

/** Keyed by node id, or by `@endpoint` where no id is known. */
export type KnownNodes = Map<string, KnownNode>;

interface KnownNode {
  node: DiscoveredNode;
  /** When its endpoint last changed; undefined if it never did. */
  changedAtMs: number | undefined;
  /** When it was first missing; undefined if the last answer had it. */
  missingSinceMs: number | undefined;
}

/** The effect of one answer. */
export interface AnswerOutcome {
  /** Whether the known nodes have changed. */
  readonly isChanged: boolean;
  /** Whether the answer has this node's own entry, as announced. */
  readonly hasSelf: boolean;
  /** Why entries were ignored, one sentence each. */
  readonly ignoreReasons: readonly string[];
  /**
   * Ids with several endpoints. For other nodes than this one, the first in the list is the one in
   * use.
   */
  readonly duplicates: ReadonlyMap<NodeId, readonly Endpoint[]>;
  /** When the next delayed change takes effect; undefined if there is none. */
  readonly dueMs: number | undefined;
}

/**
 * Updates the known nodes. A missing node is removed after `holdMs`. An endpoint that has changed
 * can change again only after `holdMs`.
 *
 * @param answer the entries as they were read, not validated; of two with the same id the earlier
 *   one counts
 */
export function takeAnswer(
  known: KnownNodes,
  answer: readonly DiscoveredNode[],
  at: ObservationTime & { readonly self: DiscoveryContext['self'] },
): AnswerOutcome {
  const { self } = at;
  const { endpoints, ignoreReasons } = endpointsByNode(answer);
  const ownEndpoints = endpoints.get(self.nodeId) ?? [];
  endpoints.delete(self.nodeId);
  endpoints.delete(`@${self.endpoint}`);
  const duplicates = new Map<NodeId, readonly Endpoint[]>();
  if (ownEndpoints.length > 1) duplicates.set(self.nodeId, ownEndpoints);
  const changes: Changes = { isChanged: false, dueTimes: [], ignoreReasons };
  for (const [key, found] of endpoints) {
    const before = known.get(key);
    const isEndpointStillListed = before !== undefined && found.includes(before.node.endpoint);
    const endpoint = isEndpointStillListed
      ? before.node.endpoint
      : must(found[0], 'an entry has an endpoint');
    if (found.length > 1) {
      duplicates.set(key, [endpoint, ...found.filter((each) => each !== endpoint)]);
    }
    noteFound(known, { key, endpoint }, at, changes);
  }
  for (const key of known.keys()) if (!endpoints.has(key)) noteMissing(known, key, at, changes);
  const { isChanged, dueTimes } = changes;
  return {
    isChanged,
    hasSelf: ownEndpoints.includes(self.endpoint),
    ignoreReasons,
    duplicates,
    dueMs: dueTimes.length === 0 ? undefined : Math.min(...dueTimes),
  };
}

interface Changes {
  isChanged: boolean;
  /** When delayed changes take effect. */
  readonly dueTimes: number[];
  readonly ignoreReasons: string[];
}

interface ObservationTime {
  readonly nowMs: number;
  readonly holdMs: number;
}

function noteFound(
  known: KnownNodes,
  { key, endpoint }: { readonly key: string; readonly endpoint: Endpoint },
  { nowMs, holdMs }: ObservationTime,
  changes: Changes,
): void {
  const nodeId = key.startsWith('@') ? undefined : key;
  const before = known.get(key);
  if (before === undefined) {
    if (known.size >= entriesMax) {
      changes.ignoreReasons.push(`there is no room for ${key}: ${entriesMax} nodes are known`);
      return;
    }
    known.set(key, {
      node: { nodeId, endpoint },
      changedAtMs: undefined,
      missingSinceMs: undefined,
    });
    changes.isChanged = true;
    return;
  }
  before.missingSinceMs = undefined;
  if (before.node.endpoint === endpoint) return;
  const changeAllowedAtMs = (before.changedAtMs ?? Number.NEGATIVE_INFINITY) + holdMs;
  if (changeAllowedAtMs > nowMs) {
    changes.dueTimes.push(changeAllowedAtMs);
    return;
  }
  before.node = { nodeId, endpoint };
  before.changedAtMs = nowMs;
  changes.isChanged = true;
}

function noteMissing(
  known: KnownNodes,
  key: string,
  { nowMs, holdMs }: ObservationTime,
  changes: Changes,
): void {
  const missing = must(known.get(key), 'only known nodes can be missing');
  missing.missingSinceMs ??= nowMs;
  const removalAtMs = missing.missingSinceMs + holdMs;
  if (removalAtMs > nowMs) {
    changes.dueTimes.push(removalAtMs);
    return;
  }
  known.delete(key);
  changes.isChanged = true;
}

/** The endpoints of the valid entries, by node id, or by `@endpoint` when there is no id. */
function endpointsByNode(answer: readonly DiscoveredNode[]): {
  readonly endpoints: Map<string, Endpoint[]>;
  readonly ignoreReasons: string[];
} {
  const endpoints = new Map<string, Endpoint[]>();
  const ignoreReasons: string[] = [];
  for (const { nodeId, endpoint } of answer) {
    const why = whyMalformed(nodeId, endpoint);
    if (why !== undefined) {
      ignoreReasons.push(why);
      continue;
    }
    const key = nodeId ?? `@${endpoint}`;
    const found = endpoints.get(key) ?? [];
    if (!found.includes(endpoint)) found.push(endpoint);
    endpoints.set(key, found);
  }
  return { endpoints, ignoreReasons };
}

function whyMalformed(nodeId: NodeId | undefined, endpoint: Endpoint): string | undefined {
  if (nodeId !== undefined && !isNodeId(nodeId)) {
    return `"${nodeId.slice(0, 64)}" is no node id: ${nodeIdRule}`;
  }
  try {
    parseEndpoint(endpoint, { option: `endpoint of ${nodeId ?? 'a node'}` });
    return undefined;
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    return error.message;
  }
}
