// What a node reports for the status of an upgrade: its version, and which of its replicas have
// caught up. A follower does not know its lag, so it proves that it has caught up by a linearizable
// read.

import {
  extensible,
  flag,
  list,
  nothing,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { releaseVersion } from '../../../base/release.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Topic } from '../../peers/index.ts';
import { hasContact, otherMembers, usedFeatures } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import { hasReplica, isDiskFull, submitRead } from '../../replica/index.ts';
import type { ReadResult, WaitLimits } from '../../shared/index.ts';
import { limitsOf, waited } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { ReplicaReport } from './restart.ts';

export interface UpgradeReport {
  readonly version: string;
  /** Unused, but it has its place on the wire. */
  readonly hasLedger: boolean;
  /** A split or merge has not ended on this node. */
  readonly isChanging: boolean;
  readonly unreached: readonly NodeId[];
  readonly replicas: readonly ReplicaReport[];
}

/** More than the number of partitions of any node. */
const replicasMax = 1_048_576;
/** A member that is being readmitted has two replica ids. */
const replicaIds = list(whole, 2 * memberCountMax);

/** Far more than a release has. */
const featuresMax = 256;

/** The features that the node has seen in use. Only its replicas show it those of a service. */
export const usedFeaturesTopic: Topic<void, { readonly names: readonly string[] }, Api> = {
  name: 'used-features',
  callLimit: 'diagnosis',
  isReadOnly: true,
  request: nothing,
  response: extensible<{ readonly names: readonly string[] }>(
    { names: list(text, featuresMax) },
    { names: [] },
  ),
  answer: (api) => ({ names: usedFeatures(api.peers) }),
};

/** The request is the time for the reads, in milliseconds. */
export const upgradeTopic: Topic<number, UpgradeReport, Api> = {
  name: 'upgrade',
  callLimit: 'diagnosis',
  isReadOnly: true,
  request: whole,
  response: record<UpgradeReport>({
    version: text,
    hasLedger: flag,
    isChanging: flag,
    unreached: list(text, memberCountMax),
    replicas: list(
      record<ReplicaReport>({
        partitionId: whole,
        confIndex: whole,
        voters: replicaIds,
        votersOutgoing: replicaIds,
        isCurrent: flag,
        matched: optional(replicaIds),
      }),
      replicasMax,
    ),
  }),
  async answer(api, timeoutMs) {
    const limits = limitsOf(api, { timeoutMs });
    const localReplicas = [...api.replicas.partitions.values()].filter(hasReplica);
    const replicas = await Promise.all(
      localReplicas.map((each) => reportReplica(api, each, limits)),
    );
    const { retiredPartitions, splitSources } = api.replicas.ranges;
    const isChanging =
      api.cluster.map.changes.length + retiredPartitions.size + splitSources.size > 0;
    const unreached = otherMembers(api.peers).filter((id) => !hasContact(api.peers, id));
    return {
      version: releaseVersion,
      hasLedger: false,
      isChanging,
      unreached,
      replicas,
    };
  },
};

async function reportReplica(
  api: Api,
  partition: Partition,
  limits: WaitLimits,
): Promise<ReplicaReport> {
  const isCurrent = await provesCurrent(api, partition, limits);
  const { confIndex, confState } = partition.raft;
  const { voters, votersOutgoing } = confState;
  return {
    partitionId: partition.id,
    confIndex,
    voters,
    votersOutgoing,
    isCurrent,
    matched: undefined,
  };
}

async function provesCurrent(api: Api, partition: Partition, limits: WaitLimits): Promise<boolean> {
  if (api.node.state !== 'running' || partition.stopError !== undefined || isDiskFull(api.replicas))
    return false;
  // A sleeping replica has its leader's whole log, and a read would wake it.
  if (partition.quiescence.sleep !== undefined) return true;
  try {
    await waited<ReadResult>(limits, (wait) => submitRead(api.replicas, partition, wait));
    return true;
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return false;
  }
}
