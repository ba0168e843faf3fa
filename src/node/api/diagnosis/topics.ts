// The peer RPCs ("topics") by which a node gets the diagnosis facts of its peers, and their wire
// formats. `whole` is the codec of a non-negative integer.

import { MalformedBytesError } from '../../../base/bytes.ts';
import {
  type Codec,
  choice,
  flag,
  list,
  nothing,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { hasReplica, leaderNode } from '../../replica/index.ts';
import type {
  ConnectionReport,
  MetersJson,
  NodeReport,
  RangeChangeReport,
  ReplicaReport,
  StateReport,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { certificatesTopic, chainTopic } from './certificate-report.ts';
import { founderTopic } from './founder-rules.ts';
import { incidentsTopic } from './incidents.ts';
import { extentsTopic } from './log-extents.ts';
import { nodeReport } from './node-report.ts';
import { notesTopic } from './notes.ts';
import { overloadTopic } from './overload-rules.ts';
import { registryTopic } from './registry-rules.ts';
import { isRemarkable, replicaReport } from './replica-report.ts';
import { runtimeTopic } from './runtime-rules.ts';
import { servicesTopic } from './service-report.ts';
import { stateTopic, thousandths } from './state-report.ts';

/** Partitions in one call: a few milliseconds of work. */
export const pagePartitionsMax = 256;
const listMax = 65_536;

export interface ReplicasRequest {
  readonly partitionIds: readonly PartitionId[];
  /**
   * Nodes that report too. A replica that follows one of them is left out of the answer, unless
   * something about it is remarkable.
   */
  readonly leaders: readonly NodeId[];
}

/** As JSON, so that a release can add meters. No rule looks into them. */
const meters: Codec<MetersJson> = {
  write: (writer, value) => text.write(writer, JSON.stringify(value)),
  read(reader) {
    try {
      return JSON.parse(text.read(reader)) as MetersJson;
    } catch (error) {
      throw error instanceof SyntaxError ? new MalformedBytesError('meters are not JSON') : error;
    }
  },
};

const unsent: Codec<undefined> = { write: () => {}, read: () => undefined };
const nodes = list(text, listMax);
const failure = optional(record({ code: text, message: text }));

const connection = record<ConnectionReport>({
  peer: text,
  endpoint: optional(text),
  isConnected: flag,
  silentMs: whole,
  failure: optional(text),
  directory: optional(choice(['empty', 'other'])),
  clock: unsent,
});

const rangeChange = record<RangeChangeReport>({
  kind: choice(['split', 'merge']),
  sourceId: whole,
  targetId: whole,
  phase: text,
  phaseMs: whole,
  problem: optional(text),
});

const replica = record<ReplicaReport>({
  partitionId: whole,
  nodeId: text,
  role: choice(['follower', 'preCandidate', 'candidate', 'leader']),
  term: whole,
  leader: optional(text),
  voters: nodes,
  votersOutgoing: nodes,
  learners: nodes,
  lastIndex: whole,
  commitIndex: whole,
  lastApplied: whole,
  isAsleep: flag,
  queuedProposals: whole,
  leaderlessMs: whole,
  commitDelayMs: whole,
  applyDelayMs: whole,
  behind: list(
    record({ nodeId: text, matchIndex: whole, delayMs: whole, needsSnapshot: flag }),
    listMax,
  ),
  log: record({
    entries: whole,
    bytesSinceCheckpoint: whole,
    isLong: flag,
    keptBy: text,
    keeper: optional(text),
  }),
  stopped: failure,
});

export const nodeTopic: Topic<void, NodeReport, Api> = {
  name: 'diagnosis.node',
  callLimit: 'diagnosis',
  request: nothing,
  response: record<Omit<NodeReport, keyof StateReport>>({
    nodeId: text,
    release: text,
    state: choice(['forming', 'refused', 'running', 'closing', 'closed', 'failed']),
    failure,
    wallMs: whole,
    uptimeMs: whole,
    electionMs: whole,
    replicaCount: whole,
    leaderCount: whole,
    meters,
    disk: record({
      space: optional(record({ freeBytes: whole, totalBytes: whole })),
      fullMs: optional(whole),
      syncMs: optional(thousandths),
      busyMs: whole,
    }),
    blocked: optional(record({ forMs: whole, agoMs: whole, isByDisk: flag })),
    certificate: optional(record({ file: text, endsAtMs: whole })),
    connections: list(connection, listMax),
    removals: list(record({ nodeId: text, agoMs: whole }), listMax),
    rangeChanges: list(rangeChange, listMax),
  }),
  isReadOnly: true,
  answer: nodeReport,
};

export const replicasTopic: Topic<ReplicasRequest, readonly ReplicaReport[], Api> = {
  name: 'diagnosis.replicas',
  callLimit: 'diagnosis',
  request: record({ partitionIds: list(whole, pagePartitionsMax), leaders: nodes }),
  response: list(replica, pagePartitionsMax),
  isReadOnly: true,
  answer: replicaReports,
};

export const diagnosisTopics: readonly Topic<unknown, unknown, Api>[] = [
  nodeTopic,
  replicasTopic,
  stateTopic,
  servicesTopic,
  incidentsTopic,
  certificatesTopic,
  chainTopic,
  founderTopic,
  notesTopic,
  overloadTopic,
  registryTopic,
  runtimeTopic,
  extentsTopic,
];

export function replicaReports(
  api: Api,
  { partitionIds, leaders }: ReplicasRequest,
): ReplicaReport[] {
  const reports: ReplicaReport[] = [];
  // Until the cluster has formed, the replicas have nothing but the list of first members.
  if (!api.cluster.genesis.isComplete) return reports;
  for (const partitionId of partitionIds) {
    const partition = api.replicas.partitions.get(partitionId);
    // A replica that never ran has not applied the entry that made it a member.
    if (partition === undefined || !(hasReplica(partition) || partition.stopError)) continue;
    // A node that has only the option `machines` does not run the partitions of the option
    // `stateMachine`.
    if (partition.stopError?.code === 'UNKNOWN_PARTITION') continue;
    const leader = leaderNode(api.replicas, partition);
    const isCovered = leader !== undefined && leaders.includes(leader);
    if (!isCovered || isRemarkable(api, partition)) reports.push(replicaReport(api, partition));
  }
  return reports;
}
