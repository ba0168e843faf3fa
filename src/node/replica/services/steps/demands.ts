// Lets a caller ask for a later version of a built-in machine: one whose code comes with Kommander,
// such as that of the recipes. A partition usually switches to the newest version that all members
// can run. But a built-in version above `ungatedVersionMax` rules out a downgrade to an earlier
// release. So such a version is gated: the leader switches to it only while a caller needs that
// very version. The caller's node tells all members so by a demand, which expires after two
// election timeouts.
//
// The demand has a peer RPC (topic) of its own, because earlier releases must still be able to read
// the request in which the leader asks the members for their versions.

import { nothing, record, whole } from '../../../../base/codec.ts';
import { KommanderError } from '../../../../base/errors.ts';
import { few } from '../../../../base/wording.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import {
  builtInFeatures,
  features,
  isFeatureAvailable,
  peerHas,
  type Topic,
  tryInquire,
} from '../../../peers/index.ts';
import type { FeatureName, VersionObstacle } from '../../../shared/index.ts';
import { ungatedVersionMax } from '../../service-versions/switch-plan.ts';
import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';

interface Demand {
  readonly partitionId: PartitionId;
  readonly version: number;
}

export const demandTopic: Topic<Demand, void, Replicas> = {
  name: 'versions.demand',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: record<Demand>({ partitionId: whole, version: whole }),
  response: nothing,
  answer: noteDemand,
};

export function isGated({ partitions }: Replicas, { partitionId, version }: Demand): boolean {
  return (
    partitions.get(partitionId)?.versionState?.facts.isBuiltIn === true &&
    version > ungatedVersionMax
  );
}

/**
 * The error for a call that needs a gated version which some members block. Only an administrator
 * can remove these obstacles, so clients do not retry after this error.
 */
export function gateRefusal(
  { version }: Demand,
  obstacles: readonly VersionObstacle[],
): KommanderError {
  const why = few(obstacles.map(({ message }) => message)).join('. ');
  return new KommanderError(
    `${features[featureOf(version)].title} are not available yet, and nothing was changed: ${why}`,
    {
      code: 'UPGRADE_NEEDED',
      details: { peer: obstacles[0]?.nodeId ?? '' },
    },
  );
}

function featureOf(version: number): FeatureName {
  return builtInFeatures.get(version) ?? 'queues';
}

/**
 * Tells all members that a gated version is needed. A caller repeats this for as long as it waits.
 */
export function demandVersion(replicas: Replicas, demand: Demand): void {
  const { peers } = replicas;
  // The leader would switch as far as it can, to a version that nobody has asked for.
  if (!isFeatureAvailable(peers, featureOf(demand.version))) return;
  noteDemand(replicas, demand);
  const call = { topic: demandTopic, request: demand };
  for (const peer of peers.table.keys())
    if (peerHas(peers, peer, 'queues')) void tryInquire(peers, peer, call);
}

function noteDemand({ partitions, node, settings }: Replicas, demand: Demand): void {
  const versioning = partitions.get(demand.partitionId)?.versionState;
  const untilTick = node.tickCount + 2 * settings.electionTicks;
  if (versioning !== undefined) versioning.demand = { version: demand.version, untilTick };
}

/** The latest version to which the leader may switch the partition now. */
export function wantedVersionOf({ node }: Replicas, { versionState }: Partition): number {
  if (!versionState?.facts.isBuiltIn) return Infinity;
  const { version = 0, untilTick = 0 } = versionState.demand ?? {};
  return Math.max(ungatedVersionMax, node.tickCount < untilTick ? version : 0);
}
