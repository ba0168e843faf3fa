// Reports what a recovery from a lost quorum keeps of each partition and what it may lose; pure. It
// calls a partition complete only where Raft proves that. Survivors are the nodes whose stores
// remain. A stage is a replica's log up to a step (an entry of a split or merge) or to its end.

import { type Hashes, plainHashes, spaceOfHash } from '../../cluster/hash-ranges.ts';
import { isBorrowed, machinePart, partOf } from '../../node/shared/formats/snapshot-descriptor.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { ConfChangeError, changedConfState } from '../../raft/membership.ts';
import { isMajority } from '../../raft/quorum.ts';
import type { ConfState, LogIndex, ReplicaId } from '../../raft/types.ts';
import { type Choice, type Chosen, rangeOf } from './choice.ts';
import type { History } from './history.ts';
import { compareLogEnds, type Replica } from './replicas.ts';
import { isStranded, isSuspect, replicasOf, type Stage } from './stages.ts';
import { isOlderCopy, type Survivor } from './survivors.ts';

/** What becomes of one partition. */
export interface Prospect {
  readonly partitionId: PartitionId;
  /** Its name in the option `machines`; absent if it has none. */
  readonly machine?: string;
  readonly range: Hashes | undefined;
  /**
   * `complete`: it has every acknowledged write. `uncertain`: the last ones may be lost. `lost`: it
   * begins empty.
   */
  readonly outcome: 'complete' | 'uncertain' | 'lost';
  /** The survivor whose log is taken. */
  readonly nodeId: NodeId | undefined;
  /** Entries up to here are known to be committed. */
  readonly commitIndex: LogIndex;
  /** Later entries. They take effect, whether or not they were acknowledged. */
  readonly unconfirmedCount: number;
  /** The time of the last write that is kept, or of the snapshot that contains that write. */
  readonly writtenAt: Timestamp | undefined;
}

export function prospectOf(
  survivors: readonly Survivor[],
  history: History,
  chosen: Chosen,
): Prospect {
  const { partitionId, range, stage } = chosen;
  const { commitIndex = 0, throughIndex = 0, writtenAt, survivor } = stage ?? {};
  const isComplete =
    stage && !isRangeUncertain(history, stage) && isFinal(stage) && isElectable(survivors, stage);
  const outcome = isComplete
    ? 'complete'
    : stage
      ? 'uncertain'
      : outcomeWithoutLog(survivors, history, partitionId);
  const unconfirmedCount = throughIndex - commitIndex;
  const machine = range && history.newestMap.machines[spaceOfHash(range.fromHash)];
  return {
    partitionId,
    ...(machine !== undefined && { machine }),
    range: range && plainHashes(range),
    outcome,
    nodeId: survivor?.nodeId,
    commitIndex,
    unconfirmedCount,
    writtenAt,
  };
}

/**
 * The first entry needs a majority of the first voters. So nothing was ever committed if most of
 * them have had no entry, and perhaps nothing if one has had none. A replica that has moved away
 * leaves a mark in its store.
 */
function outcomeWithoutLog(
  survivors: readonly Survivor[],
  { newestMap }: History,
  partitionId: PartitionId,
): Prospect['outcome'] {
  const origin = newestMap.entries.get(partitionId)?.origin;
  const hadLog = replicasOf(survivors, partitionId).some(
    ({ replica }) =>
      replica.last.index > 0 || replica.descriptor !== undefined || isDamaged(replica),
  );
  if (origin === undefined || origin.kind === 'split' || hadLog) return 'lost';
  const founders = survivors[0]?.genesis.record.members ?? [];
  const voters = origin.kind === 'created' ? origin.voters : founders.map((it) => it.replicaId);
  const witnesses = survivors
    .filter((it) => voters.includes(it.replicaId) && !isOlderCopy(it, survivors))
    .filter(({ replicas }) => replicas.get(0)?.isSuspect === false);
  if (witnesses.length === 0) return 'lost';
  return isMajority(witnesses.length, voters) ? 'complete' : 'uncertain';
}

/**
 * Whether the keys in the stage's state are uncertain. Normally they follow from the version of its
 * range, which every split or merge raises. But no survivor may know the range of that version, or
 * the state may already be beyond it.
 */
export function isRangeUncertain(history: History, stage: Stage): boolean {
  const { replica, version, isClosed, throughIndex } = stage;
  if (version > 0 && rangeOf(history, stage) === undefined) return true;
  // The lost entries may have had the split or merge.
  const newestVersion = history.newestMap.entries.get(replica.partitionId)?.rangeVersion ?? 0;
  if (mayStoreHaveLostEntries(stage) && newestVersion > version) return true;
  // A committed split or merge follows this stage. A state machine's own store, or a snapshot of
  // it, may already have applied that step.
  return (
    isClosed &&
    (isInMachineStore(replica) || (replica.descriptor?.machineIndex ?? 0) > throughIndex)
  );
}

/**
 * Whether the log ends without handing the keys to another log, which could have later writes. A
 * seal is the entry that freezes the source of a merge.
 */
function isFinal({ replica, throughIndex }: Stage): boolean {
  if (replica.descriptor?.range?.sealedFor !== undefined) return false;
  return throughIndex === replica.last.index && replica.steps.at(-1)?.step.kind !== 'seal';
}

/**
 * Whether the survivors could have elected this log, under every set of voters that may be in
 * force. A log that can win an election has every committed entry (§5.4.1), so no acknowledged
 * write is lost. A survivor's vote counts only if its copy is neither damaged nor outdated.
 */
function isElectable(survivors: readonly Survivor[], stage: Stage): boolean {
  const grantingVoters = replicasOf(survivors, stage.replica.partitionId)
    .filter(({ replica }) => !isDamaged(replica) && compareLogEnds(stage.replica, replica) >= 0)
    .filter(({ survivor }) => !isOlderCopy(survivor, survivors))
    .map(({ survivor }) => survivor.replicaId);
  const isQuorum = (voters: readonly ReplicaId[]): boolean =>
    isMajority(voters.filter((id) => grantingVoters.includes(id)).length, voters);
  const winsElection = ({ voters, votersOutgoing }: ConfState): boolean =>
    isQuorum(voters) && (votersOutgoing.length === 0 || isQuorum(votersOutgoing));
  let { confState } = stage.replica.base;
  try {
    for (const { index, change } of stage.replica.confChanges) {
      if (index > stage.commitIndex && !winsElection(confState)) return false;
      confState = changedConfState(confState, change);
    }
  } catch (error) {
    if (error instanceof ConfChangeError) return false;
    throw error;
  }
  return winsElection(confState) && !isSuspect(stage) && !stage.replica.hasEarlyGap;
}

/** Whether the log's end is lost, the extent of damage is unknown, or the state is unreadable. */
function isDamaged({ isTruncated, isSuspect, hasState }: Replica): boolean {
  return isTruncated || isSuspect || !hasState;
}

/** Whether the snapshot lacks the machine's state, which is then in the machine's own store. */
function isInMachineStore({ descriptor }: Replica): boolean {
  return (
    descriptor !== undefined &&
    !isBorrowed(descriptor) &&
    partOf(descriptor, machinePart) === undefined
  );
}

/** Whether the plan names the survivor's store, although the end of its log may be lost. */
export function mayStoreHaveLostEntries({ replica }: Stage): boolean {
  return isInMachineStore(replica) && (replica.isTruncated || replica.isSuspect);
}

/** Something that the operator must know about these partitions. */
export interface Warning {
  readonly partitionIds: readonly PartitionId[];
  readonly text: string;
}

export function warningsOf(
  survivors: readonly Survivor[],
  { history, partitions, unplaced }: Choice,
): Warning[] {
  const warnings = new Map<string, PartitionId[]>();
  const warn = (partitionId: PartitionId, texts: Iterable<string>): void => {
    for (const text of texts)
      (warnings.get(text) ?? warnings.set(text, []).get(text))?.push(partitionId);
  };
  for (const survivor of survivors) {
    for (const replica of survivor.replicas.values())
      warn(replica.partitionId, flawsOf(survivors, survivor, replica));
  }
  for (const { survivor, replica } of unplaced)
    warn(replica.partitionId, [
      `no survivor knows which keys the copy on ${survivor.nodeId} has; some of them may be left out`,
    ]);
  for (const chosen of partitions) warn(chosen.partitionId, remarksOn(survivors, history, chosen));
  const ids = new Set(partitions.map(({ partitionId }) => partitionId));
  for (const { partitionId } of history.committedMap.ranges.filter(
    (each) => !ids.has(each.partitionId),
  ))
    warn(partitionId, [
      'not in the new cluster; the keys belong to a partition from before or after a split or merge',
    ]);
  return [...warnings].map(([text, partitionIds]) => ({ partitionIds, text }));
}

function* flawsOf(
  survivors: readonly Survivor[],
  survivor: Survivor,
  replica: Replica,
): Generator<string> {
  const { nodeId } = survivor;
  const { hasState, isTruncated, last } = replica;
  if (isOlderCopy(survivor, survivors))
    yield `the directory of ${nodeId} is an older copy; use the newest one if it exists`;
  if (isStranded(survivors, { survivor, replica }))
    yield `the log on ${nodeId} is not used from a split or merge on, because no survivor has the other partition intact`;
  if (!hasState) yield `the snapshot on ${nodeId} is damaged; that copy is not used`;
  else if (replica.isSuspect)
    yield `the store of ${nodeId} has damage of unknown extent; intact copies are preferred, even older ones, and where it is used, any write may be missing`;
  else if (isTruncated)
    yield `the log on ${nodeId} is damaged; its entries after ${last.index} are not used`;
}

/** The longest log is chosen even with such damage, so the operator must decide what to lose. */
function lostEntriesRemark(survivors: readonly Survivor[], { survivor, replica }: Stage): string {
  const { nodeId } = survivor;
  const loss = `all entries up to ${replica.start.index} are lost, because the log on ${nodeId} is damaged among them`;
  const [other] = replicasOf(survivors, replica.partitionId)
    .filter(
      ({ replica: { start, last } }) => start.index < Math.min(last.index, replica.start.index),
    )
    .sort((a, b) => b.replica.last.index - a.replica.last.index);
  if (other === undefined) return loss;
  const { start, last } = other.replica;
  return `${loss}. The log on ${other.survivor.nodeId} has the entries ${start.index + 1} to ${last.index}; to keep those instead, plan without the directory of ${nodeId}`;
}

function* remarksOn(
  survivors: readonly Survivor[],
  history: History,
  { partitionId, stage }: Chosen,
): Generator<string> {
  if (stage === undefined) return;
  const { survivor, replica, parent } = stage;
  const oldId = (parent ?? stage).replica.partitionId;
  if (oldId !== partitionId)
    yield `made from the log of partition ${oldId}, whose entries are applied under the new id; tickets among them get new names`;
  if (isRangeUncertain(history, stage)) yield 'the copy may lack a part of its range altogether';
  // A named log has no machine, and so neither a state nor a store.
  if (history.newestMap.entries.get(partitionId)?.log !== undefined) {
    if (replica.hasEarlyGap) yield lostEntriesRemark(survivors, stage);
    return;
  }
  if (replica.hasEarlyGap)
    yield `the entries up to the checkpoint at ${replica.base.index} are damaged; only the state of a state machine keeps their effects`;
  if (isInMachineStore(replica))
    yield `if the state machine has a store of its own, every new member needs a copy of the one on ${survivor.nodeId}${oldId === partitionId ? '' : `, of partition ${oldId}`}`;
  if (mayStoreHaveLostEntries(stage))
    yield 'that store may have writes that the log has lost; they stay, but feeds lack them, their idempotency keys are forgotten, and their messages may be listed as lost';
}
