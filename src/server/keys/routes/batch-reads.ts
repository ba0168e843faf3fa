// The reads of a batch. The linearizable reads of a partition that this node leads share one
// `node.read`, and take their values straight from the state machine: a query for each key would
// cost twice as much.

import { must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import type { Operation } from '../../../client/protocol/batch.ts';
import type { PartitionId } from '../../../index.ts';
import { type KeyState, queryKey } from './calls.ts';
import type { ServedKeys } from './state.ts';

interface SharedRead {
  readonly keys: string[];
  /** Undefined if the keys must be read one by one. */
  readonly states: Promise<readonly KeyState[] | undefined>;
}

/**
 * Invariant: all keys are added in one synchronous run, so under one partition map, and before any
 * read is served.
 */
export type SharedReads = Map<PartitionId, SharedRead>;

export function lookUp(
  store: ServedKeys,
  reads: SharedReads,
  operation: Operation,
): Promise<KeyState> {
  const { node } = store;
  const { key, consistency = 'linearizable', maxStalenessMs } = operation;
  const partitionId = node.partitionOf(key);
  if (consistency !== 'linearizable' || maxStalenessMs !== undefined || !node.isLeader(partitionId))
    return queryKey(node, key, { consistency, maxStalenessMs });
  let read = reads.get(partitionId);
  if (read === undefined) {
    const keys: string[] = [];
    read = { keys, states: statesOf(store, key, keys) };
    reads.set(partitionId, read);
  }
  const at = read.keys.push(key) - 1;
  return read.states.then((states) => states?.[at] ?? queryKey(node, key, {}));
}

async function statesOf(
  store: ServedKeys,
  firstKey: string,
  keys: readonly string[],
): SharedRead['states'] {
  const { node, machines } = store;
  const ranges = store.leaders.ranges();
  try {
    return await node.route(firstKey).read((partitionId) => {
      // After a split, the route leads to the first key's partition, which may lack the other keys.
      if (store.leaders.ranges() !== ranges) return undefined;
      const machine = must(machines.get(partitionId), 'a replica has a state machine');
      return keys.map((key) => ({ partitionId, stored: machine.get(key) }));
    });
  } catch (error) {
    if (isKommanderError(error, 'NO_REPLICA')) return undefined;
    throw error;
  }
}
