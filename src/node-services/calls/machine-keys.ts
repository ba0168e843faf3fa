// Routes the keys of one state machine to the partitions that own them. A node may run several
// machines, each under its name in the option `machines`. They share one partition map, in which
// each has its own block of 2³² hashes, its hash space. `MachineKeys` hides that offset from its
// callers.
//
// The partitions of a named machine are created ("placed") after the node has opened. Until then it
// has no hash space, and its calls wait.

import { KommanderError } from '../../base/errors.ts';
import {
  type HashRange,
  hashEnd,
  hashOfKey,
  partitionOfHash,
  plainHashes,
  spaceOfHash,
} from '../../cluster/hash-ranges.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import type { Destination } from '../../node/api/index.ts';
import type { WriteArguments } from '../../node/replica/index.ts';
import { checkedKey } from '../../node/replica/index.ts';
import type { NodeSettings, Route, WaitOptions } from '../../node/shared/index.ts';
import { nameOfMachine, spaceOfName } from '../../node/shared/index.ts';
import type { ProposalInput, StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { instanceOf } from '../../services/machine.ts';
import { CallTime } from './call-time.ts';

/** A partition with its key hashes. A split or merge gives the range a new version. */
export interface MachineRange extends HashRange {
  readonly rangeVersion: number;
}

/** All hashes are as `hashOfKey` gives them. */
export interface MachineKeys {
  /**
   * Present if the node runs a build (bundled by `kommander freeze`) in place of the machine's own
   * definition.
   */
  readonly frozenDefinition?: AnyDefinition | undefined;
  /** Waits until the machine's partitions exist; undefined if they already do. */
  whenPartitionsExist(options?: WaitOptions): Promise<void> | undefined;
  /** Makes a call as soon as the partitions exist, with what is then left of its timeout. */
  callWhenPartitionsExist<Options extends WaitOptions | undefined, Result>(
    options: Options,
    call: (options: Options) => Promise<Result>,
  ): Promise<Result>;
  /**
   * The calls of a route wait for the partitions; until then its `partitionId` throws NO_LEADER.
   * @throws INVALID_ARGUMENT
   */
  route(key: string | Uint8Array): Route;
  routeAt(hash: number): Route;
  /** Undefined until the partitions exist. */
  destinationOf(key: string): Destination | undefined;
  /** @throws INVALID_ARGUMENT */
  hashOf(key: string | Uint8Array): number;
  /** Ascending, by the newest map that this node knows; empty until the partitions exist. */
  ranges(): readonly MachineRange[];
  hasPartitions(): boolean;
}

/** What this file needs of a node, which may run in another thread. */
export interface KeySource {
  readonly settings: NodeSettings;
  readonly map: () => PartitionMap;
  readonly machineOf: (partitionId: PartitionId) => StateMachine | undefined;
  /** @param hash in the hash space of its machine: space n has the hashes n × 2³² + hash */
  readonly routeAt: (hash: number) => Route;
  readonly awaitPartitions: (name: string, options: WaitOptions | undefined) => Promise<void>;
}

/** The function `keysOf` of a node. */
export function keysByMachine(source: KeySource): (machine: object) => MachineKeys {
  const keysCache = new Map<object, MachineKeys>();
  return (machine) => {
    const keys = keysCache.get(machine) ?? machineKeys(source, machine);
    keysCache.set(machine, keys);
    return keys;
  };
}

function machineKeys(source: KeySource, machine: object): MachineKeys {
  const { settings } = source;
  const name = nameOfMachine(settings, machine);
  if (name === undefined && !isStateMachine(source, machine)) throw unknownMachineError();
  const currentHashSpace = (): number | undefined =>
    name === undefined ? 0 : spaceOfName(settings, source.map(), name);
  const placedRoute = (hash: number): Route => {
    const space = currentHashSpace();
    if (space !== undefined) return source.routeAt(space * hashEnd + hash);
    throw new KommanderError(
      `the partitions of the machine "${name}" do not exist yet; any call to the machine waits for them`,
      { code: 'NO_LEADER' },
    );
  };
  const afterPlacing = async <Options extends WaitOptions | undefined, Result>(
    name: string,
    options: Options,
    call: (options: Options) => Promise<Result>,
  ): Promise<Result> => {
    const timing = { clock: settings.clock, attemptMs: settings.proposalTimeoutMs };
    const time = new CallTime(timing, options);
    await source.awaitPartitions(name, options);
    return await call(time.remainingOptions());
  };
  // Cached per partition map, which is immutable: a change replaces the object.
  let cachedSpace: { readonly map: PartitionMap; readonly space: number | undefined } | undefined;
  let cachedRanges:
    | { readonly map: PartitionMap; readonly ranges: readonly MachineRange[] }
    | undefined;
  const keys: MachineKeys = {
    frozenDefinition: settings.frozenMachines.get(machine)?.definition,
    hasPartitions: () => currentHashSpace() !== undefined,
    whenPartitionsExist: (options) =>
      name === undefined || keys.hasPartitions()
        ? undefined
        : source.awaitPartitions(name, options),
    callWhenPartitionsExist: (options, call) =>
      name === undefined || keys.hasPartitions()
        ? call(options)
        : afterPlacing(name, options, call),
    route: (key) => keys.routeAt(keys.hashOf(key)),
    routeAt: (hash) =>
      keys.hasPartitions() ? placedRoute(hash) : deferredRoute(keys, () => placedRoute(hash)),
    destinationOf(key) {
      const map = source.map();
      if (cachedSpace?.map !== map) cachedSpace = { map, space: currentHashSpace() };
      if (cachedSpace.space === undefined) return undefined;
      const hash = cachedSpace.space * hashEnd + hashOfKey(key, map.keyRouting);
      return { partitionId: partitionOfHash(map.ranges, hash), hash };
    },
    hashOf: (key) => hashOfKey(checkedKey(key), source.map().keyRouting),
    ranges() {
      const map = source.map();
      if (cachedRanges?.map !== map)
        cachedRanges = { map, ranges: rangesIn(map, currentHashSpace()) };
      return cachedRanges.ranges;
    },
  };
  return keys;
}

function rangesIn({ ranges, entries }: PartitionMap, space: number | undefined): MachineRange[] {
  return ranges
    .filter(({ fromHash }) => spaceOfHash(fromHash) === space)
    .map(({ partitionId, ...range }) => ({
      partitionId,
      ...plainHashes(range),
      rangeVersion: entries.get(partitionId)?.rangeVersion ?? 0,
    }));
}

/** Whether `machine` is the option `stateMachine`, or is wrapped by a function given there. */
function isStateMachine({ settings, map, machineOf }: KeySource, machine: object): boolean {
  if (settings.stateMachine === undefined) return false;
  if (machine === settings.stateMachine) return true;
  return instanceOf(machineOf(partitionOfHash(map().ranges, 0)))?.machine === machine;
}

function unknownMachineError(): KommanderError {
  return new KommanderError(
    'this node was not given the machine; pass the same result of defineMachine here and in the option machines. If its module is evaluated more than once, as in Next.js, open the node with sharedNode',
    { code: 'INVALID_ARGUMENT', details: { argument: 'machine' } },
  );
}

/** A route for a machine whose partitions do not exist yet. Its calls wait for them. */
function deferredRoute(keys: MachineKeys, route: () => Route): Route {
  // A caller may reuse its bytes as soon as the call has returned.
  const copyIfWaiting = <Data>(data: Data): Data =>
    data instanceof Uint8Array && !keys.hasPartitions() ? (new Uint8Array(data) as Data) : data;
  const replicate = async (...[first, second, third]: WriteArguments) => {
    if (!Array.isArray(first)) {
      const data = copyIfWaiting(second as Uint8Array);
      return await keys.callWhenPartitionsExist(third, (rest) =>
        route().replicate(first as string, data, rest),
      );
    }
    const entries = first.map((each?: ProposalInput) => ({
      ...each,
      data: copyIfWaiting(each?.data),
    }));
    return await keys.callWhenPartitionsExist(second as WaitOptions, (rest) =>
      route().replicate(entries as ProposalInput[], rest),
    );
  };
  return {
    get partitionId() {
      return route().partitionId;
    },
    replicate: replicate as Route['replicate'],
    read: (reader, options) =>
      keys.callWhenPartitionsExist(options, (rest) => route().read(reader, rest)),
    query(callerRequest, options) {
      const request = copyIfWaiting(callerRequest);
      return keys.callWhenPartitionsExist(options, (rest) => route().query(request, rest));
    },
  };
}
