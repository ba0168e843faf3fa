// Finds out whether each command in the feed of a typed handle was applied or refused: from this
// node's replica, or else from the leader's.

import { isKommanderError } from '../../base/errors.ts';
import type { KommanderNode, TypedEntry } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { noOutcomes, type Outcomes, wasRefused } from '../../services/commands/recent-outcomes.ts';
import type { CallAnswer, Instance } from '../../services/instance.ts';
import { encodeRequest } from '../../services/service/formats.ts';
import { dataCodec } from '../../services/table/data-codec.ts';

/** Log indexes for which a feed does not ask again, after a request has failed. */
const skippedCount = 256;

interface OutcomeSource {
  readonly node: KommanderNode;
  readonly partitionId: PartitionId;
  readonly instance: Instance<unknown> | undefined;
  readonly signal: AbortSignal | undefined;
}

/** The function is called with ascending indexes. */
export function outcomeFinder(
  source: OutcomeSource,
): (index: LogIndex) => Promise<TypedEntry<unknown>['outcome']> {
  let fetchedOutcomes = noOutcomes();
  return async (index) => {
    let isRefused = source.instance && wasRefused(source.instance.outcomes, index);
    if (isRefused === undefined && index >= fetchedOutcomes.endIndex)
      fetchedOutcomes = await fetchOutcomes(source, index);
    isRefused ??= wasRefused(fetchedOutcomes, index);
    if (isRefused === undefined) return 'unknown';
    return isRefused ? 'refused' : 'applied';
  };
}

async function fetchOutcomes(
  { node, partitionId, signal }: OutcomeSource,
  index: LogIndex,
): Promise<Outcomes> {
  const call = { name: '_outcomes', key: '', firstVersion: 1, lastVersion: 1, inputs: [index] };
  try {
    const options = { consistency: 'local', ...(signal && { signal }) } as const;
    const { answer } = await node.query(partitionId, encodeRequest(call, 0), options);
    return (dataCodec.decode(answer) as CallAnswer)[1] as Outcomes;
  } catch (error) {
    // The machine may have no queries, and the leader may be out of reach.
    if (!isKommanderError(error) || signal?.aborted) throw error;
    return { fromIndex: index + skippedCount, endIndex: index + skippedCount, refused: [] };
  }
}
