// The wire formats of the reports of a node and of its replicas.

import { MalformedBytesError } from '../../../base/bytes.ts';
import {
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import type {
  ConnectionReport,
  MetersJson,
  NodeReport,
  RangeChangeReport,
  ReplicaReport,
  StateReport,
} from '../../shared/index.ts';
import { thousandths } from './state-report.ts';

/** Partitions in one call: a few milliseconds of work. */
export const pagePartitionsMax = 256;
const listMax = 65_536;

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
const nodeIdsCodec = list(text, listMax);

/** The fields of a `ReplicasRequest`. */
export const replicasRequestFields: {
  readonly partitionIds: Codec<readonly number[]>;
  readonly leaders: Codec<readonly string[]>;
} = { partitionIds: list(whole, pagePartitionsMax), leaders: nodeIdsCodec };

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
  voters: nodeIdsCodec,
  votersOutgoing: nodeIdsCodec,
  learners: nodeIdsCodec,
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

export const nodeReportCodec: Codec<NodeReport> = record<Omit<NodeReport, keyof StateReport>>({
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
});

export const replicaReportsCodec: Codec<readonly ReplicaReport[]> = list(
  replica,
  pagePartitionsMax,
);
