// The methods of a node that take a state machine in place of a partition's id, or beside a key, as
// in `node.splitPartition(wallet)` or `node.route(key, wallet)`. Each finds the machine's
// partitions (`MachineKeys`), and waits for them if they are not created yet
// (`callWhenPartitionsExist`). Without a machine, it calls the plain form of the method. They are
// the same for a node in this thread and for one in a worker thread.

import { must } from '../../base/assert.ts';
import { partitionRefused } from '../../cluster/map-commands.ts';
import type {
  KommanderNode,
  NodeSettings,
  PartitionChangeOptions,
  PlainMethods,
  SplitOptions,
} from '../../node/shared/index.ts';
import {
  badArgument,
  checkedHash,
  checkedOptions,
  nameOfMachine,
} from '../../node/shared/index.ts';
import type { MachineFactory } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { TypedMachine } from '../../services/machine.ts';
import { registeredMachine } from './machine-copies.ts';
import type { MachineKeys, MachineRange } from './machine-keys.ts';
import { type Owner, onlyPartition, typedPartition, typedRoute } from './typed-handles.ts';

type Key = string | Uint8Array;
type AnyMachine = TypedMachine<unknown, unknown, unknown>;

export function machineMethods(
  ownerOf: () => Owner,
  settings: NodeSettings,
  plain: PlainMethods,
): Pick<KommanderNode, 'partition' | 'partitionOf' | keyof PlainMethods> {
  // The caller may have a copy of the machine, from another evaluation of its module.
  const resolveMachine = <Machine>(machine: Machine): Machine =>
    registeredMachine(ownerOf(), machine);
  const keysOf = (machine: object): MachineKeys => ownerOf().keysOf(resolveMachine(machine));
  const route = (key: Key, requestedMachine?: MachineFactory): unknown => {
    if (typeof requestedMachine !== 'function') return plain.route(key);
    const machine = resolveMachine(requestedMachine);
    if (!('definition' in machine)) return keysOf(machine).route(key);
    // A machine that is not in the option `machines` has no name, and so no key ranges of its own.
    // Its key is routed as usual, and the partition that owns the key tells whether it runs the
    // machine.
    const isUnnamed =
      settings.machines.size === 0 ||
      (settings.stateMachine !== undefined && nameOfMachine(settings, machine) === undefined);
    const keys = isUnnamed ? undefined : keysOf(machine);
    return typedRoute(ownerOf(), (keys ?? plain).route(key), machine as AnyMachine, !isUnnamed);
  };
  return {
    route: route as KommanderNode['route'],
    partition: ((first: PartitionId | AnyMachine, machine: AnyMachine) =>
      typeof first === 'function'
        ? onlyPartition(ownerOf(), resolveMachine(first))
        : typedPartition(ownerOf(), first, resolveMachine(machine))) as KommanderNode['partition'],
    partitionOf: (key: Key, machine?: unknown) =>
      (typeof machine === 'function' ? keysOf(machine) : plain).route(key).partitionId,
    async splitPartition(first: PartitionId | MachineFactory, options?: SplitOptions) {
      if (typeof first !== 'function') return await plain.splitPartition(first, options);
      const keys = keysOf(first);
      return await keys.callWhenPartitionsExist(options, (rest) =>
        plain.splitPartition(rangeToSplit(keys, rest).partitionId, rest),
      );
    },
    async mergePartitions(
      first: PartitionId | MachineFactory,
      second?: PartitionId | SplitOptions,
      third?: PartitionChangeOptions,
    ) {
      if (typeof first !== 'function')
        return await plain.mergePartitions(first, second as PartitionId, third);
      const keys = keysOf(first);
      return await keys.callWhenPartitionsExist(second as SplitOptions | undefined, (rest) => {
        const [target, source] = rangesToMerge(keys, rest);
        return plain.mergePartitions(target.partitionId, source.partitionId, rest);
      });
    },
  };
}

/** The range that contains the option `at` (a key or hash), or else the widest. */
function rangeToSplit(keys: MachineKeys, options: SplitOptions | undefined): MachineRange {
  const hash = hashIn(keys, options);
  const ranges = keys.ranges().filter((range) => hash === undefined || containsHash(range, hash));
  return must(ranges.sort((a, b) => widthOf(b) - widthOf(a))[0], 'every hash has an owner');
}

/** The narrowest pair of adjacent ranges. With the option `at`, one of the two must contain it. */
function rangesToMerge(
  keys: MachineKeys,
  options: SplitOptions | undefined,
): readonly [MachineRange, MachineRange] {
  const hash = hashIn(keys, options);
  const ranges = keys.ranges();
  const [pair] = ranges
    .slice(1)
    .map((upper, at) => [ranges[at] as MachineRange, upper] as const)
    .filter((both) => hash === undefined || both.some((range) => containsHash(range, hash)))
    .sort(([a, b], [c, d]) => widthOf(a) + widthOf(b) - widthOf(c) - widthOf(d));
  if (pair !== undefined) return pair;
  throw partitionRefused(ranges[0]?.partitionId ?? 0, 'it is the only partition of its machine');
}

function hashIn(keys: MachineKeys, options: SplitOptions | undefined): number | undefined {
  const { at } = checkedOptions(options);
  if (at === undefined || typeof at === 'number') return checkedHash(at);
  if (typeof at !== 'string' && !(at instanceof Uint8Array)) throw badArgument('at', at);
  return keys.hashOf(at);
}

function containsHash({ fromHash, endHash }: MachineRange, hash: number): boolean {
  return fromHash <= hash && hash < endHash;
}

function widthOf({ fromHash, endHash }: MachineRange): number {
  return endHash - fromHash;
}
