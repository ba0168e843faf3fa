// Reads a whole closed store and reports what it holds and where it is damaged. Nothing is written.

import { isKommanderError } from '../../base/errors.ts';
import { lossOfVote } from '../../node/control/joining/first-state.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { type StoreDamage, wholeDamage } from '../../wal/closed/store-reader.ts';
import { type StoreSurvey, surveyStore } from '../../wal/closed/store-survey.ts';
import { type BaseFacts, describeFacts, type NodeFacts } from '../inspection.ts';
import type { ClosedStore } from './engines.ts';
import { checkedBases, type StoredBases, withBasesNoted } from './snapshots.ts';

export interface WalReport {
  readonly survey: StoreSurvey;
  /** Undefined: the metadata of the node cannot be read, which `survey` lists as well. */
  readonly node: NodeFacts | undefined;
  /** What each readable base (the start of a partition's stored log) says about its state. */
  readonly states: ReadonlyMap<PartitionId, BaseFacts>;
}

/**
 * Reads and summarises the whole store. Invalid metadata, incomplete snapshots and missing votes
 * count as damage, too.
 */
export async function reportOf(
  store: ClosedStore,
  options: { readonly digest?: boolean; readonly progress?: (entryCount: number) => void } = {},
): Promise<WalReport> {
  const bases: StoredBases = new Map();
  const survey = await surveyStore(withBasesNoted(store.items(), bases), options);
  const { states, damages } = await checkedBases(store.path, bases);
  try {
    const node = describeFacts(survey.metadata);
    damages.push(...missingVotes(survey, node));
    return { survey: withDamages(survey, damages), node, states };
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    damages.push(wholeDamage(error.message, undefined));
    return { survey: withDamages(survey, damages), node: undefined, states };
  }
}

/**
 * Partitions of the node whose hard state is missing or older than their log. This detects the loss
 * of a whole file, which no checksum shows. It is reliable because a node stores a partition
 * together with the map that names it, and stores a term before or with its entries.
 */
function missingVotes(
  { partitions, damages }: StoreSurvey,
  { partitionIds }: NodeFacts,
): StoreDamage[] {
  const unboundedDamages = damages.filter(({ lost }) => lost === 'anything');
  const found = new Map(partitions.map((each) => [each.partitionId, each]));
  const missing: StoreDamage[] = [];
  for (const partitionId of partitionIds) {
    // Another damaged place may already explain the missing hard state.
    const isAlreadyReported = unboundedDamages.some(
      (each) => (each.partitionId ?? partitionId) === partitionId,
    );
    const what = lossOfVote(found.get(partitionId) ?? {});
    if (isAlreadyReported || what === undefined) continue;
    missing.push({ ...wholeDamage(what, undefined), partitionId });
  }
  return missing;
}

function withDamages(survey: StoreSurvey, more: readonly StoreDamage[]): StoreSurvey {
  const damages = [...survey.damages, ...more];
  return { ...survey, damages, damageCount: survey.damageCount + more.length };
}
