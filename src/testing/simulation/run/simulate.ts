// One simulated run from its seed to its verdict. Real nodes, with their log engines and wire
// codec, run under one virtual clock, while planned faults strike and clients do what the workload
// draws. The safety rules are checked after every step. At the end all faults heal, and liveness
// and the history are checked.
//
// The `World` holds the whole simulated cluster, and a violation is a broken rule. Two things are
// called a model: `options.model` is the sequential specification for the linearizability check,
// and `activeModel` is a test that takes part in the run with its own clients and checks.

import { must } from '../../../base/assert.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { staticDiscovery } from '../../../discovery/static.ts';
import { crashReportOf } from '../../../node/replica/crash-reports/crash-report.ts';
import type { CrashReport } from '../../../node/replica/crash-reports/crash-report-file.ts';
import { closeStores } from '../../../node/replica/machine-store/store-home.ts';
import { missingMethods } from '../../../node/replica/snapshots/range-machine.ts';
import { checkOptions } from '../../../node/shared/options.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { memoryNetwork } from '../../../transport/memory.ts';
import { memoryWal } from '../../../wal/memory.ts';
import {
  usualStepsPerTurn,
  type VirtualClock,
  virtualClockWithTurns,
} from '../../virtual-clock.ts';
import { keepVerifying } from '../checks/comparison.ts';
import { explainViolation } from '../checks/determinism.ts';
import { checkMaySend } from '../checks/fleet.ts';
import { checkHistory } from '../checks/history.ts';
import { checkOutcomes, checkRecording } from '../checks/outcome.ts';
import { checkUnfalsified } from '../checks/shortcuts.ts';
import { type Clients, newClients, runClient, sendBurst } from '../clients/clients.ts';
import { keyValueMachine } from '../clients/key-value-workload.ts';
import { startSpikes } from '../clients/spikes.ts';
import { streamAtFaultPoints } from '../clients/streams.ts';
import { injectFault, powerLossBehindSplit } from '../faults/faults.ts';
import { splitFounders } from '../faults/fleet-changes.ts';
import { runOperator } from '../faults/fleet-operator.ts';
import { startTwin } from '../faults/twin.ts';
import { type Coverage, newCoverage } from '../plan/coverage.ts';
import {
  type AnySimulationOptions,
  oneOf,
  randomStreamOf,
  type SimulatedWorkload,
  type SimulationOptions,
  type SimulationSettings,
  settingsOf,
} from '../plan/options.ts';
import { drawnDelayMs } from '../plan/regions.ts';
import { type PlannedFault, planFaults } from '../plan/schedule.ts';
import { type SimulatedDisk, simulatedDisk } from '../platform/disk.ts';
import { healthyLink, type LinkQuality, simulatedNetwork } from '../platform/network.ts';
import { segmentDisk } from '../platform/segment-disk.ts';
import { startProcess } from '../processes/node-processes.ts';
import { eventLog } from '../records/event-log.ts';
import { newFleet } from '../records/fleet.ts';
import { newNamedLogs } from '../records/named-logs.ts';
import { newRanges } from '../records/ranges.ts';
import { checkSent, newSafety } from '../records/safety.ts';
import { asViolation, type ViolationError } from '../records/violation.ts';
import {
  type ActiveModel,
  endpointAt,
  failRun,
  type Host,
  hostOf,
  newHost,
  openProcesses,
  raftOf,
  type World,
} from '../world.ts';
import { heal, run } from './end-of-faults.ts';
import { expectFailover } from './failover.ts';
import { expectProgressInChanges } from './loss-in-change.ts';
import { violationReport } from './report.ts';
import { checkAfterStep } from './step-checks.ts';

/** What has happened in one simulated run. It has passed if `violation` is undefined. */
export interface SimulationResult {
  readonly seed: number;
  /** Callbacks that were run: timers, deliveries, answers of disks. */
  readonly stepCount: number;
  /** Virtual milliseconds from the beginning to the end of the recovery. */
  readonly virtualMs: number;
  readonly operationCount: number;
  /** The number of planned faults. */
  readonly faultCount: number;
  /** The rule that was broken, if one was, and a report for people. */
  readonly violation: ViolationError | undefined;
  readonly report: string | undefined;
  /**
   * The last inputs of the replicas of the partition concerned, for `kommander replay`; empty
   * without a violation.
   */
  readonly evidence: readonly CrashReport[];
  readonly coverage: Coverage;
  /**
   * Whether the check of linearizability reached a verdict in time; undefined without a model or
   * after a violation.
   */
  readonly isHistoryChecked: boolean | undefined;
  /** Hash of all events of a recorded run. */
  readonly digest: string | undefined;
}

/** Further options for the library's own runs, such as those with an `ActiveModel`. */
export interface ModelOptions {
  /** After the planned faults, nodes are lost, and the others must go on without them. */
  readonly endsWithFailover?: boolean;
  readonly activeModel?: (world: World, clients: Clients) => ActiveModel;
  /** The model creates named logs, which are then checked, and hit by faults. */
  readonly hasNamedLogs?: boolean;
  /** The real event loop gets a turn after every step. */
  readonly needsRealTurns?: boolean;
}

/**
 * Runs one seed. Equal options give equal runs, whatever the host, the Node.js version or the
 * time of day.
 *
 * @throws INVALID_ARGUMENT an option is not valid. A broken rule is not thrown: it is in the
 *   result.
 */
export async function simulate<Input, Output, Machine extends StateMachine>(
  options: SimulationOptions<Input, Output, Machine>,
): Promise<SimulationResult> {
  // The cast is safe, because the simulator only passes the user's values on to the user's own
  // machines and model.
  return simulateAny(options as unknown as AnySimulationOptions);
}

async function simulateAny(
  options: AnySimulationOptions & ModelOptions,
): Promise<SimulationResult> {
  const settings = settingsOf(options);
  checkNodeSettings(settings);
  checkMachines(options, settings);
  const faults = planFaults(settings, options.onlyFaults);
  const clients = newClients();
  const world = newWorld(settings, options, clients);
  world.activeModel = options.activeModel?.(world, clients);
  const { workload } = options;
  let isHistoryChecked: boolean | undefined;
  try {
    await runFaultPhase(world, clients, { faults, workload });
    if (options.endsWithFailover) {
      await expectFailover(world);
      await expectProgressInChanges(world);
    }
    await heal(world, clients);
    checkRecording(world);
    const { model } = options;
    const isUnique = workload.isUnique === true && !world.activeModel?.hasMachine;
    checkOutcomes(world, clients, isUnique);
    if (model !== undefined) isHistoryChecked = checkHistory(world, clients, { model, isUnique });
  } catch (error) {
    world.violation ??= asViolation(error);
  }
  // A user's state machine may itself be at fault, for example by reading the real clock.
  // `explainViolation` checks that, even if the run has found nothing.
  const violation = world.isMachineTrusted
    ? world.violation
    : await explainViolation(world, clients.reads);
  const evidence = violation === undefined ? [] : evidenceFor(world, violation);
  for (const { nodeProcess } of world.hosts.values()) nodeProcess?.clock.kill();
  for (const home of world.storeHomes) void closeStores(home);
  world.activeModel?.end?.();
  return {
    seed: settings.seed,
    stepCount: world.stepCount,
    virtualMs: world.time.monotonicMs(),
    operationCount: clients.acknowledged.length + clients.readCount,
    faultCount: faults.length,
    violation,
    report: violation === undefined ? undefined : violationReport(world, violation),
    evidence,
    coverage: world.coverage,
    isHistoryChecked,
    digest: options.record === undefined ? undefined : world.log.digest(),
  };
}

function evidenceFor(world: World, { partitionId }: ViolationError): CrashReport[] {
  return openProcesses(world).flatMap(({ layers }) => {
    const partition =
      partitionId === undefined ? undefined : layers?.replicas.partitions.get(partitionId);
    if (layers === undefined || partition === undefined) return [];
    return [crashReportOf(layers.replicas, partition)];
  });
}

/**
 * Reports invalid node options as the caller's mistake, before they can look like a violation.
 * @throws INVALID_OPTION
 */
function checkNodeSettings({ nodeSettings, partitions }: SimulationSettings): void {
  const transport = memoryNetwork().transport();
  const discovery = staticDiscovery({ a: '10.0.0.1:8101' });
  const adapters = { wal: memoryWal(), transport, discovery };
  checkOptions({ nodeId: 'a', listen: '10.0.0.1:8101', partitions, ...adapters, ...nodeSettings });
}

/** @throws INVALID_ARGUMENT */
function checkMachines(
  options: AnySimulationOptions,
  { machines, hasRanges }: SimulationSettings,
): void {
  const missing = hasRanges
    ? missingMethods(machines === 'none' ? undefined : options.stateMachine(1))
    : '';
  if (missing !== '')
    throw invalidArgument(
      'stateMachine',
      `the faults of this simulation change the partitions, which needs state machines with ${missing}`,
    );
  if (machines !== 'onDisk' && machines !== 'mixed') return;
  const machine = options.stateMachine(1);
  if (machine.snapshot !== undefined && machine.restore !== undefined) return;
  throw invalidArgument(
    'machines',
    `the option machines of a simulation is ${machines}; then stateMachine makes machines with snapshot() and restore()`,
  );
}

/** Runs the part of the simulation in which clients work and faults strike. */
async function runFaultPhase(
  world: World,
  clients: Clients,
  parts: {
    readonly faults: readonly PlannedFault[];
    readonly workload: SimulatedWorkload<unknown, unknown>;
  },
): Promise<void> {
  const { time, settings } = world;
  for (const host of world.hosts.values()) startProcess(world, host);
  if (world.fleet !== undefined) {
    splitFounders(world);
    runOperator(world);
  }
  for (const fault of parts.faults) {
    time.setTimer(fault.atMs, () => {
      if (!world.isFinished) injectFault(world, fault);
    });
  }
  if (settings.profile.hasTwin) startTwin(world);
  world.activeModel?.start();
  // Makes the nodes compare their replicas now and then.
  keepVerifying(world);
  const clientCount = world.activeModel?.hasMachine ? 0 : settings.clients;
  for (let client = 0; client < clientCount; client++) {
    runClient(world, clients, parts.workload, client).catch(failRun(world));
  }
  // A model has callers of its own, and a limit on the operations must hold.
  if (world.activeModel === undefined && settings.operationsMax === Infinity) {
    streamAtFaultPoints(world);
    if (settings.profile.hasSpikes) startSpikes(world);
  }
  await run(world, settings.durationMs);
  // A trial (a long fault under which progress is checked) may need more time for its verdict.
  while (world.trial?.isVerdictPending) await run(world, settings.electionMs);
}

/** Each node draws its log engine, segments or RocksDB, so a cluster may mix them. */
function newDisk(seed: number, nodeId: NodeId, time: VirtualClock): SimulatedDisk {
  const random = randomStreamOf(seed, `disk ${nodeId}`);
  const isSegment = randomStreamOf(seed, `engine ${nodeId}`).below(2) === 0;
  if (isSegment) return segmentDisk({ random, name: nodeId });
  return simulatedDisk({ random, nowMs: () => time.monotonicMs(), name: nodeId });
}

/** Builds the world: the hosts, network and clock of the simulated cluster, and its records. */
function newWorld(
  settings: SimulationSettings,
  options: AnySimulationOptions & ModelOptions,
  clients: Clients,
): World {
  const { seed, nodeIds, profile } = settings;
  const coverage = newCoverage();
  const time = virtualClockWithTurns(
    { afterStep: () => checkAfterStep(world) },
    options.needsRealTurns ? 1 : usualStepsPerTurn,
  );
  const members = Object.fromEntries(nodeIds.map((nodeId, place) => [nodeId, endpointAt(place)]));
  // A fleet is a cluster whose nodes join, leave and move. At first, only its `firstNodes` run.
  const fleet = settings.hasMembershipChanges ? newFleet(settings) : undefined;
  const clockRandom = randomStreamOf(seed, 'clocks');
  const hosts = new Map<NodeId, Host>(
    nodeIds.map((nodeId, place) => [
      nodeId,
      newHost({
        nodeId,
        endpoint: endpointAt(place),
        isLost: fleet?.firstNodes.includes(nodeId) === false,
        replicaId: place + 1,
        disk: newDisk(seed, nodeId, time),
        wallOffsetMs: settings.hasClockFaults ? clockRandom.below(20_000) - 10_000 : 0,
        rate: settings.hasClockFaults ? 0.98 + clockRandom.unit() * 0.04 : 1,
      }),
    ]),
  );
  const nodeIdOf = (replicaId: ReplicaId): NodeId | undefined =>
    fleet === undefined ? nodeIds[(replicaId - 1) % memberCountMax] : fleet.owners.get(replicaId);
  const safety = newSafety({
    coverage,
    durableViewOf: (nodeId) => must(hosts.get(nodeId), 'every node has a seat').durableView,
    durableOf(replicaId) {
      if (fleet !== undefined) return [fleet.disks.get(replicaId) ?? []].flat();
      const host = hosts.get(nodeIdOf(replicaId) ?? '');
      if (host === undefined) return [];
      // An older image that has replaced the disk does not count towards a commit.
      const isPresent = host.replicaId === replicaId && host.expectedLoss !== 'outdated';
      const currentViews = isPresent ? [host.durableView] : [];
      const formerViews =
        host.durableBefore?.replicaId === replicaId ? [host.durableBefore.view] : [];
      return [...currentViews, ...formerViews];
    },
    isOutdated: (nodeId) => hosts.get(nodeId)?.expectedLoss === 'outdated',
    nodeIdOf,
  });
  const log = eventLog({
    nowMs: () => time.monotonicMs(),
    isRecording: options.record !== undefined,
    write: options.record?.write,
  });
  const baseQuality = drawQuality(settings, profile.noiseMax);
  const network = simulatedNetwork({
    time,
    random: randomStreamOf(seed, 'network'),
    coverage,
    distanceMsOf: (link) => drawnDelayMs(settings, link),
    onSend: (from, _to, frame) => {
      try {
        checkMaySend(hostOf(world, from));
        const { nodeProcess } = hostOf(world, from);
        checkSent(safety, from, frame, (id) => raftOf(nodeProcess, id));
        if (nodeProcess !== undefined) checkUnfalsified(nodeProcess, frame);
      } catch (error) {
        // If the violation were thrown, the sending node would treat it as its own failure.
        world.violation ??= asViolation(error);
      }
    },
    onArrive: log.isRecording
      ? (from, to, lane, frame) => {
          for (const item of frame.items) {
            const what = item.kind === 'raft' ? item.message.type : item.kind;
            const partition = 'partitionId' in item ? { partitionId: item.partitionId } : {};
            log.record('arrive', { nodeId: to, ...partition }, { from, lane, what });
          }
        }
      : undefined,
  });
  network.heal(baseQuality);
  const disturbance = randomStreamOf(seed, 'disturbance');
  const world: World = {
    settings,
    time,
    log,
    coverage,
    network,
    safety,
    hosts,
    members,
    fleet,
    ranges: settings.hasRanges ? newRanges(settings) : undefined,
    namedLogs: options.hasNamedLogs ? newNamedLogs() : undefined,
    parts: new Map(),
    activeModel: undefined,
    random: randomStreamOf(seed, 'world'),
    makeMachine: options.stateMachine,
    isMachineTrusted: options.stateMachine === keyValueMachine || settings.machines === 'none',
    invariant: options.invariant,
    baseQuality,
    wantedVoters: [],
    memberChanges: { busyCount: 0 },
    machineFaults: [],
    formerMembers: new Set(),
    alteredDigests: new Set(),
    crashAndIsolate: (apart) => {
      if (!world.isFinished) powerLossBehindSplit(world, disturbance, apart);
    },
    startBurst(burst) {
      world.activeModel?.startBurst(burst);
      if (!world.activeModel?.hasMachine) sendBurst(world, clients, options.workload, burst);
    },
    faultPointListeners: new Set(),
    activeProcesses: new Set(),
    storeHomes: [],
    nextLogicalTime: 1,
    idleUntilMs: 0,
    trial: undefined,
    clocksRightSinceMs: Number.NEGATIVE_INFINITY,
    isFinished: false,
    violation: undefined,
    stepCount: 0,
  };
  return world;
}

function drawQuality(settings: SimulationSettings, noiseMax: number): LinkQuality {
  const random = randomStreamOf(settings.seed, 'links');
  const chance = (): number => (random.below(2) === 0 ? 0 : random.below(noiseMax + 1));
  return {
    ...healthyLink,
    loss: chance(),
    copies: chance(),
    overtaking: chance(),
    spikes: Math.floor(chance() / 4),
    spikeMs: 2 * settings.electionMs,
    delayMs: oneOf(random, [0.1, 1, 5]),
    jitterMs: oneOf(random, [0.1, 1, 10]),
  };
}
