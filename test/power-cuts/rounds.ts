// Rounds of a cluster whose machines lose their power: load, a moment at which it fails, a start
// from what the disks have, and the check of what the nodes say then. The disks go on to the next
// round as they are.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { type Random, seededRandom } from '../../src/base/random.ts';
import { statusOf } from '../server/support.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { type Condition, until } from '../support/until.ts';
import { disagreements } from './agreement.ts';
import { Machine, type MachineOptions } from './machine.ts';
import { PowerSwitch } from './volumes.ts';
import { newWriters, type Writers } from './writers.ts';

/** When the power fails, and how that is said. */
const moments = {
  load: 'under load',
  start: 'during a start',
  checkpoint: 'at a checkpoint',
  snapshot: 'while a snapshot was received',
} as const;
type Moment = keyof typeof moments;
const momentNames = Object.keys(moments) as Moment[];

/** Milliseconds from the moment to the cut, at most. */
const delayMsMax: Readonly<Record<Moment, number>> = {
  load: 1,
  start: 200,
  checkpoint: 30,
  snapshot: 5,
};
/** Milliseconds that a moment is waited for; then the power fails without it. */
const momentMsMax = 120_000;
const nodeIds = ['a', 'b', 'c'] as const;

export interface Cluster {
  readonly machines: readonly Machine[];
  readonly writers: Writers;
  readonly random: Random;
  readonly tally: Tally;
}

export interface Tally {
  rounds: number;
  /** Times that the power failed, for one volume or for several at once. */
  cuts: number;
  /** Of these, for all at once. */
  cutsOfAll: number;
  /** How many of the cuts really met their moment. */
  readonly met: Record<Moment, number>;
}

/** What the seed decides of a round. */
interface Plan {
  readonly moment: Moment;
  /** Whose power fails. */
  readonly cut: readonly Machine[];
  readonly loadMs: number;
  /**
   * Milliseconds from the moment to the cut; during starts there are several, one start after the
   * other.
   */
  readonly delaysMs: readonly number[];
}

/**
 * Three machines with empty disks, none of them started.
 *
 * @throws Error this process may not mount volumes, or cannot cut their power
 */
export async function makeCluster(
  options: Pick<MachineOptions, 'directory' | 'engine' | 'isSyncLeftOut'> & {
    readonly isLarge: boolean;
  },
  random: Random,
): Promise<Cluster> {
  const ports = await freePorts(nodeIds.length * 2);
  const httpPorts = ports.slice(nodeIds.length);
  const members = nodeIds.map((id, at) => `${id}=127.0.0.1:${ports[at]}`).join(',');
  const machines: Machine[] = [];
  try {
    for (const [at, nodeId] of nodeIds.entries()) {
      const http = `127.0.0.1:${httpPorts[at]}`;
      machines.push(new Machine({ ...options, nodeId, members, http }));
    }
    // Nobody is there yet: it only shows whether this system can do it.
    using power = await PowerSwitch.of(machines.map(({ volume }) => volume));
    await power.cut([]);
    for (const machine of machines) machine.remount();
  } catch (error) {
    for (const machine of machines) machine.letGo();
    throw error;
  }
  const met = { load: 0, start: 0, checkpoint: 0, snapshot: 0 };
  const tally = { rounds: 0, cuts: 0, cutsOfAll: 0, met };
  // The writers draw as fast as they get answers: a stream of their own keeps the rounds those of
  // the seed.
  const writers = newWriters(seededRandom(random.below(2 ** 32)), httpPorts, options.isLarge);
  return { machines, writers, random, tally };
}

/**
 * The first start of all, in which the power fails once while the cluster forms.
 *
 * @throws Error a node does not start
 */
export async function formCluster(cluster: Cluster): Promise<void> {
  const { machines, random } = cluster;
  await cutDuringStart(cluster, machines, random.below(400));
  await startAll(machines, machines);
}

/**
 * One round of a cluster that runs, and runs again afterwards.
 *
 * @returns what happened, and what is wrong: a sentence each
 * @throws Error a node does not start, or the nodes do not come to agree
 */
export async function playRound(
  cluster: Cluster,
): Promise<{ readonly event: string; readonly problems: readonly string[] }> {
  const { machines, writers, tally } = cluster;
  const plan = draw(cluster);
  const { cut, moment } = plan;
  const isAllCut = cut.length === machines.length;
  const load = writers.start();
  await pause(plan.loadMs);
  const metCount = await cutAtMoment(cluster, plan);
  // Where some go on, the load does, too, until the others are back. Where none did, what is found
  // must be there permanently.
  if (isAllCut) await load.stop();
  await startAll(cut, machines);
  await load.stop();
  const urls = machines.map(({ url }) => url);
  const found = await disagreements(urls, writers.histories, isAllCut);
  tally.rounds += 1;
  const who = cut.map(({ nodeId }) => nodeId).join(', ');
  const times = plan.delaysMs.length;
  return {
    event: `${who} cut ${moments[moment]}, ${metCount} of ${times} times`,
    problems: [...writers.problems.splice(0), ...found],
  };
}

/** Writes what the nodes have said into `directory`. */
export function keepLogs({ machines }: Cluster, directory: string): void {
  for (const { nodeId, process } of machines) {
    writeFileSync(join(directory, `${nodeId}.log`), process.stderr);
  }
}

function draw({ random, machines }: Cluster): Plan {
  const moment = momentNames[random.below(momentNames.length)] ?? 'load';
  const first = random.below(machines.length);
  const order = [...machines.slice(first), ...machines.slice(0, first)];
  // Three times of five all of them.
  const cut = order.slice(0, [3, 3, 3, 2, 1][random.below(5)]);
  const cutCount = moment === 'start' ? 1 + random.below(3) : 1;
  const delaysMs = Array.from({ length: cutCount }, () => random.below(delayMsMax[moment]));
  return { moment, cut, loadMs: 200 + random.below(2_500), delaysMs };
}

async function startAll(stopped: readonly Machine[], all: readonly Machine[]): Promise<void> {
  for (const machine of stopped) machine.start();
  await allReady(all.map(({ process }) => process));
}

/** @returns how often the moment was met */
async function cutAtMoment(cluster: Cluster, plan: Plan): Promise<number> {
  const { moment, cut, delaysMs } = plan;
  const [delayMs = 0] = delaysMs;
  if (moment === 'load') return await cutPower(cluster, cut, 'load', async () => true);
  if (moment === 'checkpoint') {
    const before = new Set(cut.flatMap((machine) => machine.snapshots()));
    return await cutPower(cluster, cut, moment, async () => {
      const isMet = await meets(() =>
        hasSnapshot(cut, (name) => /-own\./.test(name) && !before.has(name)),
      );
      await pause(delayMs);
      return isMet;
    });
  }
  if (moment === 'snapshot') return await cutWhileReceiving(cluster, plan, delayMs);
  await cutPower(cluster, cut, 'load', async () => true);
  let metCount = 0;
  for (const each of delaysMs) metCount += await cutDuringStart(cluster, cut, each);
  return metCount;
}

async function cutDuringStart(
  cluster: Cluster,
  cut: readonly Machine[],
  delayMs: number,
): Promise<number> {
  for (const machine of cut) machine.start();
  return await cutPower(cluster, cut, 'start', async () => {
    await meets(async () => {
      await pause(10);
      return (await Promise.all(cut.map((machine) => machine.isUp()))).includes(true);
    });
    await pause(delayMs);
    return cut.some((machine) => !machine.hasOpened);
  });
}

/** The first machine is away until the others have compacted what it lacks. */
async function cutWhileReceiving(cluster: Cluster, plan: Plan, delayMs: number): Promise<number> {
  const [receiver] = plan.cut;
  if (receiver === undefined) throw new Error('a round cuts at least one');
  const known = (await statusOf(receiver.url))?.partitions ?? [];
  await receiver.kill();
  const others = cluster.machines.filter((machine) => machine !== receiver);
  await meets(async () => {
    await pause(100);
    const statuses = await Promise.all(others.map(({ url }) => statusOf(url)));
    return known.some(({ lastIndex }, at) =>
      statuses.every((status) => (status?.partitions[at]?.compactedIndex ?? 0) > lastIndex),
    );
  });
  receiver.start();
  return await cutPower(cluster, plan.cut, 'snapshot', async () => {
    const isReceiving = (): boolean =>
      hasSnapshot([receiver], (name) => /-c\w+\.draft$/.test(name));
    await meets(isReceiving);
    await pause(delayMs);
    return isReceiving();
  });
}

/**
 * Cuts the power of some machines when `moment` has come, which says whether it was met.
 *
 * @returns 1 if so
 */
async function cutPower(
  { machines, tally }: Cluster,
  cut: readonly Machine[],
  name: Moment,
  moment: () => Promise<boolean>,
): Promise<number> {
  using power = await PowerSwitch.of(cut.map(({ volume }) => volume));
  const isMet = await moment();
  await power.cut(cut.flatMap(({ processId }) => processId ?? []));
  await Promise.all(cut.map((machine) => machine.kill()));
  for (const machine of cut) machine.remount();
  tally.cuts += 1;
  if (cut.length === machines.length) tally.cutsOfAll += 1;
  if (isMet) tally.met[name] += 1;
  return isMet ? 1 : 0;
}

function hasSnapshot(machines: readonly Machine[], isMeant: (name: string) => boolean): boolean {
  return machines.some((machine) => machine.snapshots().some(isMeant));
}

/** Waits for a moment that may last milliseconds, or never come. @returns whether it came */
async function meets(isNow: Condition<boolean>): Promise<boolean> {
  const missed = AbortSignal.timeout(momentMsMax);
  await until(() => missed.aborted || isNow(), 1);
  return !missed.aborted;
}
