// What a node tells for the status of an upgrade: its version, and which of its replicas have caught up. A follower does not
// know its lag, so it proves this by a linearizable read, which leaders of every release serve.

import { flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { releaseVersion } from '../../../base/release.ts';
import { memberCountMax } from '../../../cluster/roster.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { type Host, isLeading } from '../../host.ts';
import type { Topic } from '../../peers/calls.ts';
import { limitsOf } from '../../replica/calls/arguments.ts';
import { submitRead } from '../../replica/reads/reads.ts';
import { hasReplica, type Partition } from '../../replica/state/partition.ts';
import { isDiskFull } from '../../replica/storage/queue.ts';
import type { ReadResult } from '../../shared/api/calls.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import { hasContact } from '../diagnosis/history.ts';
import type { ReplicaReport } from './restart.ts';

export interface UpgradeReport {
  readonly version: string;
  readonly hasLedger: boolean;
  /** A split or merge has not ended on this node. */
  readonly isChanging: boolean;
  readonly unreached: readonly NodeId[];
  readonly replicas: readonly ReplicaReport[];
}

/** Above the partitions of any node. */
const replicasMax = 1_048_576;
/** A member that is being readmitted has two. */
const replicaIds = list(whole, 2 * memberCountMax);

/** The request is the time for the reads, in milliseconds. */
export const upgradeTopic: Topic<number, UpgradeReport> = {
  name: 'upgrade',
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
  async answer(host, timeoutMs) {
    const limits = limitsOf(host, { timeoutMs });
    const held = [...host.partitions.values()].filter(hasReplica);
    const replicas = await Promise.all(held.map((each) => reportReplica(host, each, limits)));
    const { retired, loans } = host.mapWork;
    const isChanging = host.map.changes.length + retired.size + loans.size > 0;
    const unreached = [...host.replicaIds.keys()].filter(
      (peer) => peer !== host.settings.nodeId && !hasContact(host, peer),
    );
    return {
      version: releaseVersion,
      hasLedger: host.releases.hasLedger,
      isChanging,
      unreached,
      replicas,
    };
  },
};

async function reportReplica(
  host: Host,
  partition: Partition,
  limits: WaitLimits,
): Promise<ReplicaReport> {
  const { commitIndex } = partition.raft.log;
  const isCurrent = await provesCurrent(host, partition, limits);
  const { confIndex, confState, progress } = partition.raft;
  const { voters, votersOutgoing } = confState;
  const matched =
    isCurrent && isLeading(host, partition)
      ? [...progress].flatMap(([id, { matchIndex }]) => (matchIndex >= commitIndex ? id : []))
      : undefined;
  return { partitionId: partition.id, confIndex, voters, votersOutgoing, isCurrent, matched };
}

async function provesCurrent(
  host: Host,
  partition: Partition,
  limits: WaitLimits,
): Promise<boolean> {
  if (host.state !== 'running' || partition.stopped !== undefined || isDiskFull(host)) return false;
  // It has its leader's whole log, and a read would wake it.
  if (partition.quiet.sleep !== undefined) return true;
  try {
    await waited<ReadResult>(limits, (wait) => submitRead(host, partition, wait));
    return true;
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return false;
  }
}
