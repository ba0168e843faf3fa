// Scans ("surveys") a closed store: summarises its content and lists its damaged regions, from the
// items of its reader (`store-reader.ts`). The rules are those of `open`, but every checksum is
// checked, and the survey continues past damage. Gaps between the runs (contiguous entries of one
// term, stored as one record) show how far the damage reaches. Memory does not grow with the log.

import { createHash, type Hash } from 'node:crypto';
import type { LogBase, PartitionId } from '../../ports/wal.ts';
import type { Entry, HardState, LogIndex, Term, TermRun } from '../../raft/types.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import type { StoreDamage, StoreItem } from './store-reader.ts';

/** Summary of one partition. */
export interface SurveyedPartition {
  readonly partitionId: PartitionId;
  /** Undefined: there is none, or it is damaged. */
  readonly hardState: HardState | undefined;
  /**
   * The base (the point from which the log is replayed) without its state. Undefined: there is
   * none, or it is damaged.
   */
  readonly base: Omit<LogBase, 'data'> | undefined;
  /** Size of the state at the base. Undefined: none is stored. */
  readonly dataBytes: number | undefined;
  readonly compactedIndex: LogIndex;
  readonly compactedTerm: Term;
  /** First and last readable entry. Some between them may be damaged. 0 if there is none. */
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  /** The terms of the readable entries. */
  readonly termRuns: readonly TermRun[];
  readonly entryCount: number;
  /** Total size of the runs. */
  readonly byteLength: number;
  /** SHA-256 of all entries and of the base's state, if requested. */
  readonly digest: string | undefined;
}

export interface StoreSurvey {
  readonly metadata: ReadonlyMap<string, Uint8Array>;
  /** Ascending by id. */
  readonly partitions: readonly SurveyedPartition[];
  /**
   * Damage of the whole store comes first, the rest by partition and index. At most `damagesMax`.
   */
  readonly damages: readonly StoreDamage[];
  readonly damageCount: number;
}

/** Maximum number of damaged places in the list. */
export const damagesMax = 10_000;

type Mutable<Fields> = { -readonly [Name in keyof Fields]: Fields[Name] };

interface PartitionSurvey extends Mutable<Omit<SurveyedPartition, 'digest'>> {
  /** The next expected index. */
  nextIndex: LogIndex;
  readonly termRuns: TermRun[];
  readonly hash: Hash | undefined;
  /**
   * Damaged places whose end is only known when the next readable run shows where entries resume.
   */
  pending: StoreDamage[];
}

interface OngoingSurvey {
  readonly metadata: Map<string, Uint8Array>;
  readonly partitions: Map<PartitionId, PartitionSurvey>;
  readonly damages: StoreDamage[];
  damageCount: number;
  readonly isDigesting: boolean;
}

/**
 * Reads all `items`.
 *
 * @param options `digest`: also hash the entries, to compare two stores; `progress` is called after
 *   every run
 */
export async function surveyStore(
  items: AsyncIterable<StoreItem>,
  options: { readonly digest?: boolean; readonly progress?: (entryCount: number) => void } = {},
): Promise<StoreSurvey> {
  const survey: OngoingSurvey = {
    metadata: new Map(),
    partitions: new Map(),
    damages: [],
    damageCount: 0,
    isDigesting: options.digest === true,
  };
  for await (const item of items) {
    addItem(survey, item);
    if (item.kind === 'run') options.progress?.(item.entries.length);
  }
  for (const partition of survey.partitions.values()) finish(survey, partition);
  const { metadata, damageCount } = survey;
  const damages = survey.damages.toSorted(
    (a, b) => (a.partitionId ?? -1) - (b.partitionId ?? -1) || (a.index ?? 0) - (b.index ?? 0),
  );
  const partitions = [...survey.partitions.values()]
    .map(summaryOf)
    .sort((a, b) => a.partitionId - b.partitionId);
  return { metadata, partitions, damages, damageCount };
}

function addItem(survey: OngoingSurvey, item: StoreItem): void {
  switch (item.kind) {
    case 'metadata':
      survey.metadata.set(item.name, item.value);
      return;
    case 'hardState':
      partitionOf(survey, item.partitionId).hardState = item.hardState;
      return;
    case 'base': {
      const partition = partitionOf(survey, item.partitionId);
      const { data, ...base } = item.base;
      partition.base = base;
      partition.dataBytes = data?.byteLength;
      if (data !== undefined) partition.hash?.update(data);
      return;
    }
    case 'compaction': {
      const partition = partitionOf(survey, item.partitionId);
      partition.compactedIndex = item.mark.index;
      partition.compactedTerm = item.mark.term;
      partition.nextIndex = item.mark.index + 1;
      return;
    }
    case 'run':
      takeRun(survey, partitionOf(survey, item.partitionId), item);
      return;
    default:
      takeDamage(survey, item.damage);
  }
}

function takeDamage(survey: OngoingSurvey, damage: StoreDamage): void {
  const { partitionId, lost } = damage;
  if (partitionId === undefined) return noteDamage(survey, damage);
  const partition = partitionOf(survey, partitionId);
  if (lost === 'anything') noteDamage(survey, damage);
  else partition.pending.push(damage);
}

function partitionOf(survey: OngoingSurvey, partitionId: PartitionId): PartitionSurvey {
  return partitionIn(survey.partitions, partitionId, () => ({
    partitionId,
    hardState: undefined,
    base: undefined,
    dataBytes: undefined,
    compactedIndex: 0,
    compactedTerm: 0,
    firstIndex: 0,
    lastIndex: 0,
    nextIndex: 1,
    termRuns: [],
    entryCount: 0,
    byteLength: 0,
    hash: survey.isDigesting ? createHash('sha256') : undefined,
    pending: [],
  }));
}

function noteDamage(survey: OngoingSurvey, damage: StoreDamage): void {
  survey.damageCount += 1;
  if (survey.damages.length < damagesMax) survey.damages.push(damage);
}

function takeRun(
  survey: OngoingSurvey,
  partition: PartitionSurvey,
  run: { readonly entries: readonly Entry[]; readonly byteLength: number },
): void {
  const { partitionId, compactedIndex, termRuns } = partition;
  const first = run.entries[0] as Entry;
  const last = run.entries.at(-1) as Entry;
  const contradiction = (what: string): void => {
    const extent = { partitionId, index: first.index, lastIndex: last.index, file: undefined };
    noteDamage(survey, { ...extent, what, lost: 'anything' });
  };
  if (last.index <= compactedIndex) return contradiction('a run below the compaction mark');
  settlePending(survey, partition, first.index);
  const isFirst = partition.entryCount === 0;
  if (first.index < partition.nextIndex && !(isFirst && first.index <= compactedIndex + 1))
    return contradiction('a run that overlaps another one');
  const lastTerm = termRuns.at(-1)?.term ?? partition.compactedTerm;
  if (first.term < lastTerm) contradiction(`the term falls from ${lastTerm} to ${first.term}`);
  const firstIndex = Math.max(first.index, compactedIndex + 1);
  if (termRuns.at(-1)?.term !== first.term) termRuns.push({ firstIndex, term: first.term });
  if (isFirst) partition.firstIndex = firstIndex;
  partition.lastIndex = last.index;
  partition.nextIndex = last.index + 1;
  partition.entryCount += last.index - firstIndex + 1;
  partition.byteLength += run.byteLength;
  if (partition.hash === undefined) return;
  for (const entry of run.entries) if (entry.index >= firstIndex) hashEntry(partition.hash, entry);
}

/**
 * Called when the next readable run starts at `firstIndex`, which bounds the pending damage.
 * Reports that damage, and reports any other gap before that index as missing entries.
 */
function settlePending(
  survey: OngoingSurvey,
  partition: PartitionSurvey,
  firstIndex: LogIndex,
): void {
  let expected = partition.nextIndex;
  for (const damage of partition.pending) {
    const index = damage.index ?? expected;
    if (index > expected)
      noteMissingEntries(survey, partition, { index: expected, lastIndex: index - 1 });
    const lastIndex = Math.max(index, Math.min(damage.lastIndex ?? firstIndex - 1, firstIndex - 1));
    noteDamage(survey, { ...damage, index, lastIndex });
    expected = Math.max(expected, lastIndex + 1);
  }
  partition.pending = [];
  if (expected < firstIndex)
    noteMissingEntries(survey, partition, { index: expected, lastIndex: firstIndex - 1 });
}

function noteMissingEntries(
  survey: OngoingSurvey,
  { partitionId }: PartitionSurvey,
  range: { readonly index: LogIndex; readonly lastIndex: LogIndex | undefined },
): void {
  const what = 'the entries are missing';
  noteDamage(survey, { partitionId, ...range, file: undefined, what, lost: 'entries' });
}

/**
 * Completes a partition after its last run. No later run bounds the damage that is still pending,
 * so it keeps its own `lastIndex`, which may be unknown.
 */
function finish(survey: OngoingSurvey, partition: PartitionSurvey): void {
  const { partitionId, base, compactedIndex, pending } = partition;
  let expected = partition.nextIndex;
  for (const damage of pending) {
    const index = damage.index ?? expected;
    if (index > expected)
      noteMissingEntries(survey, partition, { index: expected, lastIndex: index - 1 });
    noteDamage(survey, { ...damage, index });
    expected = Math.max(expected, (damage.lastIndex ?? Number.MAX_SAFE_INTEGER - 1) + 1);
  }
  if (base === undefined) return;
  // There may have been entries after the base. Their number is unknown.
  if (base.index >= expected)
    noteMissingEntries(survey, partition, { index: expected, lastIndex: undefined });
  if (base.index < compactedIndex) {
    const what = `the base at ${base.index} lies below the compaction mark at ${compactedIndex}`;
    const extent = { partitionId, index: base.index, lastIndex: base.index, file: undefined };
    noteDamage(survey, { ...extent, what, lost: 'anything' });
  }
}

function hashEntry(hash: Hash, { index, term, kind, bytes, start, end }: Entry): void {
  hash.update(`${index} ${term} ${kind} ${end - start} `);
  hash.update(bytes.subarray(start, end));
}

function summaryOf(partition: PartitionSurvey): SurveyedPartition {
  const { nextIndex: _next, pending: _pending, hash, ...rest } = partition;
  return { ...rest, digest: hash?.digest('hex') };
}
