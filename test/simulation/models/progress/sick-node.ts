// The rules of progress while one node is sick and every partition has a healthy quorum. Healthy
// nodes serve their callers. The sick node answers its own callers, leaves no feed or watch silent,
// and takes no lock or job that it cannot hand over.

import type { PartitionId } from '../../../../src/ports/wal.ts';
import { openRecipes, type Recipes } from '../../../../src/recipes/recipes.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { SicknessView } from '../../../../src/testing/simulation/records/trial.ts';
import type { ModelProcess } from '../support/model.ts';
import { boundMs, inside, type ProgressRun, put } from './calls.ts';

interface Party extends ModelProcess {
  readonly recipes: Recipes;
}

interface Ward {
  readonly run: ProgressRun;
  readonly trial: SicknessView;
  readonly partitionId: PartitionId;
  readonly sick: Party;
  readonly healthy: Party;
  /** The name of the map, the queue and the lock of this trial. */
  readonly name: string;
  /** Aborted when the rules have been judged. */
  readonly signal: AbortSignal;
}

/** @param partitionId runs the recipes of this trial, and nothing else */
export async function examineSickNode(
  run: ProgressRun,
  { trial, partitionId }: { readonly trial: SicknessView; readonly partitionId: PartitionId },
  processes: readonly ModelProcess[],
): Promise<void> {
  const patient = processes.find(({ node }) => node.nodeId === trial.nodeId);
  const others = processes.filter(
    (each) => each !== patient && trial.isHealthySince(each.node.nodeId, run.nowMs()),
  );
  if (patient === undefined || others.length === 0) return;
  const partyOf = (process: ModelProcess): Party => ({
    ...process,
    recipes: openRecipes(process.node, { partitionId, clock: process.clock }),
  });
  const [sick, healthy] = [partyOf(patient), partyOf(oneOf(run.random, others))];
  const ending = new AbortController();
  const name = `trial ${run.nowMs()}`;
  const ward: Ward = { run, trial, partitionId, sick, healthy, name, signal: ending.signal };
  const followers = await prepare(ward);
  if (followers !== undefined && trial.isActive) {
    trial.inject();
    const callers = [...others.map((each) => checkServed(ward, each)), checkAnswered(ward)];
    const judged = Promise.all([checkFollowers(ward, followers), checkNotTaken(ward)]);
    await Promise.all([...callers, judged.finally(() => ending.abort())]);
  }
  ending.abort();
  await Promise.all([sick, healthy].map((each) => inside(each, () => each.recipes.close())));
}

/** A feed or watch of the sick node. */
interface Follower {
  readonly what: string;
  /** It has delivered the change that was made during the sickness, or has failed. */
  hasSpoken: boolean;
}

/** Pushes an item, and begins a feed and a watch. @returns undefined if the push fails */
async function prepare(ward: Ward): Promise<Follower[] | undefined> {
  const { run, healthy, name } = ward;
  const limits = { timeoutMs: boundMs(run) };
  const id = await inside(healthy, () => healthy.recipes.queue(name).push('item', limits));
  if (id === undefined) return undefined;
  const followers = await follow(ward, 'that began before');
  await run.sleep(run.settings.electionMs);
  return followers;
}

async function follow(ward: Ward, when: string): Promise<Follower[]> {
  const { run, sick, healthy, partitionId, name, signal } = ward;
  const limits = { timeoutMs: boundMs(run) };
  const read = await inside(healthy, () => healthy.node.read(partitionId, limits));
  if (read === undefined) return [];
  const consumers = {
    async feed() {
      for await (const { data } of sick.node.entries(partitionId, { from: read.index + 1, signal }))
        if (Buffer.from(data).includes(`news of ${name}`)) return;
    },
    async watch() {
      for await (const _change of sick.recipes.map(name).watch({ signal })) return;
    },
  };
  return Object.entries(consumers).map(([kind, consume]) => {
    const follower = { what: `a ${kind} ${when}`, hasSpoken: false };
    const spoken = (): void => {
      follower.hasSpoken = true;
    };
    inside(sick, consume).then(spoken, spoken);
    return follower;
  });
}

async function checkFollowers(ward: Ward, earlier: readonly Follower[]): Promise<void> {
  const { run, trial, healthy, name, partitionId } = ward;
  await pass(ward, run.random.below(boundMs(run) / 3));
  const followers = [...earlier, ...(await follow(ward, 'that began meanwhile'))];
  const limits = { timeoutMs: boundMs(run) };
  const write = () => healthy.recipes.map(name).set('key', `news of ${name}`, limits);
  if ((await inside(healthy, write)) === undefined) return;
  const writtenMs = run.nowMs();
  const isDue = (): boolean => {
    const sinceMs = run.nowMs() - boundMs(run);
    const isLate = sinceMs >= writtenMs && trial.isHealthySince(trial.nodeId, sinceMs);
    return isLate || followers.every(({ hasSpoken }) => hasSpoken);
  };
  await pass(ward, 2 * boundMs(run), isDue);
  if (!trial.isActive || !isDue()) return;
  for (const { what, hasSpoken } of followers) {
    run.count('followed');
    run.check(
      hasSpoken,
      'A feed or watch of a sick node delivers or fails',
      () => `on ${trial.nodeId}, ${what} is silent ${boundMs(run)} ms after a write`,
      partitionId,
    );
  }
}

/** A node cannot know of its sickness at once, so its workers begin later. */
async function checkNotTaken(ward: Ward): Promise<void> {
  const { run, trial, sick, healthy, name, signal, partitionId } = ward;
  const struckMs = run.nowMs();
  await pass(ward, boundMs(run) / 2);
  const wasFull = sick.node.status().diskFull;
  // No lease expires within the trial, so a lease that was taken in vain stays visible.
  const lease = { leaseMs: 60_000 };
  const got = new Set<string>();
  const take = async (what: string, work: () => Promise<unknown>): Promise<void> => {
    if ((await inside(sick, work).catch(() => undefined)) !== undefined) got.add(what);
  };
  void take('job', () => sick.recipes.queue(name, lease).take({ signal }));
  void take('lock', () => sick.recipes.lock(name, lease).acquire({ signal }));
  await pass(ward, boundMs(run) / 4);
  const limits = { timeoutMs: boundMs(run) };
  const taken = await inside(healthy, async () => ({
    job: (await healthy.recipes.queue(name).size(limits)).taken > 0,
    lock: (await healthy.recipes.lock(name).holder(limits)) !== undefined,
  }));
  const takenNames = Object.entries(taken ?? {}).flatMap(([what, is]) => (is ? what : []));
  await pass(ward, boundMs(run), () => takenNames.every((what) => got.has(what)));
  if (taken === undefined || !trial.isHealthySince(trial.nodeId, struckMs)) return;
  // The log may have had room in its segment until the workers wrote, so the node could not know.
  if (!wasFull && sick.node.status().diskFull) return;
  const inVain = takenNames.filter((what) => !got.has(what));
  run.count('notTakenInVain');
  run.check(
    inVain.length === 0,
    'A sick node takes no lock or job that it cannot hand over',
    () => `${trial.nodeId} has taken the ${inVain.join(' and the ')}, and its caller still waits`,
    partitionId,
  );
}

function callsOf({ run }: Ward, { node }: ModelProcess, timeoutMs: number) {
  const key = run.key(run.random.below(8));
  return {
    write: () => put(node, { key }, { timeoutMs, retry: run.random.below(2) === 0 }),
    read: () => node.route(key).query(new Uint8Array(0), { timeoutMs }),
  };
}

/** A caller at a healthy node repeats each call until it succeeds. */
async function checkServed(ward: Ward, process: ModelProcess): Promise<void> {
  const { run, trial, signal } = ward;
  const { electionMs } = run.settings;
  const { nodeId } = process.node;
  const goesOn = (): boolean => trial.isActive && !signal.aborted && !process.clock.isDead;
  while (goesOn()) {
    const [what, call] = oneOf(run.random, Object.entries(callsOf(ward, process, 4 * electionMs)));
    let problem = '';
    const attempt = () =>
      call().catch((error: unknown) => {
        problem = String(error);
        throw error;
      });
    const calledMs = run.nowMs();
    // A failing call is repeated until it is served or too late, even after the other rules were
    // judged.
    while ((await inside<unknown>(process, attempt)) === undefined) {
      if (!trial.isHealthySince(nodeId, calledMs)) break;
      const isInTime = run.nowMs() - calledMs < boundMs(run);
      run.check(
        isInTime,
        'With a healthy quorum, a healthy node serves its callers within a bound',
        () => `beside the sick ${trial.nodeId}, a ${what} on ${nodeId} still fails: ${problem}`,
      );
      if (!isInTime) return;
      await run.sleep(electionMs / 4);
    }
    if (trial.isHealthySince(nodeId, calledMs)) run.count('served');
    await run.sleep(1 + run.random.below(2 * electionMs));
  }
}

async function checkAnswered(ward: Ward): Promise<void> {
  const { run, trial, sick, signal } = ward;
  const timeoutMs = 2 * run.settings.electionMs;
  while (trial.isActive && !signal.aborted) {
    const [what, call] = oneOf(run.random, Object.entries(callsOf(ward, sick, timeoutMs)));
    const answer = inside<unknown>(sick, call).then(() => true);
    const isAnswered = await Promise.race([answer, run.sleep(2 * timeoutMs).then(() => false)]);
    run.check(
      isAnswered || !trial.isActive,
      'A sick node answers its callers within their time',
      () => `a ${what} on ${trial.nodeId} still waits, long after ${timeoutMs} ms`,
    );
    run.count('answered');
    await run.sleep(1 + run.random.below(timeoutMs));
  }
}

/** Lets this time pass, or less if the trial ends or `isDone` holds. */
async function pass({ run, trial }: Ward, ms: number, isDone = () => false): Promise<void> {
  const endMs = run.nowMs() + ms;
  while (trial.isActive && run.nowMs() < endMs && !isDone()) await run.sleep(50);
}
