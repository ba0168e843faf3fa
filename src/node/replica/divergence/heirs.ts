// A split or merge moves state to another partition, the heir. A replica that was away may learn
// only afterwards that this state was wrong. So its heirs get the same doubt, which the comparison
// of their own digests then confirms or ends.

import type { Entry, LogIndex } from '../../../raft/types.ts';
import { rangeStepIn } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import { type Heir, newOutcomes } from '../state/outcomes.ts';
import { isRunning, type Partition } from '../state/partition.ts';
import { isWorse } from './divergence-rules.ts';
import { raiseDoubt, reviewDoubt } from './divergences.ts';
import { hasOutcomes, outcomesOf } from './outcome-history.ts';

/** Called when this node has applied an entry of a split or merge. */
export function noteHeir(replicas: Replicas, entry: Entry): void {
  const step = rangeStepIn(entry);
  const source = step && replicas.partitions.get(step.sourceId);
  if (step === undefined || source === undefined || !hasOutcomes(source)) return;
  if (step.kind === 'seal') return;
  source.outcomes ??= newOutcomes();
  const { heirs, lastIndex } = source.outcomes;
  const heir = { partitionId: step.targetId, version: step.version, lastIndex };
  source.outcomes.heirs = [
    ...heirs.filter(({ partitionId }) => replicas.partitions.has(partitionId)),
    heir,
  ];
  passDoubtTo(replicas, source, [heir]);
}

/** Called when a command after `afterIndex` has had another outcome on a peer. */
export function passDoubtOn(replicas: Replicas, source: Partition, afterIndex: LogIndex): void {
  const heirs = outcomesOf(source).heirs.filter(({ lastIndex }) => lastIndex > afterIndex);
  passDoubtTo(replicas, source, heirs);
}

function passDoubtTo(replicas: Replicas, source: Partition, firstHeirs: readonly Heir[]): void {
  const { suspectedDivergence: doubt, contradicted, harmless } = outcomesOf(source);
  if (doubt === undefined || !isWorse(doubt.difference, 'untold')) return;
  const { difference, index, isTold } = doubt;
  const heirs = new Set(firstHeirs);
  for (const { partitionId, version } of heirs) {
    const heir = replicas.partitions.get(partitionId);
    if (heir === undefined || !isRunning(heir)) continue;
    heir.outcomes ??= newOutcomes();
    const { outcomes } = heir;
    // The state may have moved on since.
    for (const next of outcomes.heirs) if (next.version > version) heirs.add(next);
    outcomes.harmless ??= harmless;
    // No rebuild may lose what a caller got from the source.
    for (const peer of contradicted) outcomes.contradicted.add(peer);
    for (const dissenter of doubt.dissenters)
      raiseDoubt(replicas, heir, { difference, index, isTold, dissenter });
    if (replicas.node.state === 'running') reviewDoubt(replicas, heir);
  }
}
