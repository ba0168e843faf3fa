// The routes that compare and rebuild replicas. A comparison changes nothing, but it makes every
// replica work, so it is a POST too: closed to read-only tokens, and never repeated by a proxy.

import { invalidArgument } from '../../base/errors.ts';
import { type HttpAnswer, jsonAnswer, type RouteContext } from '../../net/index.ts';
import type { Comparison } from '../../node/shared/api/comparison.ts';
import type { Served } from '../group.ts';
import type { ComparisonJson, RebuildJson, VerificationJson } from './json/comparison.ts';
import { optionsOf, someNumber, someText } from './options.ts';

/** Answers with 200 whatever it finds. */
export async function verifyReplicas({ node }: Served, context: RouteContext): Promise<HttpAnswer> {
  const fields = { partition: someNumber, timeoutMs: someNumber };
  const { partition, ...options } = await optionsOf(context, fields);
  const { outcome, partitions } = await node.verify(partition, options);
  return jsonAnswer(200, {
    outcome,
    partitions: partitions.map(comparisonJson),
  } satisfies VerificationJson);
}

export async function rebuildReplica(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const fields = { node: someText, from: someText, timeoutMs: someNumber };
  const { node, from, ...options } = await optionsOf(context, fields);
  if (node === undefined || from === undefined)
    throw invalidArgument(
      'body',
      'the body must name the node whose replica is overwritten, and the trusted one: {"node": "c", "from": "a"}',
    );
  // `captured` is the parameter in the route's path.
  const partition = Number(context.captured);
  const comparison = await served.node.rebuild(partition, { ...options, nodeId: node, from });
  return jsonAnswer(200, { node, from, ...comparisonJson(comparison) } satisfies RebuildJson);
}

function comparisonJson({ partitionId, outcome, skipped, ...verdict }: Comparison): ComparisonJson {
  return {
    partition: partitionId,
    outcome,
    ...verdict,
    skipped: skipped.map(({ nodeId, reason }) => ({ node: nodeId, reason })),
  };
}
