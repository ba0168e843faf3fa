// Copies the balancer's settings from the options of the nodes into the partition map, where they
// hold for the whole cluster. The settings are the policy (the replication factor, and whether
// balancing is enabled) and the sites (each node's zone and labels). An option only fills in a part
// of the policy that the map lacks. If nothing asks for balancing, nothing is committed.

import type { Site } from '../../../cluster/hosts.ts';
import type { PartitionMap, Policy } from '../../../cluster/partition-map.ts';
import { commitMap } from '../map/map-commands.ts';
import { leadsSystem, type Operation } from '../operation.ts';
import type { Control } from '../state/context.ts';

/**
 * The policy of the map, completed by the options of this node. `isBalancing` is undefined if
 * nothing asks for balancing: no option, no replication factor, and no partition with a factor or
 * labels of its own.
 */
export function policyOf({ settings, cluster: { map } }: Control): Policy {
  const replicationFactor =
    map.policy.replicationFactor ?? (settings.replicationFactor || undefined);
  const isRequested = (): boolean =>
    settings.balance === true ||
    settings.host !== undefined ||
    replicationFactor !== undefined ||
    hasPlacement(map);
  const isBalancing =
    map.policy.isBalancing ?? (isRequested() ? (settings.balance ?? true) : undefined);
  return { replicationFactor, isBalancing };
}

function hasPlacement({ entries }: PartitionMap): boolean {
  for (const { placement } of entries.values()) {
    if (placement.replicationFactor !== undefined || placement.labels.length > 0) return true;
  }
  return false;
}

/** Commits the parts of `policyOf` that the map lacks. @throws as `commitMap` */
export async function commitDefaults({ control, limits }: Operation): Promise<void> {
  const { settings } = control;
  const { map } = control.cluster;
  const hasOptions =
    (settings.balance ?? settings.host) !== undefined || settings.replicationFactor > 0;
  // Without such options, only the map itself can ask for balancing. The leader of partition 0 sees
  // to that.
  if (!hasOptions && !leadsSystem(control)) return;
  const policy = policyOf(control);
  if (!isSamePolicy(policy, map.policy))
    await commitMap(control, { kind: 'policy', isDefault: true, ...policy }, limits);
}

function isSamePolicy(one: Policy, other: Policy): boolean {
  return one.replicationFactor === other.replicationFactor && one.isBalancing === other.isBalancing;
}

/**
 * Commits zones and labels that have changed, so that the balancer knows them while their nodes are
 * down.
 * @throws as `commitMap`
 */
export async function commitSites(
  { control, limits }: Operation,
  nodes: readonly Site[],
): Promise<void> {
  const sites = nodes.filter(({ zone, labels }) => zone !== undefined || labels.length > 0);
  const serialize = (all: readonly Site[]): string =>
    JSON.stringify(all, ['nodeId', 'zone', 'labels']);
  if (serialize(sites) !== serialize(control.cluster.map.sites))
    await commitMap(control, { kind: 'sites', sites }, limits);
}
