// Runs a model (`model.ts`) in a simulated cluster: makes its state machines, starts its clients
// and actors, and turns their errors into violations.

import { must } from '../../../../src/base/assert.ts';
import { isKommanderError } from '../../../../src/base/errors.ts';
import { sleep } from '../../../../src/base/sleep.ts';
import type { OldStore } from '../../../../src/offline/recovery/survivors.ts';
import type { CommittedEntry, StateMachine } from '../../../../src/ports/state-machine.ts';
import type { NodeId } from '../../../../src/ports/transport.ts';
import { checkNamedLogs } from '../../../../src/testing/simulation/checks/named-logs.ts';
import { type Clients, pause, think } from '../../../../src/testing/simulation/clients/clients.ts';
import { injectFault } from '../../../../src/testing/simulation/faults/faults.ts';
import { oneOf, randomStreamOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ProfileName } from '../../../../src/testing/simulation/plan/profiles.ts';
import { restartProcess } from '../../../../src/testing/simulation/processes/node-processes.ts';
import {
  asViolation,
  ViolationError,
} from '../../../../src/testing/simulation/records/violation.ts';
import { waitFor } from '../../../../src/testing/simulation/run/end-of-faults.ts';
import type { ModelOptions } from '../../../../src/testing/simulation/run/simulate.ts';
import {
  type ActiveModel,
  type NodeProcess,
  openProcesses,
  type Rush,
  type World,
} from '../../../../src/testing/simulation/world.ts';
import { type KeyValueSimulation, keyValueProof } from '../../key-value-proof.ts';
import {
  type Answer,
  type Model,
  type ModelClient,
  type ModelParts,
  type ModelProcess,
  type ModelRun,
  within,
} from './model.ts';
import { diskOf } from './survivors.ts';

/** The options of one run for `simulate`, and the model's counters, which that run fills. */
export interface ModelSimulation extends KeyValueSimulation, ModelOptions {
  readonly counts: Readonly<Record<string, number>>;
}

interface Stage {
  readonly world: World;
  readonly clients: Clients;
  readonly parts: ModelParts<StateMachine>;
  readonly processes: Map<NodeProcess, ModelProcess>;
  /** Partition and index of the entries that the model was told of. */
  readonly applied: Set<string>;
  clientCount: number;
}

const clientsMax = 8;

/** As `keyValueProof`, with a model. */
export function modelProof(
  model: Model,
  seed: number,
  profile: ProfileName,
  over: Partial<KeyValueSimulation> = {},
): ModelSimulation {
  const drawn = keyValueProof(seed, profile);
  const cluster = model.cluster?.(randomStreamOf(seed, 'model cluster'), profile, seed);
  const counts = Object.fromEntries(Object.keys(model.counters).map((name) => [name, 0]));
  return {
    ...keyValueProof(seed, profile, {
      clients: Math.min(drawn.clients ?? clientsMax, clientsMax),
      ...(drawn.machines === 'none' && !model.worksWithoutMachines ? { machines: 'inMemory' } : {}),
      ...cluster,
      ...over,
      settings: { ...drawn.settings, ...cluster?.settings, ...over.settings },
    }),
    counts,
    needsRealTurns: model.needsRealTurns === true,
    hasNamedLogs: model.hasNamedLogs === true,
    activeModel(world, clients) {
      const parts = model.begin(runOf(world, counts));
      if (parts.delayOf !== undefined) delayItems(world, parts.delayOf);
      const seen = { processes: new Map(), applied: new Set<string>(), clientCount: 0 };
      return activeModelOf({ world, clients, parts, ...seen });
    },
  };
}

/** Unlike a fault of a link, this can let calls and Raft's messages overtake each other. */
function delayItems(world: World, delayOf: NonNullable<ModelParts<StateMachine>['delayOf']>): void {
  const transport = world.network.transport.bind(world.network);
  world.network.transport = (from, clock) => {
    const inner = transport(from, clock);
    const send: typeof inner.send = (to, lane, frame) => {
      const items = frame.items.filter((item) => {
        const delayMs = world.isFinished ? 0 : delayOf(item, from, to);
        if (delayMs > 0 && delayMs < Infinity)
          clock.setTimer(delayMs, () => {
            // The node has sent the item in time, but the check of removed nodes would blame it.
            if (world.hosts.get(from)?.nodeProcess?.isRemoved !== true)
              inner.send(to, lane, { ...frame, items: [item] });
          });
        return delayMs === 0;
      });
      return inner.send(to, lane, { ...frame, items });
    };
    return { ...inner, send };
  };
}

function runOf(world: World, counts: Record<string, number>): ModelRun {
  return {
    settings: world.settings,
    random: randomStreamOf(world.settings.seed, 'model'),
    get isOver() {
      return world.isFinished;
    },
    nowMs: () => world.time.monotonicMs(),
    wallMs: () => world.time.wallMs(),
    get clocksRightSinceMs() {
      return world.clocksRightSinceMs;
    },
    get timeCorrectionCount() {
      return world.coverage.timeCorrected;
    },
    replaceDisk() {
      const atMs = world.time.monotonicMs();
      const random = randomStreamOf(world.settings.seed, `disk ${atMs}`);
      world.time.setTimer(0, () => injectFault(world, { number: 0, atMs, kind: 'wipe', random }));
    },
    diskOf: (nodeId) => world.hosts.get(nodeId)?.durableView,
    isLost: (nodeId) => world.hosts.get(nodeId)?.isLost === true,
    namedLog(partitionId) {
      const logs = must(world.namedLogs, 'the model has named logs');
      // A caller may learn of an entry before the end of the step that has committed it.
      for (const nodeProcess of world.activeProcesses)
        if (!nodeProcess.clock.isDead) checkNamedLogs(world, logs, nodeProcess);
      return logs.records.get(partitionId);
    },
    key: (number) => `key${number}`,
    sleep: (ms) => pause(world, ms),
    count(counter) {
      counts[counter] = (counts[counter] ?? 0) + 1;
    },
    check(holds, rule, what, partitionId) {
      if (!holds) world.violation ??= new ViolationError(rule, what(), partitionId);
    },
    note: (name, fields) => world.log.record(name, {}, fields),
  };
}

function activeModelOf(stage: Stage): ActiveModel {
  const { world, parts, processes } = stage;
  const actors = { busyCount: 0 };
  const stores: OldStore[] = [];
  const open = (): ModelProcess[] =>
    openProcesses(world).flatMap((nodeProcess) => processes.get(nodeProcess) ?? []);
  return {
    hasMachine: parts.stateMachine !== undefined,
    machine: (id, nodeId) =>
      observed(stage, parts.stateMachine?.(id, nodeId) ?? world.makeMachine(id)),
    isAltered: (machine) => parts.isAltered?.(machine) === true,
    stopsAll: parts.stopsAll,
    failsAt: parts.failsAt,
    nodeOptions: (nodeId) => parts.nodeOptions?.(nodeId) ?? {},
    dropsMachines: parts.dropsMachines === true,
    expectsRefusal: parts.expectsRefusal,
    keyOf: (entry) => must(parts.keyOf, 'a model has keyOf where partitions change')(entry),
    fixedIds: parts.fixedIds ?? [],
    checkTrial:
      parts.examine &&
      ((trial) => busy(world, stage.clients, () => parts.examine?.(trial, open()))),
    onDelivered: (entry) => tellOnce(stage, entry, undefined),
    start() {
      for (const nodeId of parts.survivorIds ?? [])
        world.time.setTimer(world.settings.durationMs - 1, () => {
          void busy(world, stage.clients, async () => stores.push(await diskOf(world, nodeId)));
        });
      if (parts.client === undefined) return;
      for (let count = 0; count < world.settings.clients; count++) void keepCalling(stage);
    },
    onOpened(nodeProcess) {
      const process = processOf(world, nodeProcess);
      processes.set(nodeProcess, process);
      void busy(world, actors, () => within(nodeProcess, async () => parts.actor?.(process)));
    },
    startBurst(rush) {
      for (let count = 0; count < rush.countMax; count++)
        void busy(world, stage.clients, () => parts.client?.(newClient(stage, rush)));
    },
    end: () => parts.end?.(),
    async finish() {
      await parts.recover?.(stores);
      void busy(world, actors, () => parts.finish?.(open()));
      await waitFor(world, actors, 'an actor or the last check of the model');
    },
  };
}

/** Replaces `apply` in the machine itself, because a model may rely on the machine's identity. */
function observed(stage: Stage, machine: StateMachine): StateMachine {
  const apply = machine.apply.bind(machine);
  function tell(entries: readonly CommittedEntry[], results: readonly unknown[] | void) {
    for (const [place, entry] of entries.entries()) tellOnce(stage, entry, results?.[place]);
    return results;
  }
  machine.apply = (entries) => {
    const outcome = apply(entries);
    if (outcome instanceof Promise) return outcome.then((results) => tell(entries, results));
    return tell(entries, outcome);
  };
  return machine;
}

function tellOnce({ parts, applied }: Stage, entry: CommittedEntry, result: unknown): void {
  const name = `${entry.partitionId} ${entry.index}`;
  if (!applied.has(name)) parts.applied?.(entry, result);
  applied.add(name);
}

function processOf(world: World, nodeProcess: NodeProcess): ModelProcess {
  const { clock, host, end } = nodeProcess;
  const leftMs = Math.max(0, world.settings.durationMs - world.time.monotonicMs());
  return {
    node: must(nodeProcess.node, 'the node is open'),
    clock,
    random: randomStreamOf(world.settings.seed, `actor ${host.nodeId} ${nodeProcess.number}`),
    end,
    over: new Promise((resolve) => world.time.setTimer(leftMs + 1, () => clock.input(resolve))),
    sleep: (ms) => sleep(clock, ms),
    async spend(ms) {
      clock.pause();
      await pause(world, ms);
      clock.resume();
      await sleep(clock, 1);
    },
    restart(delayMs) {
      world.time.setTimer(0, () => {
        if (host.nodeProcess === nodeProcess) restartProcess(world, nodeProcess, 'kill', delayMs);
      });
    },
    machine: (partitionId) => nodeProcess.machines.get(partitionId)?.inner,
  };
}

async function keepCalling(stage: Stage): Promise<void> {
  const { world, clients, parts } = stage;
  const client = newClient(stage, undefined);
  const thinkMs = oneOf(client.random, [20, 200, 500]);
  for (let count = 0; count < world.settings.operationsMax; count++) {
    await think(world, 1 + client.random.below(thinkMs));
    if (world.isFinished) return;
    await busy(world, clients, () => parts.client?.(client));
  }
}

function newClient(stage: Stage, rush: Rush | undefined): ModelClient {
  const { world, clients, processes } = stage;
  const id = stage.clientCount++;
  const random = randomStreamOf(world.settings.seed, `model client ${id}`);
  const home: NodeId = rush?.nodeId ?? oneOf(random, world.settings.nodeIds);
  return {
    id,
    random,
    rush,
    async call(work, patienceMs) {
      while (openProcesses(world).length === 0) await pause(world, world.settings.electionMs);
      const open = openProcesses(world);
      const isAtHome = rush !== undefined || random.below(2) === 0;
      const nodeProcess =
        open.find(({ host }) => isAtHome && host.nodeId === home) ?? oneOf(random, open);
      const process = must(processes.get(nodeProcess), 'the node is open');
      return new Promise((resolve) => {
        if (patienceMs !== undefined)
          world.time.setTimer(patienceMs, () => resolve({ kind: 'lost' }));
        void busy(world, clients, async () => {
          resolve(
            (await within(nodeProcess, () => answerOf(() => work(process)))) ?? { kind: 'lost' },
          );
        });
      });
    },
  };
}

export async function answerOf<Value>(work: () => Promise<Value>): Promise<Answer<Value>> {
  try {
    return { kind: 'done', value: await work() };
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'INVALID_ARGUMENT') throw error;
    return { kind: 'failed', error };
  }
}

/** Counts `work` while it runs. It never rejects. */
async function busy(
  world: World,
  group: { busyCount: number },
  work: () => unknown,
): Promise<void> {
  group.busyCount += 1;
  try {
    await work();
  } catch (error) {
    world.violation ??= asViolation(error);
  }
  group.busyCount -= 1;
}
