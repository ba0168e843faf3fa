// The end of a simulated run: all faults end, and the cluster must converge and serve again, on
// every member.

import { inspect } from 'node:util';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { expectEqual, isCompared } from '../checks/comparison.ts';
import {
  checkEqualStates,
  checkStoredLog,
  membersOfPartition,
  waitUntilSettled,
} from '../checks/outcome.ts';
import type { Clients } from '../clients/clients.ts';
import { oneOf } from '../plan/options.ts';
import { healthyLink } from '../platform/network.ts';
import { startProcess } from '../processes/node-processes.ts';
import { ViolationError } from '../records/violation.ts';
import { type NodeProcess, openProcesses, partitionIds, type World } from '../world.ts';

/** Timeout of a new write or read at the end, in virtual milliseconds. */
const callTimeoutMs = 60_000;

/** Ends all faults: stopped nodes restart, and pending operations complete. */
export async function heal(world: World, clients: Clients): Promise<void> {
  world.isFinished = true;
  world.log.record('heal');
  world.trial?.heal();
  // Faults that end later restore this quality.
  world.baseQuality = healthyLink;
  world.machineFaults = [];
  world.network.heal(healthyLink);
  for (const host of world.hosts.values()) {
    host.disk.heal();
    host.nodeProcess?.clock.resume();
    if (host.nodeProcess !== undefined) world.activeProcesses.add(host.nodeProcess);
    startProcess(world, host);
  }
  // Wait for pending operations. Each ends at the latest when its client times out.
  await waitFor(world, clients, 'a client');
  await waitFor(world, world.memberChanges, 'a membership change');
  await waitUntilSettled(world);
  if (world.ranges?.hasPlacements) await checkBalancer(world);
  await world.activeModel?.finish();
  await checkServesCalls(world);
  await waitUntilSettled(world);
  await checkEqualStates(world);
  await checkCompared(world);
  await checkLogs(world);
  await checkSpace(world);
}

/** Gives each log store up to ten seconds without writes to free its space. */
async function checkSpace(world: World): Promise<void> {
  for (const { host } of openProcesses(world)) {
    for (let waitedMs = 0; ; waitedMs += 1_000) {
      const excessBytes = (await host.disk.excessBytes?.()) ?? 0;
      if (excessBytes === 0) break;
      if (waitedMs === 10_000)
        throw new ViolationError(
          'The files of a log store follow its live log',
          `those of ${host.nodeId} exceed their bound by ${excessBytes} bytes`,
        );
      await run(world, 1_000);
    }
  }
}

/** Lets time pass. @throws ViolationError */
export async function run(world: World, ms: number): Promise<void> {
  await world.time.run(ms);
  if (world.violation !== undefined) throw world.violation;
}

/** Lets up to 100 seconds pass, until nobody of `group` is busy. @throws ViolationError */
export async function waitFor(
  world: World,
  group: { readonly busyCount: number },
  who: string,
): Promise<void> {
  for (let i = 0; group.busyCount > 0; i++) {
    if (i > 1_000) throw new ViolationError('Every caller gets an answer', `${who} still waits`);
    await run(world, 100);
  }
}

/**
 * Checks that the balancer finishes and reports so. It is then paused, because the last checks need
 * stable members.
 */
async function checkBalancer(world: World): Promise<void> {
  const calls = [
    (node: KommanderNode) => node.setBalance({ paused: false }),
    async (node: KommanderNode) => {
      const report = await node.explainBalance({ timeoutMs: callTimeoutMs });
      if (report.state !== 'balanced') throw new Error(JSON.stringify(report));
    },
    (node: KommanderNode) => node.setBalance({ paused: true }),
  ];
  for (const call of calls) {
    const problem = await retryUntilSuccess(world, oneOf(world.random, openProcesses(world)), call);
    if (problem !== undefined)
      throw new ViolationError('Liveness: the balancer of a healed cluster comes to rest', problem);
    await waitUntilSettled(world);
  }
}

/** The partitions that are called at the end: of very many, the first and the last ones. */
function sampledIds(world: World): PartitionId[] {
  const ids = partitionIds(world);
  return ids.length <= 64 ? ids : [...ids.slice(0, 4), ...ids.slice(-8)];
}

/**
 * Checks that every member serves writes and reads. The write is a checkpoint, which works with
 * every state machine.
 */
async function checkServesCalls(world: World): Promise<void> {
  for (const partitionId of [0, ...sampledIds(world)]) {
    for (const nodeProcess of membersOfPartition(world, partitionId)) {
      const calls = {
        'takes new writes': (node: KommanderNode) =>
          node.checkpoint(partitionId, { timeoutMs: callTimeoutMs }),
        'answers linearizable reads': (node: KommanderNode) =>
          node.read(partitionId, { timeoutMs: callTimeoutMs }),
      };
      for (const [what, call] of Object.entries(calls)) {
        const problem = await retryUntilSuccess(world, nodeProcess, call);
        if (problem === undefined) continue;
        throw new ViolationError(
          `Liveness: a healed cluster ${what}, on every member`,
          `${nodeProcess.host.nodeId} did not within ${callTimeoutMs} ms: ${problem}`,
          partitionId,
        );
      }
    }
  }
}

async function checkCompared(world: World): Promise<void> {
  for (const partitionId of sampledIds(world)) {
    const members = membersOfPartition(world, partitionId);
    const nodeProcess = members.find((each) => isCompared(world, each));
    if (nodeProcess === undefined) continue;
    const problem = await retryUntilSuccess(world, nodeProcess, (node) =>
      expectEqual(node, partitionId, members),
    );
    if (problem !== undefined)
      throw new ViolationError(
        'Liveness: a healed cluster compares all its replicas, and finds them equal',
        problem,
        partitionId,
      );
  }
}

/** Reads every member's stored log, as a restart would. */
async function checkLogs(world: World): Promise<void> {
  for (const partitionId of sampledIds(world)) {
    for (const nodeProcess of membersOfPartition(world, partitionId)) {
      const endMs = world.time.monotonicMs() + callTimeoutMs;
      const outcome = await outcomeOf(world, { nodeProcess, endMs }, () =>
        checkStoredLog(world, nodeProcess, partitionId),
      );
      if (outcome?.status === 'rejected') throw outcome.reason;
      if (outcome !== undefined) continue;
      throw new ViolationError(
        'Liveness: a healed node reads its log',
        `${nodeProcess.host.nodeId} did not within ${callTimeoutMs} ms`,
        partitionId,
      );
    }
  }
}

/**
 * Repeats the call until it succeeds.
 * @returns the last problem, if it has not succeeded in time
 */
async function retryUntilSuccess(
  world: World,
  nodeProcess: NodeProcess,
  call: (node: KommanderNode) => Promise<unknown>,
): Promise<string | undefined> {
  const endMs = world.time.monotonicMs() + callTimeoutMs;
  const { node } = nodeProcess;
  let problem = 'no answer';
  while (world.time.monotonicMs() < endMs && node !== undefined) {
    const outcome = await outcomeOf(world, { nodeProcess, endMs }, () => call(node));
    if (outcome === undefined) break;
    if (outcome.status === 'fulfilled') return undefined;
    // Even now a write may fail, if a snapshot replaces its entry on a replica that was behind.
    problem = outcome.reason instanceof Error ? outcome.reason.message : inspect(outcome.reason);
    await run(world, 100);
  }
  return problem;
}

/**
 * Runs `work` in a process, and lets time pass.
 * @returns undefined if `work` has not ended by `endMs`
 */
async function outcomeOf(
  world: World,
  { nodeProcess, endMs }: { readonly nodeProcess: NodeProcess; readonly endMs: number },
  work: () => Promise<unknown>,
): Promise<PromiseSettledResult<unknown> | undefined> {
  const outcomes: PromiseSettledResult<unknown>[] = [];
  nodeProcess.clock.input(
    () => void Promise.allSettled([work()]).then((all) => outcomes.push(...all)),
  );
  while (outcomes.length === 0 && world.time.monotonicMs() < endMs) await run(world, 5);
  return outcomes[0];
}
