// Checks the options of a node: ranges, defaults and relations between them. An invalid value causes an error that
// names the option and the valid values; nothing is corrected silently. `api.ts` documents each option.

import { isNodeId, nodeIdRule, parseEndpoint } from '../../base/endpoint.ts';
import { invalidOption } from '../../base/errors.ts';
import { ownGeneration } from '../../base/release.ts';
import { type KeyRouting, keyRoutings } from '../../cluster/hash-ranges.ts';
import { type MemberRole, memberRoles } from '../../cluster/member-plan.ts';
import { mapLimits } from '../../cluster/partition-map.ts';
import { memberCountMax } from '../../cluster/roster.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Discovery } from '../../ports/discovery.ts';
import type { MemoryGauge } from '../../ports/memory-gauge.ts';
import { guardedObserver, type Observer, silentObserver } from '../../ports/observer.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { priorityMax } from '../../raft/state.ts';
import { drawSeed } from '../../time/seed.ts';
import { systemClock } from '../../time/system-clock.ts';
import { guardedClock } from './adapters.ts';
import type { NodeListeners } from './api/node.ts';
import type { NodeOptions } from './api/options.ts';
import { eventNames } from './events.ts';
import { processGauge } from './memory/process-gauge.ts';

interface Bounds {
  readonly min: number;
  readonly max: number;
  readonly byDefault: number;
}

const kib = 1_024;
const mib = 1_048_576;

type NumericOption =
  | 'partitions'
  | 'replicationFactor'
  | 'bootstrapExpect'
  | 'joinTimeoutMs'
  | 'tickMs'
  | 'heartbeatTicks'
  | 'electionTicks'
  | 'electionPriority'
  | 'entryBytesMax'
  | 'appendBytesMax'
  | 'inflightMessagesMax'
  | 'inflightBytesMax'
  | 'uncommittedBytesMax'
  | 'queuedEntriesMax'
  | 'queuedBytesMax'
  | 'proposalTimeoutMs'
  | 'sessionMs'
  | 'sessionsMax'
  | 'holdGeneration'
  | 'trailingEntries'
  | 'trailingBytes'
  | 'snapshotSendsMax'
  | 'snapshotBytesPerSecond'
  | 'checkpointBytes'
  | 'checkpointEntries'
  | 'memoryBytesMax'
  | 'quotaBytes';

/** Whole numbers with inclusive limits and a default. */
const numericOptions: Readonly<Record<NumericOption, Bounds>> = {
  partitions: { min: 1, max: 65_535, byDefault: 1 },
  replicationFactor: { min: 0, max: memberCountMax, byDefault: 0 },
  bootstrapExpect: { min: 0, max: memberCountMax, byDefault: 0 },
  joinTimeoutMs: { min: 1, max: 2_147_483_647, byDefault: 600_000 },
  tickMs: { min: 5, max: 10_000, byDefault: 50 },
  heartbeatTicks: { min: 1, max: 1_000, byDefault: 1 },
  electionTicks: { min: 3, max: 10_000, byDefault: 20 },
  electionPriority: { min: 0, max: priorityMax, byDefault: priorityMax },
  entryBytesMax: { min: 1, max: 16 * mib, byDefault: mib + 4 * kib },
  appendBytesMax: { min: kib, max: 16 * mib, byDefault: mib },
  inflightMessagesMax: { min: 1, max: 10_000, byDefault: 64 },
  inflightBytesMax: { min: kib, max: 1_024 * mib, byDefault: 16 * mib },
  uncommittedBytesMax: { min: kib, max: 4_096 * mib, byDefault: 64 * mib },
  queuedEntriesMax: { min: 1, max: 10_000_000, byDefault: 65_536 },
  queuedBytesMax: { min: kib, max: 4_096 * mib, byDefault: 64 * mib },
  proposalTimeoutMs: { min: 1, max: 2_147_483_647, byDefault: 5_000 },
  sessionMs: { min: 100, max: 2_147_483_647, byDefault: 300_000 },
  sessionsMax: { min: 1, max: 1_000_000, byDefault: 100_000 },
  holdGeneration: { min: 1, max: ownGeneration, byDefault: ownGeneration },
  trailingEntries: { min: 0, max: 1_000_000_000, byDefault: 4_096 },
  trailingBytes: { min: 0, max: 1_048_576 * mib, byDefault: 64 * mib },
  snapshotSendsMax: { min: 1, max: 1_000, byDefault: 4 },
  snapshotBytesPerSecond: { min: 64 * kib, max: 1_048_576 * mib, byDefault: 64 * mib },
  checkpointBytes: { min: 0, max: 1_048_576 * mib, byDefault: 64 * mib },
  checkpointEntries: { min: 0, max: 1_000_000_000, byDefault: 250_000 },
  memoryBytesMax: { min: 0, max: 1_048_576 * mib, byDefault: 0 },
  quotaBytes: { min: 0, max: 1_048_576 * mib, byDefault: 0 },
};

const knownOptions: ReadonlySet<string> = new Set<keyof NodeOptions>([
  'nodeId',
  'listen',
  'advertise',
  'members',
  'join',
  'joinAs',
  'keyRouting',
  'balance',
  'zone',
  'labels',
  'wal',
  'transport',
  'discovery',
  'stateMachine',
  'worker',
  'clock',
  'seed',
  'logger',
  'listeners',
  'evidenceDirectory',
  'logOnlyCompaction',
  'snapshotsFrom',
  'memoryGuard',
  'memoryGauge',
  'compareReplicas',
  ...(Object.keys(numericOptions) as NumericOption[]),
]);

/** All first members, with their endpoints if the list contains them. */
export type FirstMembers = ReadonlyMap<NodeId, Endpoint | undefined>;

/** The options with all defaults filled in. */
export interface NodeSettings extends Readonly<Record<NumericOption, number>> {
  readonly nodeId: NodeId;
  readonly listen: Endpoint;
  readonly advertise: Endpoint | undefined;
  readonly members: FirstMembers | undefined;
  /** Where to look for a cluster, besides discovery; undefined on a node that neither joins nor forms one without a list. */
  readonly join: readonly Endpoint[] | undefined;
  readonly joinAs: MemberRole;
  /** Undefined: that of an existing cluster, or the default. */
  readonly keyRouting: KeyRouting | undefined;
  /** Undefined: on as soon as the cluster has a replication factor or a placement. */
  readonly balance: boolean | undefined;
  readonly zone: string | undefined;
  /** Ascending, each once. */
  readonly labels: readonly string[];
  /** Whether an existing cluster must have this number of partitions. Otherwise its number is taken. */
  readonly requiresPartitions: boolean;
  readonly stateMachine: ((partitionId: PartitionId) => StateMachine) | undefined;
  readonly clock: Clock;
  readonly seed: number;
  readonly logger: Observer;
  readonly listeners: NodeListeners;
  readonly evidenceDirectory: string | undefined;
  readonly logOnlyCompaction: 'slowest' | 'checkpoint';
  readonly snapshotsFrom: 'leader' | 'followers';
  readonly memoryGuard: boolean;
  readonly memoryGauge: MemoryGauge | undefined;
  readonly compareReplicas: boolean;
}

/** @throws INVALID_OPTION naming the option */
export function checkOptions(options: NodeOptions): NodeSettings {
  if (!isObject(options)) throw invalidOption('nodeId', 'is missing: pass an object of options');
  for (const name of Object.keys(options)) {
    if (!knownOptions.has(name)) {
      throw invalidOption(
        name,
        `is not an option; the options are ${[...knownOptions].sort().join(', ')}`,
      );
    }
  }
  const numbers = Object.fromEntries(
    Object.entries(numericOptions).map(([name, bounds]) => [
      name,
      checkNumber(name, options[name as NumericOption], bounds),
    ]),
  ) as Record<NumericOption, number>;
  numbers.trailingBytes = options.trailingBytes ?? trailingBytesFor(options, numbers);
  checkRelations(numbers);
  checkNodeId('nodeId', options.nodeId);
  const join = checkJoin(options, numbers.bootstrapExpect);
  const needsDiscovery = numbers.bootstrapExpect === 0 && (join?.length ?? 0) === 0;
  for (const name of ['wal', 'transport', 'discovery'] as const) {
    if (name === 'discovery' && options.discovery === undefined && !needsDiscovery) continue;
    if (!isObject(options[name])) throw invalidOption(name, 'is missing: pass an adapter');
    if (typeof options[name]?.open === 'function') continue;
    throw invalidOption(
      name,
      'is not an adapter: it has no open(); pass the adapter itself, not a promise',
    );
  }
  for (const name of ['stateMachine', 'logger'] as const) {
    checkFunction(name, options[name]);
  }
  if (options.clock !== undefined && !isObject(options.clock)) {
    throw invalidOption('clock', 'is not a clock; omit it to use the system clock');
  }
  if (options.worker !== undefined && options.worker !== false)
    throw invalidOption(
      'worker',
      options.worker === true
        ? 'works only with openNode, not in a simulation'
        : 'is neither true nor false',
    );
  const seed = options.seed ?? drawSeed();
  if (!Number.isSafeInteger(seed))
    throw invalidOption('seed', `is ${seed}; expected a safe integer`);
  const members = options.members === undefined ? undefined : checkMembers(options.members);
  if (members !== undefined && !members.has(options.nodeId)) {
    throw invalidOption('members', `does not list this node, "${options.nodeId}"`);
  }
  checkEndpoint('listen', options.listen, 0);
  if (options.advertise !== undefined) checkEndpoint('advertise', options.advertise, 1);
  const logger = guardedObserver(options.logger ?? silentObserver);
  return {
    ...numbers,
    nodeId: options.nodeId,
    listen: options.listen,
    advertise: options.advertise,
    members,
    join,
    joinAs: checkChoice(options, 'joinAs', memberRoles),
    keyRouting:
      options.keyRouting === undefined
        ? undefined
        : checkChoice(options, 'keyRouting', keyRoutings),
    ...checkPlacing(options),
    requiresPartitions: options.partitions !== undefined && numbers.bootstrapExpect === 0,
    stateMachine: options.stateMachine,
    clock: guardedClock(options.clock ?? systemClock, logger),
    seed,
    logger,
    listeners: options.listeners === undefined ? {} : checkListeners(options.listeners),
    evidenceDirectory: checkDirectory('evidenceDirectory', options.evidenceDirectory),
    logOnlyCompaction: checkChoice(options, 'logOnlyCompaction', ['slowest', 'checkpoint']),
    snapshotsFrom: checkChoice(options, 'snapshotsFrom', ['leader', 'followers']),
    memoryGuard: checkFlag(options, 'memoryGuard') ?? true,
    memoryGauge: checkGauge(options),
    compareReplicas: checkFlag(options, 'compareReplicas') ?? true,
  };
}

/** A clock of its own means a test or simulation, which the real memory would keep from being repeatable. */
function checkGauge({ memoryGauge, clock = systemClock }: NodeOptions): MemoryGauge | undefined {
  if (memoryGauge === undefined) return clock === systemClock ? processGauge() : undefined;
  if (typeof memoryGauge?.read === 'function') return memoryGauge;
  throw invalidOption(
    'memoryGauge',
    'is not an object with read(); omit it to measure the process',
  );
}

function checkFlag(
  options: NodeOptions,
  name: 'balance' | 'memoryGuard' | 'compareReplicas',
): boolean | undefined {
  const given = options[name];
  if (given === undefined || typeof given === 'boolean') return given;
  throw invalidOption(name, 'is neither true nor false');
}

/**
 * The default of `trailingBytes`: as much as is kept before a checkpoint. An explicit `trailingEntries` disables this
 * limit, so that it is exact.
 */
function trailingBytesFor(
  { trailingEntries }: NodeOptions,
  { checkpointBytes }: Readonly<Record<NumericOption, number>>,
): number {
  const { max, byDefault } = numericOptions.trailingBytes;
  if (trailingEntries !== undefined) return max;
  return checkpointBytes === 0 ? byDefault : checkpointBytes;
}

function checkJoin(options: NodeOptions, bootstrapExpect: number): readonly Endpoint[] | undefined {
  const { join, joinAs, members } = options;
  if (join === undefined && bootstrapExpect === 0) {
    if (joinAs === undefined) return undefined;
    throw invalidOption('joinAs', 'has no effect without the option join');
  }
  if (members !== undefined)
    throw invalidOption(
      'members',
      'cannot be combined with join or bootstrapExpect: a node is a listed first member, or looks for its cluster',
    );
  if (bootstrapExpect > 0 && (joinAs ?? 'voter') !== 'voter')
    throw invalidOption(
      'joinAs',
      `is '${joinAs}', but nodes that form a cluster vote; use join instead of bootstrapExpect`,
    );
  if (join === undefined || join === true) return [];
  if (!Array.isArray(join) || join.length > memberCountMax)
    throw invalidOption(
      'join',
      `is neither true nor a list of at most ${memberCountMax} endpoints, such as ['a.example:8001']`,
    );
  const endpoints = [...(join as readonly Endpoint[])];
  for (const endpoint of endpoints) checkEndpoint('join', endpoint, 1);
  return endpoints;
}

function checkPlacing(options: NodeOptions): Pick<NodeSettings, 'balance' | 'zone' | 'labels'> {
  const { zone, labels = [] } = options;
  const balance = checkFlag(options, 'balance');
  if (zone !== undefined && !isName(zone))
    throw invalidOption('zone', `is "${String(zone)}"; expected ${nodeIdRule}`);
  if (!areLabels(labels)) throw invalidOption('labels', `is not ${labelsRule}`);
  return { balance, zone, labels: labels.toSorted() };
}

export const labelsRule: string = `a list of up to ${mapLimits.labelsMax} different names, each of ${nodeIdRule}`;

export function areLabels(labels: unknown): boolean {
  if (!Array.isArray(labels) || labels.length > mapLimits.labelsMax) return false;
  return new Set(labels.filter(isName)).size === labels.length;
}

function isName(value: unknown): boolean {
  return typeof value === 'string' && isNodeId(value);
}

function checkRelations(numbers: Readonly<Record<NumericOption, number>>): void {
  if (numbers.electionTicks < 3 * numbers.heartbeatTicks) {
    const least = 3 * numbers.heartbeatTicks;
    throw invalidOption(
      'electionTicks',
      `is ${numbers.electionTicks}; with heartbeatTicks ${numbers.heartbeatTicks}, it must be at least ${least}`,
    );
  }
  for (const name of ['inflightBytesMax', 'uncommittedBytesMax'] as const) {
    if (numbers[name] < numbers.appendBytesMax) {
      throw invalidOption(
        name,
        `is ${numbers[name]}; expected at least appendBytesMax, which is ${numbers.appendBytesMax}`,
      );
    }
  }
  if (numbers.queuedBytesMax < numbers.entryBytesMax) {
    throw invalidOption(
      'queuedBytesMax',
      `is ${numbers.queuedBytesMax}; expected at least entryBytesMax, which is ${numbers.entryBytesMax}`,
    );
  }
}

function checkNumber(name: string, value: number | undefined, bounds: Bounds): number {
  if (value === undefined) return bounds.byDefault;
  if (!Number.isSafeInteger(value) || value < bounds.min || value > bounds.max) {
    throw invalidOption(
      name,
      `is ${value}; expected an integer from ${bounds.min} to ${bounds.max}`,
    );
  }
  return value;
}

/** @throws INVALID_OPTION */
export function checkMembers(members: NonNullable<NodeOptions['members']>): FirstMembers {
  if (!isObject(members)) {
    throw invalidOption(
      'members',
      'is neither a list of node ids nor an object with their endpoints',
    );
  }
  const checked = Array.isArray(members)
    ? checkIds(members)
    : checkEndpoints(members as Readonly<Record<NodeId, Endpoint>>);
  if (checked.size === 0) throw invalidOption('members', 'is empty; list every first member');
  if (checked.size > memberCountMax) {
    throw invalidOption(
      'members',
      `lists ${checked.size} nodes; a cluster has at most ${memberCountMax}`,
    );
  }
  return checked;
}

/**
 * The first members according to a discovery with a fixed list; empty for other discoveries. @throws INVALID_OPTION
 */
export function checkFixedNodes({ fixedNodes }: Discovery): FirstMembers {
  return fixedNodes === undefined ? new Map() : checkMembers(fixedNodes);
}

function checkIds(nodeIds: readonly NodeId[]): FirstMembers {
  const checked = new Map<NodeId, undefined>();
  for (const nodeId of nodeIds) {
    checkNodeId('members', nodeId);
    if (checked.has(nodeId)) throw invalidOption('members', `lists "${nodeId}" twice`);
    checked.set(nodeId, undefined);
  }
  return checked;
}

function checkEndpoints(members: Readonly<Record<NodeId, Endpoint>>): FirstMembers {
  const checked = new Map<NodeId, Endpoint>();
  const owners = new Map<Endpoint, NodeId>();
  for (const [nodeId, endpoint] of Object.entries(members)) {
    checkNodeId('members', nodeId);
    checkEndpoint('members', endpoint, 1);
    const owner = owners.get(endpoint);
    if (owner !== undefined) {
      throw invalidOption(
        'members',
        `gives "${owner}" and "${nodeId}" the same endpoint ${endpoint}`,
      );
    }
    owners.set(endpoint, nodeId);
    checked.set(nodeId, endpoint);
  }
  return checked;
}

function checkListeners(listeners: NodeListeners): NodeListeners {
  if (!isObject(listeners))
    throw invalidOption('listeners', 'is not an object of event names and functions');
  for (const [name, listener] of Object.entries(listeners)) {
    if (!eventNames.has(name)) {
      throw invalidOption(
        'listeners',
        `has the unknown event "${name}"; the events are ${[...eventNames].join(', ')}`,
      );
    }
    checkFunction('listeners', listener);
  }
  return listeners;
}

function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null;
}

function checkFunction(option: string, value: unknown): void {
  if (value === undefined || typeof value === 'function') return;
  throw invalidOption(option, 'is not a function');
}

/** Checks an option with a few valid strings; the first one is the default. */
function checkChoice<Name extends 'joinAs' | 'keyRouting' | 'logOnlyCompaction' | 'snapshotsFrom'>(
  options: NodeOptions,
  name: Name,
  choices: readonly [NodeSettings[Name], ...NodeSettings[Name][]],
): NodeSettings[Name] {
  const given = options[name] as NodeSettings[Name] | undefined;
  if (given === undefined) return choices[0];
  if (choices.includes(given)) return given;
  throw invalidOption(name, `is ${JSON.stringify(given)}; expected '${choices.join("' or '")}'`);
}

function checkDirectory(option: string, path: string | undefined): string | undefined {
  if (path === undefined || (typeof path === 'string' && path !== '')) return path;
  throw invalidOption(option, `is ${JSON.stringify(path)}; expected the path of a directory`);
}

function checkEndpoint(option: string, endpoint: Endpoint, portMin: 0 | 1): void {
  if (typeof endpoint !== 'string')
    throw invalidOption(option, `is ${endpoint}; expected host:port`);
  parseEndpoint(endpoint, { option, portMin });
}

function checkNodeId(option: string, nodeId: NodeId): void {
  if (isName(nodeId)) return;
  throw invalidOption(option, `has the node id "${nodeId}"; expected ${nodeIdRule}`);
}
