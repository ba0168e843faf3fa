// For the recovery from a lost quorum, lists the states that can be made from the logs of the
// survivors (the nodes whose stores remain), the best first. The functions are pure
// (docs/internals/storage.md#recovery).
//
// The survivors stopped at different moments, some before a split or merge and some after it, so
// they may disagree about which partition owns a key. Their logs are therefore compared in stages:
//
// - A step is a log entry of a split or merge: `split`, `merge`, or the `seal` that freezes the
//   partition which is merged away (the source).
// - A stage is a log up to just before one of its committed splits or merges, or up to its end. In
//   one stage the partition has one range of keys, with one version. A key only ever moves to
//   ranges with higher versions.
//
// For example, a log with a committed split at index 50 has two stages: through 49 with the whole
// range, and through its end with the half that stays.
//
// A leader appends no write behind a step until it has applied the step. So a step that is not
// known to be committed has no write after it, and the last stage ends before it.

import { isReopening } from '../../cluster/map-format.ts';
import { isRetired } from '../../cluster/partition-map.ts';
import { isBorrowed } from '../../node/shared/formats/snapshot-descriptor.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex, Term } from '../../raft/types.ts';
import { compareLogEnds, type LoggedStep, type Replica } from './replicas.ts';
import type { Survivor } from './survivors.ts';

/** A replica's log up to an index, with the other logs that applying it needs. */
export interface Prefix {
  readonly survivor: Survivor;
  readonly replica: Replica;
  readonly throughIndex: LogIndex;
  /** For the target of a split whose own state is not stored yet: the log of the split's source. */
  readonly parent: Prefix | undefined;
  /** The sealed sources of its merges, by the index of the merge. */
  readonly sources: ReadonlyMap<LogIndex, Prefix>;
}

export interface Stage extends Prefix {
  /** The version of the range. */
  readonly version: number;
  /** A committed step follows, so the stage has all writes of its version. */
  readonly isClosed: boolean;
  /** As far as any survivor knows. Invariant: at most `throughIndex`. */
  readonly commitIndex: LogIndex;
  /** The time of the stage's last write. */
  readonly writtenAt: Timestamp | undefined;
}

/**
 * All stages of all survivors, the best first. If the ranges of two stages contain the same key,
 * the stage that comes first has the later state of that key.
 */
export function stagesOf(survivors: readonly Survivor[]): Stage[] {
  const stages = survivors.flatMap((survivor) =>
    [...survivor.replicas.values()].flatMap((replica) =>
      stagesIn(survivors, { survivor, replica }),
    ),
  );
  return stages.filter(isOfThisCluster).sort((a, b) => compareStages(b, a));
}

/**
 * Excludes stages from before an earlier recovery. They are still at the start of the recovered
 * logs, but that recovery has discarded them.
 */
function isOfThisCluster({ survivor, replica: { partitionId }, version }: Stage): boolean {
  const { map } = survivor.genesis.record;
  return (
    !isRetired(map, partitionId) && version >= (map.entries.get(partitionId)?.rangeVersion ?? 0)
  );
}

function compareStages(one: Stage, other: Stage): number {
  const by = (value: (stage: Stage) => number | boolean): number =>
    Number(value(one)) - Number(value(other));
  return (
    by(({ version }) => version) ||
    // After a merge, the sealed source and the target have the same version. Prefer the target.
    by(({ replica }) => replica.descriptor?.range?.sealedFor === undefined) ||
    by((stage) => !isSuspect(stage)) ||
    by(({ isClosed }) => isClosed) ||
    // Compare commit indexes first. Without a quorum, Raft's up-to-date rule alone could prefer
    // uncommitted entries that a committed entry has replaced (§5.4.2).
    by(({ commitIndex }) => commitIndex) ||
    compareLogEnds(one.replica, other.replica) ||
    by(({ parent }) => parent === undefined) ||
    by(({ replica }) => -replica.start.index)
  );
}

type ReplicaCopy = Pick<Prefix, 'survivor' | 'replica'>;

function stagesIn(survivors: readonly Survivor[], copy: ReplicaCopy): Stage[] {
  const { replica } = copy;
  const commitIndex = knownCommitIndex(survivors, replica);
  // The committed steps that end a stage. A seal does so only if it unfreezes the partition after
  // an abandoned merge (`isReopening`).
  const steps = stepsThrough(replica, commitIndex).filter(
    ({ step }) => step.kind !== 'seal' || isReopening(step),
  );
  const uncommittedStep = replica.steps.find(({ index }) => index > commitIndex);
  // `undefined` stands for the last stage, which no committed step ends.
  return [...steps, undefined].flatMap((end, at) => {
    const throughIndex = ((end ?? uncommittedStep)?.index ?? replica.last.index + 1) - 1;
    const prefix = prefixOf(survivors, copy, throughIndex);
    if (prefix === undefined) return [];
    return {
      ...prefix,
      version: steps[at - 1]?.step.version ?? replica.descriptor?.range?.version ?? 0,
      isClosed: end !== undefined,
      commitIndex: Math.min(commitIndex, throughIndex),
      writtenAt: (end ?? replica).writtenAt,
    };
  });
}

/** The steps after the replica's snapshot (`base`), up to this index. */
export function stepsThrough({ steps, base }: Replica, throughIndex: LogIndex): LoggedStep[] {
  return steps.filter(({ index }) => index > base.index && index <= throughIndex);
}

/**
 * The highest index of this replica's log that any survivor knows to be committed. Logs that share
 * an entry are equal up to it, so another replica's commit index counts if both have that entry.
 */
function knownCommitIndex(survivors: readonly Survivor[], replica: Replica): LogIndex {
  const shared = replicasOf(survivors, replica.partitionId).map(({ replica: other }) => {
    const index = Math.min(other.commitIndex, other.last.index, replica.last.index);
    const isTrusted = other === replica || (isUsable(other) && !other.isSuspect);
    return isTrusted && termAt(other, index) === termAt(replica, index) ? index : 0;
  });
  return Math.max(...shared);
}

function termAt({ termRuns, base }: Replica, index: LogIndex): Term | undefined {
  return index === base.index
    ? base.term
    : termRuns.findLast(({ firstIndex }) => firstIndex <= index)?.term;
}

/** What the survivors have of a partition, usable or not. */
export function replicasOf(
  survivors: readonly Survivor[],
  partitionId: PartitionId,
): ReplicaCopy[] {
  return survivors.flatMap((survivor) => {
    const replica = survivor.replicas.get(partitionId);
    return replica === undefined ? [] : { survivor, replica };
  });
}

function isUsable({ hasState, last, descriptor }: Replica): boolean {
  return hasState && last.index > 0 && descriptor?.range?.isEmptied !== true;
}

/**
 * Undefined if a log or state that the prefix needs is missing. The recursion ends because each
 * call concerns an earlier step.
 */
function prefixOf(
  survivors: readonly Survivor[],
  copy: ReplicaCopy,
  throughIndex: LogIndex,
): Prefix | undefined {
  const { replica } = copy;
  if (!isUsable(replica)) return undefined;
  // Right after a split, the new partition may have no snapshot of its own (its base is
  // "borrowed"). Its state must then be rebuilt from the log of the partition that was split.
  const parent = isBorrowed(replica.descriptor) ? parentOf(survivors, copy) : undefined;
  if (isBorrowed(replica.descriptor) && parent === undefined) return undefined;
  const sources = new Map<LogIndex, Prefix>();
  for (const merge of stepsThrough(replica, throughIndex)) {
    if (merge.step.kind !== 'merge') continue;
    const source = sourceOf(survivors, copy.survivor, merge);
    if (source === undefined) return undefined;
    sources.set(merge.index, source);
  }
  return { ...copy, throughIndex, parent, sources };
}

function parentOf(
  survivors: readonly Survivor[],
  { replica: { partitionId, base } }: ReplicaCopy,
): Prefix | undefined {
  const isSplit = ({ index, step }: LoggedStep): boolean =>
    index === base.index && step.kind === 'split' && step.targetId === partitionId;
  return preferIntact(
    survivors.flatMap((survivor) =>
      [...survivor.replicas.values()]
        .filter(
          (replica) =>
            stepsThrough(replica, base.index).some(isSplit) &&
            termAt(replica, base.index) === base.term,
        )
        .map((replica) => prefixOf(survivors, { survivor, replica }, base.index)),
    ),
  );
}

/**
 * The source of a merge: its stored final state, or else its log up to the seal. The seal must be
 * committed. On the survivor whose log has the merge it always is, whatever the commit index says.
 */
function sourceOf(
  survivors: readonly Survivor[],
  mergingSurvivor: Survivor,
  { step }: LoggedStep,
): Prefix | undefined {
  const copies = replicasOf(survivors, step.sourceId);
  const stored = copies.find(
    ({ replica }) => isUsable(replica) && replica.descriptor?.range?.version === step.version,
  );
  if (stored !== undefined) return prefixOf(survivors, stored, stored.replica.base.index);
  return preferIntact(
    copies.map((copy) => {
      const commitIndex =
        copy.survivor === mergingSurvivor ? Infinity : knownCommitIndex(survivors, copy.replica);
      const seal = stepsThrough(copy.replica, commitIndex).find(
        (each) => each.step.version === step.version,
      );
      return seal && prefixOf(survivors, copy, seal.index);
    }),
  );
}

function preferIntact(prefixes: readonly (Prefix | undefined)[]): Prefix | undefined {
  return (
    prefixes.find((each) => each && !isSuspect(each)) ?? prefixes.find((each) => each !== undefined)
  );
}

/** Whether one of the prefix's logs comes from a store with damage of unknown extent. */
export function isSuspect({ replica, parent, sources }: Prefix): boolean {
  return replica.isSuspect || [parent, ...sources.values()].some((each) => each && isSuspect(each));
}

/**
 * Whether committed entries cannot be applied, because no survivor has the other partition of a
 * split or merge.
 */
export function isStranded(survivors: readonly Survivor[], copy: ReplicaCopy): boolean {
  return (
    isUsable(copy.replica) && prefixOf(survivors, copy, copy.replica.commitIndex) === undefined
  );
}
