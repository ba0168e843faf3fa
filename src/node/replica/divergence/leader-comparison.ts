// Detects divergence by comparing the states of a partition's replicas; this is the leader's side.
// A sample is a digest of a replica's state, or an outline of a part of it, which helps to locate a
// difference. The leader names the end of its log, and every replica takes its sample when it has
// applied exactly that index. The request travels ahead of later entries, so a replica is rarely
// past the index. Nothing is written to the log: a comparison wakes no partition, and needs no disk
// space.

import { assert } from '../../../base/assert.ts';
import { MalformedBytesError } from '../../../base/bytes.ts';
import { choice, flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { narrowDifference, rootFocus } from '../../../services/state/outline.ts';
import type { Topic } from '../../peers/index.ts';
import { backOff, callPeer, hasContact, tryCallPeer } from '../../peers/index.ts';
import type { Comparison, ComparisonOutcome, Verdict } from '../../shared/index.ts';
import { nowMs, takeRequestId } from '../../shared/index.ts';
import { ledPartition } from '../leadership/leader-calls.ts';
import type { Replicas } from '../state/context.ts';
import { comparisonsOf, type Sample } from '../state/divergence.ts';
import type { Partition } from '../state/partition.ts';
import {
  checkpointComparisonId,
  refusedSample,
  type SampleRequest,
  sampleTopic,
} from './state-sample.ts';
import { areAlike, replicaNodes, verdictFields, verdictTopic } from './verdicts.ts';

/**
 * If a replica has already applied past the index, the leader retries with a later one, up to this
 * many attempts.
 */
const attemptsMax = 3;
/** The most rounds of outlines in the search for the path of the value that differs. */
const outlinesMax = 24;

/**
 * Why replicas are compared: at a checkpoint, some time after a write, or because somebody has
 * asked.
 */
export type ComparisonTrigger =
  | { readonly kind: 'checkpoint'; readonly index: LogIndex }
  | { readonly kind: 'write' }
  | { readonly kind: 'call' };

interface ComparisonContext {
  readonly replicas: Replicas;
  readonly partition: Partition;
  /** On the monotonic clock. */
  readonly deadlineMs: number;
}

type SampleOptions = Pick<SampleRequest, 'isOnlyIfSmall' | 'focus'>;

interface SampleSet {
  readonly index: LogIndex;
  readonly samples: ReadonlyMap<NodeId, Sample>;
}

/**
 * Compares the replicas of a partition that this node leads, and sends them the verdict: the nodes
 * grouped by equal digests, the largest group first. More than one group means divergence.
 */
export async function compareReplicas(
  context: ComparisonContext,
  occasion: ComparisonTrigger,
): Promise<Comparison> {
  const { replicas, partition } = context;
  const nodeIds = replicaNodes(replicas, partition);
  const options = { isOnlyIfSmall: occasion.kind === 'write', focus: undefined };
  const sampleSet = await (occasion.kind === 'checkpoint'
    ? sampleAt(context, nodeIds, { ...options, ...occasion, comparisonId: checkpointComparisonId })
    : sampleSoon(context, nodeIds, options));
  assert(sampleSet.samples.size === nodeIds.length, 'each replica is compared or skipped, once');
  const verdict = await verdictOf(context, sampleSet, occasion);
  await Promise.all(verdict.groups.flat().map((nodeId) => sendVerdict(replicas, nodeId, verdict)));
  const skipped = [...sampleSet.samples].flatMap(([nodeId, sample]) =>
    sample.kind === 'taken' ? [] : { nodeId, reason: reasonOf(sample) },
  );
  const withoutDifference = skipped.length > 0 ? 'incomplete' : 'equal';
  const outcome = verdict.groups.length > 1 ? 'different' : withoutDifference;
  return { ...verdict, outcome, skipped };
}

async function verdictOf(
  context: ComparisonContext,
  { index, samples }: SampleSet,
  trigger: ComparisonTrigger,
): Promise<Verdict> {
  const { id: partitionId } = context.partition;
  const taken = [...samples].flatMap(([nodeId, sample]) =>
    sample.kind === 'taken' ? { nodeId, ...sample } : [],
  );
  const groups = [...Map.groupBy(taken, ({ bytes }) => bytes.join()).values()]
    .map((group) => group.map(({ nodeId }) => nodeId))
    .sort((a, b) => b.length - a.length);
  const [[one] = [], [other] = []] = groups;
  const verdict = { partitionId, index, groups, agreedIndex: undefined, path: undefined };
  if (one === undefined || other === undefined) return verdict;
  // An agreement at this very index was one without the replica that differs.
  const agreed = taken.flatMap(({ agreedIndex = index }) =>
    agreedIndex < index ? agreedIndex : [],
  );
  const { difference } = comparisonsOf(context.replicas.comparisons, partitionId);
  // The search reads the state several times, which is too much for every checkpoint.
  const isKnownDifference = trigger.kind !== 'call' && areAlike(verdict, difference);
  return {
    ...verdict,
    agreedIndex: agreed.length === 0 ? undefined : Math.min(...agreed),
    path: isKnownDifference ? difference?.path : await differingPath(context, [one, other]),
  };
}

/**
 * Finds the path of the value at which two replicas differ. Each round compares their outlines of
 * one part of the state (the `focus`), and narrows that part. Writes continue meanwhile; if one
 * removes the difference, the path found so far is returned.
 */
async function differingPath(
  context: ComparisonContext,
  pair: readonly NodeId[],
): Promise<string | undefined> {
  if (context.partition.machine?.stateOutline === undefined) return undefined;
  let position: { readonly path?: string; readonly focus?: Uint8Array } = { focus: rootFocus };
  for (let count = 0; count < outlinesMax && position.focus !== undefined; count++) {
    const { focus } = position;
    const { samples } = await sampleSoon(context, pair, { isOnlyIfSmall: false, focus });
    const [one, other] = samples.values();
    if (one?.kind !== 'taken' || other?.kind !== 'taken') break;
    try {
      const next = narrowDifference(focus, one.bytes, other.bytes);
      if (next === undefined) break;
      position = next;
    } catch (error) {
      if (error instanceof MalformedBytesError) break;
      throw error;
    }
  }
  return position.path;
}

async function sampleSoon(
  context: ComparisonContext,
  nodeIds: readonly NodeId[],
  options: SampleOptions,
): Promise<SampleSet> {
  const { replicas, partition } = context;
  for (let attempt = 1; ; attempt++) {
    const { lastIndex: index } = partition.raft.log;
    const comparisonId = takeRequestId(replicas.node);
    const sampleSet = await sampleAt(context, nodeIds, { ...options, index, comparisonId });
    const isMissed = [...sampleSet.samples.values()].some(({ kind }) => kind === 'missed');
    if (!isMissed || attempt === attemptsMax) return sampleSet;
  }
}

async function sampleAt(
  context: ComparisonContext,
  nodeIds: readonly NodeId[],
  options: Omit<SampleRequest, 'partitionId'>,
): Promise<SampleSet> {
  const request = { ...options, partitionId: context.partition.id };
  const sampleCalls = nodeIds.map(
    async (nodeId) => [nodeId, await requestSample(context, nodeId, request)] as const,
  );
  return { index: request.index, samples: new Map(await Promise.all(sampleCalls)) };
}

async function requestSample(
  context: ComparisonContext,
  nodeId: NodeId,
  request: SampleRequest,
): Promise<Sample> {
  const { replicas, deadlineMs } = context;
  const isOwn = nodeId === replicas.settings.nodeId;
  for (let attempt = 0; ; attempt++) {
    if (!isOwn && !hasContact(replicas.peers, nodeId))
      return refusedSample('there is no contact with it');
    try {
      const limits = {
        deadlineMs: Math.min(deadlineMs, callDeadlineMs(replicas)),
        signal: undefined,
      };
      const sample = await callPeer(replicas.peers, nodeId, {
        topic: sampleTopic,
        request,
        limits,
      });
      if (sample.kind !== 'pending' || nowMs(replicas) >= deadlineMs) return sample;
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      if (nowMs(replicas) >= deadlineMs) return { kind: 'pending' };
      if (error.code !== 'QUEUE_FULL') return refusedSample(error.message);
      await backOff(replicas.peers, { deadlineMs, signal: undefined }, attempt);
    }
  }
}

/**
 * A replica answers within an election timeout, even if only to say that its sample is not ready.
 */
function callDeadlineMs(replicas: Replicas): number {
  return nowMs(replicas) + replicas.settings.electionMs + replicas.settings.proposalTimeoutMs;
}

async function sendVerdict(replicas: Replicas, nodeId: NodeId, request: Verdict): Promise<void> {
  const limits = { deadlineMs: callDeadlineMs(replicas), signal: undefined };
  // A replica that has heard no verdict asks for another comparison.
  await tryCallPeer(replicas.peers, nodeId, { topic: verdictTopic, request, limits });
}

function reasonOf(sample: Exclude<Sample, { readonly kind: 'taken' }>): string {
  if (sample.kind === 'refused') return sample.reason;
  return {
    pending: 'it did not reach the index and compute its digest in time',
    missed: 'it had applied later entries each time',
    large: 'its state is too large for a comparison between checkpoints',
  }[sample.kind];
}

export const outcomes: readonly ComparisonOutcome[] = [
  'different',
  'incomplete',
  'equal',
  'notOffered',
];

export const compareTopic: Topic<CompareRequest, Comparison, Replicas> = {
  name: 'comparison.compare',
  callLimit: 'comparison',
  request: record<CompareRequest>({ partitionId: whole, timeoutMs: whole, isOnlyIfSmall: flag }),
  response: record<Comparison>({
    ...verdictFields,
    outcome: choice(outcomes),
    skipped: list(record({ nodeId: optional(text), reason: text }), memberCountMax),
  }),
  isReadOnly: true,
  answer(replicas, { partitionId, timeoutMs, isOnlyIfSmall }) {
    const partition = ledPartition(replicas, partitionId);
    if (partition.machine?.stateDigest === undefined) return uncompared(partitionId);
    const context = { replicas, partition, deadlineMs: nowMs(replicas) + leaderShare * timeoutMs };
    return compareReplicas(context, { kind: isOnlyIfSmall ? 'write' : 'call' });
  },
};

/** The default time for one partition: its replicas read their whole state. */
export const verifyMsMax = 120_000;

/**
 * The leader has this share of the caller's time, so that its answer arrives although a replica is
 * slow.
 */
const leaderShare = 0.9;

export interface CompareRequest {
  readonly partitionId: PartitionId;
  readonly timeoutMs: number;
  readonly isOnlyIfSmall: boolean;
}

export function uncompared(partitionId: PartitionId): Comparison {
  const verdict = { partitionId, index: 0, groups: [], agreedIndex: undefined, path: undefined };
  return { ...verdict, outcome: 'notOffered', skipped: [] };
}
