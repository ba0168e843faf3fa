// `GET /v1/upgrade`: the result of `upgradeStatus`, with the names that the HTTP API has for nodes and partitions.

import type {
  FeatureObstacle,
  FeatureStatus,
  NodeRelease,
  RestartVerdict,
  WayBack,
} from '../../../index.ts';
import { type Answer, jsonAnswer, parseQuery, type RouteContext } from '../../../net/index.ts';
import type { KeyValueService } from '../service.ts';

export interface NodeJson extends Omit<NodeRelease, 'nodeId' | 'restart'> {
  readonly node: string;
  readonly restart: Omit<RestartVerdict, 'partitionIds'> & {
    readonly partitions: readonly number[];
  };
}

export interface FeatureJson extends Omit<FeatureStatus, 'heldBackBy'> {
  readonly heldBackBy: readonly {
    readonly node: string;
    readonly reason: FeatureObstacle['reason'];
  }[];
}

export interface UpgradeJson {
  readonly nodes: readonly NodeJson[];
  readonly features: readonly FeatureJson[];
  readonly wayBack: WayBack;
}

export async function getUpgrade(
  { node }: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  parseQuery(context.query, []);
  const { nodes, features, wayBack } = await node.upgradeStatus({ signal: context.signal });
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
  } satisfies UpgradeJson);
}
