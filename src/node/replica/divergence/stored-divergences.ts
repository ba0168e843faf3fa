// Persists the doubt (the suspicion of divergence) of each replica that is fenced off from serving,
// or may yet be. A restart keeps a wrong state, but not the outcomes that have shown it.

import { must } from '../../../base/assert.ts';
import {
  type Codec,
  choice,
  decode,
  encode,
  flag,
  list,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { partitionIdMax } from '../../../cluster/hash-ranges.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { decodeMetadata, metaKeys } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { differences, newOutcomes, type SuspectedDivergence } from '../state/outcomes.ts';
import { storeMeta } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';
import { newDoubt } from './divergences.ts';
import { hasOutcomes, outcomesOf } from './outcome-history.ts';

/** What a fenced replica stores of its doubt, and tells its peers. */
export interface DoubtFacts extends Pick<SuspectedDivergence, 'difference' | 'index' | 'isTold'> {
  readonly dissenters: readonly NodeId[];
  /** The fenced replica's own outcome of the command. */
  readonly outcome: string;
}

interface StoredDoubt extends Pick<SuspectedDivergence, 'sinceIndex'> {
  readonly partitionId: PartitionId;
  readonly facts: DoubtFacts;
  readonly contradicted: readonly NodeId[];
}

export const doubtFacts: Codec<DoubtFacts> = record<DoubtFacts>({
  difference: choice(differences),
  index: whole,
  isTold: flag,
  dissenters: list(text, memberCountMax),
  outcome: text,
});

export const doubtsCodec: Codec<readonly StoredDoubt[]> = list(
  record<StoredDoubt>({
    partitionId: whole,
    sinceIndex: whole,
    facts: doubtFacts,
    contradicted: list(text, memberCountMax),
  }),
  partitionIdMax,
);

export function factsOf({ settings }: Replicas, doubt: SuspectedDivergence): DoubtFacts {
  const { difference, index, isTold, dissenters, outcomes } = doubt;
  const outcome = outcomes.get(settings.nodeId) ?? '';
  return { difference, index, isTold, dissenters: [...dissenters], outcome };
}

/**
 * A stored doubt does not say whether it fences its replica, so each kind has a key of its own.
 */
const storageKeys = [
  { key: metaKeys.doubts, isFenced: true },
  { key: metaKeys.openDoubts, isFenced: false },
] as const;

/** Does nothing unless a stored doubt has changed. */
export function storeDoubts(replicas: Replicas): void {
  if (!replicas.outcomes.isUnstored) return;
  replicas.outcomes.isUnstored = false;
  for (const { key, isFenced } of storageKeys) {
    const stored = [...replicas.outcomes.suspectedPartitions].flatMap((partition) => {
      const outcomes = outcomesOf(partition);
      const doubt = must(outcomes.suspectedDivergence, 'only a replica with a doubt is listed');
      if (doubt.isFenced !== isFenced || !(isFenced || doubt.isKept)) return [];
      const contradicted = [...outcomes.contradicted].slice(-memberCountMax);
      const facts = factsOf(replicas, doubt);
      return { partitionId: partition.id, sinceIndex: doubt.sinceIndex, facts, contradicted };
    });
    storeMeta(replicas, key, encode(doubtsCodec, stored));
  }
  scheduleTurn(replicas);
}

/**
 * Loads the stored doubts at the start, so that a fenced replica stays fenced. @throws WAL_CORRUPT
 */
export function resumeDoubts(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  for (const { key, isFenced } of storageKeys) {
    const bytes = meta.get(key);
    if (bytes === undefined) continue;
    for (const stored of decodeMetadata('the doubts of replicas', () => decode(doubtsCodec, bytes)))
      resume(replicas, stored, isFenced);
  }
}

function resume(replicas: Replicas, stored: StoredDoubt, isFenced: boolean): void {
  const { partitionId, sinceIndex, contradicted } = stored;
  const { difference, index, isTold, dissenters, outcome } = stored.facts;
  const partition = replicas.partitions.get(partitionId);
  replicas.outcomes.isUnstored = true;
  if (partition === undefined || !hasOutcomes(partition) || partition.outcomes?.suspectedDivergence)
    return;
  const suspectedDivergence = {
    ...newDoubt(replicas, { difference, index, sinceIndex }),
    dissenters: new Set(dissenters),
    isTold,
    isFenced,
    isKept: !isFenced,
    isResumed: isFenced,
  };
  suspectedDivergence.outcomes.set(replicas.settings.nodeId, outcome);
  partition.outcomes = {
    ...newOutcomes(),
    contradicted: new Set(contradicted),
    suspectedDivergence,
  };
  replicas.outcomes.suspectedPartitions.add(partition);
}
