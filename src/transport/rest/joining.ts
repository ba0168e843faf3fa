// Joins the requests that wait for a REST connection into fewer, because only 32 may be unanswered.
// A batch keeps every frame and their order. Where a proxy refuses batches, the items of one kind
// become one frame.

import { must } from '../../base/assert.ts';
import { batchRoute, itemRoutes } from './frame-json.ts';

export interface QueuedRequest {
  readonly route: string;
  readonly body: Buffer;
}

/**
 * These kinds alternate under load, so they can only be joined if they pass each other, which Raft
 * tolerates. A node must learn the index of its proposal before it gets the entry.
 */
const sortedRoutes: readonly string[] = [
  itemRoutes.proposeResponse,
  itemRoutes.appendEntries,
  itemRoutes.propose,
  itemRoutes.appendEntriesResponse,
  itemRoutes.heartbeat,
  itemRoutes.heartbeatResponse,
  itemRoutes.readIndex,
  itemRoutes.readIndexResponse,
];

/** Each kind keeps its own order, and nothing passes a kind that is not in `sortedRoutes`. */
export function sortedByKind(requests: readonly QueuedRequest[]): QueuedRequest[] {
  let section = 0;
  const ranked = requests.map((request) => {
    const rank = sortedRoutes.indexOf(request.route);
    if (rank < 0) section += 1;
    return { request, section, rank };
  });
  return ranked.sort((a, b) => a.section - b.section || a.rank - b.rank).map((one) => one.request);
}

/** Groups neighbours whose bodies have at most `bytesMax` together; a larger one stays alone. */
export function groupsToJoin(
  requests: readonly QueuedRequest[],
  { bytesMax, takesBatches }: { readonly bytesMax: number; readonly takesBatches: boolean },
): QueuedRequest[][] {
  const groups: QueuedRequest[][] = [];
  let bytes = 0;
  for (const request of requests) {
    const last = groups.at(-1);
    bytes += request.body.byteLength;
    if (
      last !== undefined &&
      bytes <= bytesMax &&
      (takesBatches || last[0]?.route === request.route)
    )
      last.push(request);
    else {
      groups.push([request]);
      bytes = request.body.byteLength;
    }
  }
  return groups;
}

/** @param group of `groupsToJoin`, with bodies from `encodeItems`, which end with their list */
export function joined(group: readonly QueuedRequest[], takesBatches: boolean): QueuedRequest {
  const last = must(group.at(-1), 'a group has a request');
  if (group.length === 1) return last;
  if (takesBatches) {
    const listed = group.map(({ route, body }) => `{"path":"${route}","body":${String(body)}}`);
    return { route: batchRoute, body: Buffer.from(`[${listed.join()}]`) };
  }
  const items = group.map(({ body }) => body.subarray(body.indexOf('[') + 1, -']}'.length));
  // The last timestamp is the latest, so the receiver's clock gets past those of all frames.
  const head = last.body.subarray(0, last.body.indexOf('['));
  return { route: last.route, body: Buffer.from(`${String(head)}[${items.join()}]}`) };
}
