// The keys of one machine: which partitions own them, and the routes to them.

import { KommanderError } from '../../../base/errors.ts';
import { type HashRange, hashOfKey, partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { instanceOf } from '../../../typed/machine.ts';
import { checkedKey } from '../../replica/index.ts';
import type { NodeSettings, Route, WaitOptions } from '../../shared/index.ts';

export interface MachineRange extends HashRange {
  readonly rangeVersion: number;
}

/** All hashes are as `hashOfKey` gives them. */
export interface MachineKeys {
  /** Undefined if the machine's partitions exist. Until they do, the routes cannot be used. */
  whenPlaced(options?: WaitOptions): Promise<void> | undefined;
  /** @throws INVALID_ARGUMENT */
  route(key: string | Uint8Array): Route;
  routeAt(hash: number): Route;
  /** @throws INVALID_ARGUMENT */
  hashOf(key: string | Uint8Array): number;
  /** Ascending, by the newest map that this node knows. */
  ranges(): readonly MachineRange[];
}

/** What is needed of a node, whose host may be in another thread. */
export interface KeySource {
  readonly settings: NodeSettings;
  readonly map: () => PartitionMap;
  readonly machineOf: (partitionId: PartitionId) => StateMachine | undefined;
  readonly routeAt: (hash: number) => Route;
}

/** @throws INVALID_ARGUMENT this node was not given the machine */
export function machineKeys(source: KeySource, machine: object): MachineKeys {
  const isGiven =
    machine === source.settings.stateMachine ||
    instanceOf(source.machineOf(partitionOfHash(source.map().ranges, 0)))?.machine === machine;
  if (!isGiven) throw notGiven();
  const hashOf = (key: unknown): number => hashOfKey(checkedKey(key), source.map().keyRouting);
  return {
    whenPlaced: () => undefined,
    route: (key) => source.routeAt(hashOf(key)),
    routeAt: source.routeAt,
    hashOf,
    ranges() {
      const { ranges, entries } = source.map();
      return ranges.map((range) => ({
        ...range,
        rangeVersion: entries.get(range.partitionId)?.rangeVersion ?? 0,
      }));
    },
  };
}

function notGiven(): KommanderError {
  return new KommanderError(
    'this node was not given the machine; pass the same result of defineMachine here and in the option machines',
    { code: 'INVALID_ARGUMENT', details: { argument: 'machine' } },
  );
}
