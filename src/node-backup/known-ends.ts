// Keeps the ends of stopped partitions (`stopped-logs.ts`) on disk, and gives them to peers. An end
// may follow from the log of a voter that is down or lost by the time that it is needed again.

import { isDeepStrictEqual } from 'node:util';
import {
  type Codec,
  decode,
  encode,
  flag,
  list,
  nothing,
  record,
  text,
  whole,
} from '../base/codec.ts';
import { memberCountMax } from '../base/node-limits.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import type { Api } from '../node/api/index.ts';
import type { Topic } from '../node/peers/index.ts';
import { scheduleTurn, storeMeta } from '../node/replica/index.ts';
import { metaKeys } from '../node/shared/index.ts';
import type { LogPosition } from '../raft/log.ts';
import type { LogReport, StoppedEnd } from './state.ts';
import { backupsOf } from './state.ts';

/** Far more terms than the uncommitted end of a log has. */
const termsMax = 4_096;
/** During a readmission, a node has two replicas. */
const replicaIds = list(whole, 2 * memberCountMax);

export const logReportCodec: Codec<LogReport> = record<LogReport>({
  nodeId: text,
  replicaId: whole,
  isStopped: flag,
  currentTerm: whole,
  commitIndex: whole,
  termEnds: list(record<LogPosition>({ index: whole, term: whole }), termsMax),
  isChanging: flag,
  voters: replicaIds,
  votersOutgoing: replicaIds,
});

export const endsTopic: Topic<void, readonly StoppedEnd[], Api> = {
  name: 'backup-stopped-ends',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: list(
    record<StoppedEnd>({
      partitionId: whole,
      index: whole,
      term: whole,
      reports: list(logReportCodec, memberCountMax),
    }),
    partitionCountMax,
  ),
  answer: (api) => [...backupsOf(api).stoppedEnds.values()],
};

export function loadEnds(api: Api, meta: ReadonlyMap<string, Uint8Array>): void {
  const bytes = meta.get(metaKeys.stoppedEnds);
  for (const end of bytes ? decode(endsTopic.response, bytes) : [])
    backupsOf(api).stoppedEnds.set(end.partitionId, end);
}

export function keepEnds(api: Api, ends: readonly StoppedEnd[]): void {
  const { cluster, replicas } = api;
  const { stoppedEnds } = backupsOf(api);
  if (ends.every((end) => isDeepStrictEqual(end, stoppedEnds.get(end.partitionId)))) return;
  for (const end of ends) stoppedEnds.set(end.partitionId, end);
  for (const id of stoppedEnds.keys()) if (!cluster.map.entries.has(id)) stoppedEnds.delete(id);
  storeMeta(replicas, metaKeys.stoppedEnds, encode(endsTopic.response, [...stoppedEnds.values()]));
  scheduleTurn(replicas);
}
