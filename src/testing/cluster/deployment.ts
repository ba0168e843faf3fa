// `checkDeployment` rehearses a rolling deployment on a test cluster: it replaces the state machine
// `from` by `to` as an administrator would, under the user's load, and compares the replicas after
// each step.
//
// Restarting the nodes with new code does not change the state yet. That happens at the switch, the
// log entry at which the replicas migrate to the new version. The option `holdVersions` holds the
// switch back. So the check first deploys with that option, then rolls back, and then deploys
// permanently. Builds (services bundled by `kommander freeze`) are also rolled back after the
// switch.
//
// Given a backup instead, `replay.ts` tries the new code on real data.

import { invalidOption, isKommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { MachineVersions, VersionObstacle } from '../../node/shared/api/versions.ts';
import type { MachineFactory } from '../../ports/state-machine.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { versionsOf } from '../../services/service/versions.ts';
import type { TestCluster, TestClusterOptions, TestNodeOptions } from './api.ts';
import type { ReplayReport } from './replay.ts';
import { testCluster } from './test-cluster.ts';
import type { BackupCheck } from './traffic.ts';

type DefinedMachine = MachineFactory & { readonly definition: object };

/** The argument of `checkDeployment`. */
export interface DeploymentCheck<From, To> {
  /** The machine that runs today, and the one to deploy. Both are results of `defineMachine`. */
  readonly from: From;
  readonly to: To;
  /**
   * Makes a few calls on a node, which runs `machine`. `count` differs in each call. Before a
   * switch it may throw MACHINE_VERSION; any other error fails the check.
   */
  load(node: KommanderNode, machine: From | To, count: number): Promise<unknown>;
  /** Checks the state at the end, on a node that runs `to`. */
  after?(node: KommanderNode): unknown;
  /** Further options of the cluster. The machine has its `name` there, or else `deployed`. */
  readonly cluster?: TestClusterOptions;
}

interface DeploymentRun<From, To> {
  readonly check: DeploymentCheck<From, To>;
  readonly cluster: TestCluster;
  /** What each node runs. */
  readonly machines: Map<string, From | To>;
  loadCount: number;
  isSwitched: boolean;
}

/** Calls of `load` on each node between two restarts. */
const loadsPerStep = 3;
/**
 * The switch is polled this many times, after a pause of so many milliseconds of the nodes' time.
 */
const switchPolls = { countMax: 600, pauseMs: 100 } as const;

/**
 * Migrates the states in a backup, runs its commands of the last 24 hours with `from` and with
 * `to`, and lists those whose results, refusals, events or timers differ.
 *
 * @throws INVALID_OPTION, BACKUP_CORRUPT, BACKUP_STORE_FAILED; an `Error` that names the partition
 *   in which a migration fails, or a replica would stop
 */
export function checkDeployment(check: BackupCheck): Promise<ReplayReport>;
/**
 * Deploys `to` over `from` under load: node by node with `holdVersions`, back to `from`, to `to`
 * without a hold, and through one more restart after the switch. If both are frozen builds and the
 * migrations allow it, it then rolls back to `from` and forward again. After every restart it
 * compares the replicas.
 *
 * @throws INVALID_OPTION; an `Error` that names the step at which replicas differ or stop, a
 *   command has a bug, a message fails without an answer, `load` fails, or the switch is blocked
 */
export function checkDeployment<From extends DefinedMachine, To extends DefinedMachine>(
  check: DeploymentCheck<From, To>,
): Promise<void>;
export async function checkDeployment(
  check: BackupCheck | DeploymentCheck<DefinedMachine, DefinedMachine>,
): Promise<ReplayReport | void> {
  for (const option of ['from', 'to'] as const)
    if (check?.[option]?.definition === undefined)
      throw invalidOption(option, 'must be a result of defineMachine');
  if (!('backup' in check)) return deploy(check);
  for (const option of Object.keys(check))
    if (!['from', 'to', 'backup', 'machine'].includes(option))
      throw invalidOption(option, 'has no use beside backup; omit it, or make two checks');
  if (!check.backup) throw invalidOption('backup', 'must be a destination, or { from, at, since }');
  const { replayBackup } = await import('./replay.ts');
  return replayBackup(check);
}

async function deploy<From extends DefinedMachine, To extends DefinedMachine>(
  check: DeploymentCheck<From, To>,
): Promise<void> {
  if (typeof check.load !== 'function') throw invalidOption('load', 'must be a function');
  const { from, to } = check;
  const cluster = await testCluster({ ...check.cluster, ...optionsFor(check, from) });
  const machines = new Map<string, From | To>(cluster.nodeIds.map((nodeId) => [nodeId, from]));
  const run: DeploymentRun<From, To> = {
    check,
    cluster,
    machines,
    loadCount: 0,
    isSwitched: false,
  };
  try {
    await step(run, 'before the deployment', async () => {});
    await rollingRestart(run, 'the deployment with holdVersions', to, await versionToHold(run));
    await rollingRestart(run, 'the rollback', from);
    await rollingRestart(run, 'the deployment', to);
    await step(run, 'at the switch', () => requireSwitch(run));
    await rollingRestart(run, 'a restart after the switch', to);
    if (hasBuilds(from) && hasBuilds(to)) await rollBackAndForward(run);
    await check.after?.(cluster.node());
  } finally {
    await cluster.close();
  }
}

async function rollBackAndForward(
  run: DeploymentRun<DefinedMachine, DefinedMachine>,
): Promise<void> {
  const { check } = run;
  if (!(await canStart(run, check.from))) return;
  run.isSwitched = false;
  await rollingRestart(run, 'the rollback after the switch', check.from);
  // A `migration` obstacle is tolerated here: pending timers of a command that `from` lacks block
  // the switch until an administrator discards them.
  await step(run, 'at the switch of the rollback', async () => {
    const obstacle = await awaitSwitch(run, check.from);
    if (obstacle !== undefined && obstacle.reason !== 'migration')
      throw new Error(obstacle.message);
  });
  run.isSwitched = false;
  await rollingRestart(run, 'the deployment after the rollback', check.to);
  await step(run, 'at the switch after the rollback', () => requireSwitch(run));
}

/** A node refuses to start with a build that cannot work on the state. */
async function canStart(
  { cluster, check }: DeploymentRun<DefinedMachine, DefinedMachine>,
  machine: DefinedMachine,
): Promise<boolean> {
  const { nodeId } = cluster.node();
  const isAccepted = await cluster.restart(nodeId, optionsFor(check, machine)).then(
    () => true,
    (error: unknown) => {
      if (isKommanderError(error, 'INVALID_OPTION')) return false;
      throw error;
    },
  );
  await cluster.restart(nodeId, optionsFor(check, check.to));
  await cluster.settle();
  return isAccepted;
}

function optionsFor(
  check: DeploymentCheck<DefinedMachine, DefinedMachine>,
  machine: DefinedMachine,
  heldVersion?: number,
): TestNodeOptions {
  const [{ cluster }, name] = [check, nameOf(check)];
  return {
    machines: { ...cluster?.machines, [name]: machine },
    holdVersions: {
      ...cluster?.holdVersions,
      ...(heldVersion !== undefined && { [name]: heldVersion }),
    },
  };
}

async function rollingRestart<From extends DefinedMachine, To extends DefinedMachine>(
  run: DeploymentRun<From, To>,
  title: string,
  machine: From | To,
  heldVersion?: number,
): Promise<void> {
  const { cluster, check, machines } = run;
  for (const nodeId of cluster.nodeIds)
    await step(run, `in ${title}, at node ${nodeId}`, async () => {
      const others = cluster.nodes.filter((node) => node.nodeId !== nodeId);
      const restarting = cluster.restart(nodeId, optionsFor(check, machine, heldVersion));
      await allEnded([restarting, ...others.map((node) => load(run, node))]);
      machines.set(nodeId, machine);
    });
}

/** Makes a change, puts load on all nodes, and checks the replicas. */
async function step<From extends DefinedMachine, To extends DefinedMachine>(
  run: DeploymentRun<From, To>,
  where: string,
  change: () => Promise<void>,
): Promise<void> {
  const { cluster } = run;
  try {
    await change();
    checkRunning(cluster);
    await allEnded(cluster.nodes.map((node) => load(run, node)));
    await cluster.settle();
    checkRunning(cluster);
    await checkEqual(cluster.node(), run.check);
  } catch (cause) {
    throw new Error(`the check has failed ${where}: ${messageOf(cause)}`, { cause });
  }
}

async function load<From, To>(run: DeploymentRun<From, To>, node: KommanderNode): Promise<void> {
  const machine = run.machines.get(node.nodeId) as From | To;
  for (let count = 0; count < loadsPerStep; count++) {
    try {
      await run.check.load(node, machine, run.loadCount++);
    } catch (error) {
      if (run.isSwitched || !isKommanderError(error, 'MACHINE_VERSION')) throw error;
    }
  }
}

/** As `Promise.all`, but nothing is left running when it rejects. */
async function allEnded(work: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(work);
  await Promise.all(work);
}

function checkRunning({ nodes }: TestCluster): void {
  for (const node of nodes) {
    const { stopped } = node.status().partitions.find((each) => each.machine && each.stopped) ?? {};
    if (stopped !== undefined) throw new Error(`on node ${node.nodeId}, ${stopped}`);
    const causes: readonly string[] = ['apply-bug', 'messages-failed'];
    const bug = node.report().findings.find(({ cause }) => causes.includes(cause));
    if (bug !== undefined) throw new Error([bug.summary, ...bug.evidence].join('; '));
  }
}

async function checkEqual(
  node: KommanderNode,
  check: DeploymentCheck<DefinedMachine, DefinedMachine>,
): Promise<void> {
  const name = nameOf(check);
  for (const { partitionId, machine } of node.partitionMap().partitions) {
    if (machine !== name) continue;
    const { outcome, partitions } = await node.verify(partitionId);
    if (outcome === 'equal') continue;
    if (outcome !== 'different')
      throw new Error(`the replicas could not be compared (${outcome}); see the option compare`);
    const at = partitions[0]?.path === undefined ? '' : ` at ${partitions[0].path}`;
    const advice = hasBuilds(check.to)
      ? 'build; run kommander freeze'
      : 'version, whose previous is the unchanged definition';
    throw new Error(
      `the replicas differ${at}. A change of what a command does needs a new ${advice}`,
    );
  }
}

async function requireSwitch(run: DeploymentRun<DefinedMachine, DefinedMachine>): Promise<void> {
  const obstacle = await awaitSwitch(run, run.check.to);
  if (obstacle !== undefined) throw new Error(obstacle.message);
}

/** @returns what blocks the switch to the machine that all nodes run, if anything does */
async function awaitSwitch(
  run: DeploymentRun<DefinedMachine, DefinedMachine>,
  machine: DefinedMachine,
): Promise<VersionObstacle | undefined> {
  let targetVersion = versionOf(machine);
  for (let count = 0; count < switchPolls.countMax; count++) {
    const { versions = [], heldBackBy = [], nodes = [] } = (await statusOf(run)) ?? {};
    // Only the cluster knows the number of a build.
    if (hasBuilds(machine)) targetVersion = Math.max(0, ...nodes.map((each) => each.newestVersion));
    run.isSwitched = versions.every(({ version }) => version === targetVersion);
    if (run.isSwitched) return undefined;
    const obstacle = heldBackBy.find(({ reason }) => reason !== 'unanswered' && reason !== 'down');
    if (obstacle !== undefined) return obstacle;
    await run.cluster.advance(switchPolls.pauseMs);
  }
  throw new Error(`the partitions have not switched to version ${targetVersion}`);
}

async function versionToHold(run: DeploymentRun<DefinedMachine, DefinedMachine>): Promise<number> {
  const { from } = run.check;
  const { nodes = [] } = (hasBuilds(from) ? await statusOf(run) : undefined) ?? {};
  return nodes[0]?.newestVersion ?? versionOf(from);
}

async function statusOf({
  cluster,
  check,
}: DeploymentRun<DefinedMachine, DefinedMachine>): Promise<MachineVersions | undefined> {
  const { machines = [] } = await cluster.node().upgradeStatus();
  return machines.find((each) => each.machine === nameOf(check));
}

function hasBuilds({ definition }: DefinedMachine): boolean {
  return versionsOf(definition as AnyDefinition).builds !== undefined;
}

function nameOf({ from, to }: DeploymentCheck<DefinedMachine, DefinedMachine>): string {
  const [old, next] = [from, to].map(({ definition }) => definition as { readonly name?: string });
  return old?.name ?? next?.name ?? 'deployed';
}

function versionOf({ definition }: DefinedMachine): number {
  return (definition as { readonly version?: number }).version ?? 1;
}
