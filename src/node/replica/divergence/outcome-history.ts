// Keeps the hashes of the outcomes of a replica's latest commands, so that peers can compare them
// to detect divergence. This history is the replica's trail. Each outcome also has a mark
// (`markBits`): its status, whether a caller got it from this node (`told`), and whether an SQL
// statement could not be prepared (`misfit`).

import { assert, must } from '../../../base/assert.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { instanceOf } from '../../../services/machine.ts';
import { markBits, replayHashOf, statuses } from '../../../services/service/outcome-hashes.ts';
import { originalIndex } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { type Chunk, newOutcomes, type Outcomes } from '../state/outcomes.ts';
import type { Partition } from '../state/partition.ts';

/** Layout of an outcome: int32 mark, int32 hash, both little-endian. */
export const outcomeBytes = 8;

export const trailLimits = {
  /**
   * The total for all partitions of a node. A replica that is further behind is compared by its
   * digest.
   */
  bytesMax: 4_194_304,
  /**
   * A partition's first chunk holds this many outcomes. Each further chunk holds twice as many as
   * were recorded in the previous one, up to `chunkCountMax`.
   */
  chunkCountMin: 8,
  chunkCountMax: 4_096,
} as const;
/** The memory overhead of a chunk, besides its outcomes. */
const chunkBytes = 256;

/** The outcomes of consecutive indexes. */
export interface OutcomeRange {
  readonly fromIndex: LogIndex;
  readonly bytes: Uint8Array;
}

/** Whether the replica hashes its outcomes. */
export function hasOutcomes(partition: Partition): boolean {
  return partition.machine?.stateDigest !== undefined && hasherOf(partition) !== undefined;
}

export function hasherOf({
  machine,
}: Partition): NonNullable<ReturnType<typeof instanceOf>>['hasher'] {
  return instanceOf(machine)?.hasher;
}

/** What a replay must give for the outcome whose three numbers begin at `at`. */
export function replayHashAt(hashes: readonly number[], at: number): number {
  return replayHashOf(hashes[at + 1] as number, hashes[at + 2] as number);
}

/**
 * Only for a replica that has recorded an outcome, or was suspected of divergence before a restart.
 */
export function outcomesOf({ outcomes }: Partition): Outcomes {
  return must(outcomes, 'only a replica with outcomes is compared');
}

/**
 * Takes the hashes of the entries that the machine has just applied, before their callers are
 * answered.
 *
 * @returns the index of the last command that has hit a bug or a misfit and for which a caller on
 * this node waits
 */
export function recordOutcomes(
  replicas: Replicas,
  partition: Partition,
  entries: readonly CommittedEntry[],
): LogIndex | undefined {
  const hashes = hasherOf(partition)?.hashes;
  if (!hashes?.length || !hasOutcomes(partition) || partition.raft.progress.size < 2) return;
  assert(hashes.length % 3 === 0, 'each outcome has an index, a mark and a hash');
  partition.outcomes ??= newOutcomes();
  const { outcomes } = partition;
  const isAwaited = partition.proposals.pending.length > 0;
  const hasCaller = isAwaited ? tellerOf(partition, entries) : undefined;
  let chunk = outcomes.history.at(-1);
  let suspectIndex: LogIndex | undefined;
  for (let at = 0; at < hashes.length; at += 3) {
    const index = hashes[at] as LogIndex;
    if (index <= outcomes.lastIndex) continue;
    const mark = (hashes[at + 1] as number) | (hasCaller?.(index) ? markBits.told : 0);
    if (chunk === undefined || (index - chunk.fromIndex) * outcomeBytes >= chunk.view.byteLength)
      chunk = addChunk(replicas, outcomes.history, index);
    const offset = (index - chunk.fromIndex) * outcomeBytes;
    chunk.view.setInt32(offset, mark, true);
    chunk.view.setInt32(offset + 4, hashes[at + 2] as number, true);
    chunk.count = index - chunk.fromIndex + 1;
    outcomes.lastIndex = index;
    if (isAwaited && isToldSuccess(mark)) outcomes.toldIndex = index;
    if (!(mark & markBits.misfit) && (mark & markBits.status) !== statuses.bug) continue;
    if (mark & markBits.told) suspectIndex = index;
    if (mark & markBits.misfit) outcomes.unpreparedIndex = index;
  }
  assert(outcomes.toldIndex <= outcomes.lastIndex, 'a success that was told has its outcome');
  replicas.outcomes.changedPartitions.add(partition);
  return suspectIndex;
}

export function isToldSuccess(mark: number): boolean {
  return (mark & (markBits.told | markBits.status)) === (markBits.told | statuses.success);
}

/**
 * Returns a function that tells whether a caller here waits for the command at an index. It must be
 * called with ascending indexes.
 */
function tellerOf(
  { proposals: { pending }, gaps }: Partition,
  entries: readonly CommittedEntry[],
): (index: LogIndex) => boolean {
  let proposalAt = 0;
  let entryAt = 0;
  return (index) => {
    for (; proposalAt < pending.length; proposalAt++) {
      const proposal = pending[proposalAt] as (typeof pending)[number];
      const { entryCount, request } = proposal;
      const endIndex = originalIndex(gaps, proposal.firstIndex) + entryCount;
      if (index >= endIndex) continue;
      // The commands of a session have the indexes up to that of their entry.
      const count = request?.kind === 'write' ? request.commands.length : entryCount;
      if (index < endIndex - count || proposal.systemType !== undefined) return false;
      while ((entries[entryAt]?.index ?? index) < index) entryAt += 1;
      return proposal.origin.kind === 'local' && proposal.term === entries[entryAt]?.term;
    }
    return false;
  };
}

function addChunk(
  { outcomes: nodeOutcomes }: Replicas,
  history: Chunk[],
  fromIndex: LogIndex,
): Chunk {
  const { bytesMax, chunkCountMin, chunkCountMax } = trailLimits;
  const last = history.at(-1) ?? { fromIndex, count: 0 };
  assert(last.fromIndex + last.count <= fromIndex, 'the chunks of a trail do not overlap');
  const count = Math.min(chunkCountMax, Math.max(chunkCountMin, 2 * last.count));
  const chunk = {
    fromIndex,
    count: 0,
    view: new DataView(new ArrayBuffer(count * outcomeBytes)),
    history,
  };
  history.push(chunk);
  nodeOutcomes.chunks.push(chunk);
  nodeOutcomes.byteCount += chunkBytes + chunk.view.byteLength;
  while (nodeOutcomes.byteCount > bytesMax) {
    const oldest = must(nodeOutcomes.chunks.shift(), 'only chunks are counted');
    const first = oldest.history.shift();
    assert(first === oldest, 'the oldest chunk of the node is the first of its trail');
    nodeOutcomes.byteCount -= chunkBytes + oldest.view.byteLength;
  }
  return chunk;
}

/** The trail's outcomes after `afterIndex`, through `throughIndex`. The bytes are not copied. */
export function outcomeRangesOf(
  trail: readonly Chunk[],
  { afterIndex, throughIndex }: { readonly afterIndex: LogIndex; readonly throughIndex: LogIndex },
): OutcomeRange[] {
  const stretches: OutcomeRange[] = [];
  for (const chunk of trail) {
    const fromIndex = Math.max(chunk.fromIndex, afterIndex + 1);
    const count = Math.min(chunk.fromIndex + chunk.count, throughIndex + 1) - fromIndex;
    if (count <= 0) continue;
    const offset = (fromIndex - chunk.fromIndex) * outcomeBytes;
    stretches.push({
      fromIndex,
      bytes: new Uint8Array(chunk.view.buffer, offset, count * outcomeBytes),
    });
  }
  return stretches;
}

/** A string that is equal for equal outcomes; undefined if the trail lacks the index. */
export function outcomeAt(trail: readonly Chunk[], index: LogIndex): string | undefined {
  return outcomeIn(outcomeRangesOf(trail, { afterIndex: index - 1, throughIndex: index }), index);
}

/** As `outcomeAt`, but searches ranges of outcomes, such as those of a peer's response. */
export function outcomeIn(stretches: readonly OutcomeRange[], index: LogIndex): string | undefined {
  for (const stretch of stretches) {
    const offset = (index - stretch.fromIndex) * outcomeBytes;
    if (offset < 0 || offset + outcomeBytes > stretch.bytes.byteLength) continue;
    const view = viewOf(stretch);
    const mark = view.getInt32(offset, true) & ~(markBits.told | markBits.misfit);
    return mark === statuses.unknown ? undefined : `${mark} ${view.getInt32(offset + 4, true)}`;
  }
  return undefined;
}

export function viewOf({ bytes }: OutcomeRange): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
