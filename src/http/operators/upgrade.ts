// `GET /v1/upgrade`: the result of `upgradeStatus`, with the names that the HTTP API has for nodes
// and partitions.

import { type HttpAnswer, jsonAnswer, parseQuery } from '../../net/index.ts';
import type { HttpContext, Served } from '../group.ts';
import type { UpgradeJson } from './json/upgrade.ts';
import { limitedUpgrade } from './limited-views.ts';

export async function getUpgrade({ node }: Served, context: HttpContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const status = await node.upgradeStatus({ signal: context.signal });
  const { nodes, features, wayBack, machines } =
    context.caller.access === 'full' ? status : limitedUpgrade(status);
  return jsonAnswer(200, {
    nodes: nodes.map(({ nodeId, restart: { partitionIds, ...restart }, ...release }) => ({
      node: nodeId,
      ...release,
      restart: { ...restart, partitions: partitionIds },
    })),
    features: features.map((feature) => ({
      ...feature,
      heldBackBy: feature.heldBackBy.map(({ nodeId, reason }) => ({ node: nodeId, reason })),
    })),
    wayBack,
    machines: machines?.map((each) => ({
      ...each,
      nodes: each.nodes.map(({ nodeId, ...code }) => ({ node: nodeId, ...code })),
      versions: each.versions.map(({ version, partitionIds }) => ({
        version,
        partitions: partitionIds,
      })),
      heldBackBy: each.heldBackBy.map(({ nodeId, ...why }) => ({ node: nodeId, ...why })),
      progress: each.progress && {
        ...each.progress,
        running: each.progress.running.map(({ nodeId, partitionId, ...rest }) => ({
          node: nodeId,
          partition: partitionId,
          ...rest,
        })),
      },
    })),
  } satisfies UpgradeJson);
}
