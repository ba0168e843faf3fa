// A service whose command fails, refuses or computes otherwise on some replicas. Among faults this
// is always the same node; in the healed cluster it is any minority or majority. No read may lack
// an acknowledged write once the difference can be known, and no such write may be overwritten.

import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { type CommandContext, defineMachine, type ReadOptions } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { NodeId } from '../../../src/ports/transport.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { reconnectedMs } from '../../../src/testing/simulation/platform/network.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { answerOf } from './support/model-run.ts';

const counters = {
  tried: 'replicas of the healed cluster made a mistake',
  majority: 'these were a majority',
  watched: 'a replica that lacked a write among faults was watched until it stopped answering',
} as const;
type Run = ModelRun<keyof typeof counters>;

const mistakes = ['bug', 'refusal', 'otherwise'] as const;

interface Write {
  readonly id: number;
  readonly mistake?: (typeof mistakes)[number];
  readonly on?: readonly NodeId[];
}

/** @param failedIndexes gets the index of each write that this node gets wrong, by its id */
function serviceOf(nodeId: NodeId, failedIndexes: Map<number, number>) {
  return defineMachine({
    initial: () => ({ ids: [] as number[] }),
    commands: {
      write(state, { id, mistake, on }: Write, { refuse, entry }: CommandContext) {
        if (!on?.includes(nodeId)) return state.ids.push(id) && id;
        failedIndexes.set(id, entry.index);
        if (mistake === 'bug') throw new TypeError('a mistake');
        return mistake === 'refusal' ? refuse('MISTAKE') : -id;
      },
    },
    queries: { has: (state, ids: number[]) => ids.map((id) => state.ids.includes(id)) },
  });
}

interface Story {
  readonly run: Run;
  readonly services: ReadonlyMap<NodeId, ReturnType<typeof serviceOf>>;
  /** The node that makes mistakes among faults. */
  readonly odd: NodeId;
  /** Outside of the state, because a command that fails leaves nothing there. */
  readonly failedIndexes: ReadonlyMap<number, number>;
  writeCount: number;
  /** Grows when the odd node starts or any replica is restored, which loses outcomes. */
  lossCount: number;
  /** A snapshot has taken a mistake to another node, so that all replicas may differ. */
  isSpread: boolean;
}

const partitionId = 1;
const rule = 'No read lacks an acknowledged write once the difference can be known';
const probeMs = 100;
const patience = { timeoutMs: 20_000 } as const;
const attemptsMax = 10;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['quick', 'snapshots', 'disk', 'pauses', 'idle'],
  counters,
  cluster: (random) => ({
    partitions: 1,
    machines: 'inMemory',
    settings: { rebuildReplicas: random.below(3) > 0 },
  }),
  begin(run) {
    const { nodeIds } = run.settings;
    const failedIndexes = new Map<number, number>();
    const services = new Map(nodeIds.map((nodeId) => [nodeId, serviceOf(nodeId, failedIndexes)]));
    const odd = oneOf(run.random, nodeIds);
    const story: Story = {
      run,
      services,
      odd,
      failedIndexes,
      writeCount: 0,
      lossCount: 0,
      isSpread: false,
    };
    return {
      stateMachine: (_, nodeId) => watched(story, nodeId),
      isAltered: () => true,
      async client(client) {
        const mistake = client.random.below(8) === 0 ? oneOf(client.random, mistakes) : undefined;
        await client.call(async (process) => {
          if (mistake !== undefined && process.node.nodeId !== odd)
            return await watchMistake(story, process, mistake);
          await write(story, process, {});
        });
      },
      async finish(all) {
        const first = must(all[0], 'a node runs');
        const members = (await equalGroups(run, first)).flat();
        const processes = all.filter(({ node }) => members.includes(node.nodeId));
        // The only voter cannot be rebuilt.
        const leader = processes.find(({ node }) => node.isLeader(partitionId)) ?? processes[0];
        await repair(story, processes, must(leader, 'it has a replica').node.nodeId);
        // Over a dead connection, a replica cannot learn that another one has succeeded.
        await run.sleep(reconnectedMs);
        await tryMistake(story, processes);
      },
    };
  },
};

function watched(story: Story, nodeId: NodeId): StateMachine {
  const machine = must(story.services.get(nodeId), 'every node has the service')();
  const restore = must(machine.restore?.bind(machine), 'a typed machine restores');
  const apply = machine.apply.bind(machine);
  let isJustRestored = false;
  if (nodeId === story.odd) story.lossCount += 1;
  machine.restore = async (data) => {
    story.lossCount += 1;
    await restore(data);
    isJustRestored = true;
  };
  // Only the next entry tells which writes the snapshot should have.
  machine.apply = (entries) => {
    if (isJustRestored && nodeId !== story.odd) {
      const nextIndex = must(entries[0], 'a batch has entries').index;
      story.isSpread ||= story.failedIndexes
        .entries()
        .some(([id, index]) => index < nextIndex && !machine.state.ids.includes(id));
    }
    isJustRestored = false;
    return apply(entries);
  };
  return machine;
}

function handleOf({ services }: Story, { node }: ModelProcess) {
  return node.partition(partitionId, must(services.get(node.nodeId), 'it has the service'));
}

/** @returns the id of the acknowledged write */
function write(
  story: Story,
  process: ModelProcess,
  { forward = true, ...given }: Omit<Write, 'id'> & { readonly forward?: boolean },
): Promise<number> {
  const input = { id: ++story.writeCount, ...given };
  return handleOf(story, process).replicate({ name: 'write', input }, { forward });
}

/**
 * The difference can be known when the odd replica has applied the write, and has been in steady
 * contact with the node that acknowledged it. A lost call costs an election timeout.
 */
async function watchMistake(
  story: Story,
  process: ModelProcess,
  mistake: NonNullable<Write['mistake']>,
): Promise<void> {
  const { run, odd, lossCount } = story;
  // Without forwarding, this node's replica gives the result.
  const id = await write(story, process, { mistake, on: [odd], forward: mistake === 'bug' });
  const laterId = await write(story, process, {});
  const options = { replica: odd, consistency: 'local', timeoutMs: probeMs } as ReadOptions;
  let sinceMs: number | undefined;
  for (let lastMs = run.nowMs(); !run.isOver; await process.sleep(probeMs)) {
    const answer = await answerOf(() =>
      handleOf(story, process).query('has', [id, laterId], options),
    );
    if (answer.kind !== 'done' && sinceMs !== undefined) run.count('watched');
    if (answer.kind !== 'done' || answer.value[0] || run.nowMs() > lastMs + 3 * probeMs) return;
    if (story.lossCount > lossCount || story.isSpread) return;
    lastMs = run.nowMs();
    if (answer.value[1]) sinceMs ??= lastMs;
    const lackedMs = lastMs - (sinceMs ?? lastMs);
    const what = (): string => `${odd} has answered without write ${id} for ${lackedMs} ms`;
    run.check(lackedMs <= 1_000 + 2 * run.settings.electionMs, rule, what, partitionId);
  }
}

/** One mistake in the healed cluster, on any replicas but that of the caller. */
async function tryMistake(story: Story, processes: readonly ModelProcess[]): Promise<void> {
  const { run } = story;
  const voters = processes.filter(({ node }) => isVoter(node));
  // With fewer, the difference may be that of a service on which all replicas differ.
  if (voters.length < 3) return;
  const dissenter = oneOf(run.random, voters);
  const others = processes.filter((each) => each !== dissenter).map(({ node }) => node.nodeId);
  const on = others.slice(0, oneOf(run.random, [1, others.length]));
  const mistake = oneOf(run.random, mistakes);
  run.count('tried');
  if (on.length > 1) run.count('majority');
  run.note('mistake', { mistake, on, dissenter: dissenter.node.nodeId });
  const id = await retried(run, dissenter, async () => {
    await dissenter.node.read(partitionId);
    return await write(story, dissenter, { mistake, on });
  });
  for (const pauseMs of [1_000, 500]) {
    await run.sleep(pauseMs);
    for (const process of processes) {
      const [has] = await retried(run, process, () => handleOf(story, process).query('has', [id]));
      const what = (): string =>
        `${process.node.nodeId} lacks write ${id}, after a ${mistake} on ${on}`;
      run.check(has === true, rule, what, partitionId);
    }
  }
  await repair(story, processes, dissenter.node.nodeId);
}

function isVoter(node: ModelProcess['node']): boolean {
  const [status] = node.status({ fromPartition: partitionId, limit: 1 }).partitions;
  const { replicaId = 0 } = node.status().roster.find(({ nodeId }) => nodeId === node.nodeId) ?? {};
  return status?.confState.voters.includes(replicaId) === true;
}

/** Does what an operator would, so that the run ends with equal replicas. */
async function repair(
  { run }: Story,
  processes: readonly ModelProcess[],
  from: NodeId,
): Promise<void> {
  const trusted = must(
    processes.find(({ node }) => node.nodeId === from),
    'it runs',
  );
  const equals = (await equalGroups(run, trusted)).find((group) => group.includes(from)) ?? [from];
  for (const { node } of processes.filter((each) => !equals.includes(each.node.nodeId))) {
    const options = { nodeId: node.nodeId, from, ...patience };
    await retried(run, trusted, () => trusted.node.rebuild(partitionId, options));
  }
  await run.sleep(300);
}

/**
 * The replicas in groups with equal states. A comparison has no groups if the connection to the
 * leader has ended meanwhile, and then says to try again.
 */
async function equalGroups(
  run: Run,
  process: ModelProcess,
): Promise<readonly (readonly NodeId[])[]> {
  for (let attempt = 1; ; attempt++) {
    const verified = await retried(run, process, () => process.node.verify(partitionId, patience));
    const groups = verified.partitions[0]?.groups ?? [];
    if (groups.length > 0 || attempt === attemptsMax) return groups;
    await run.sleep(run.settings.electionMs);
  }
}

/** In the healed cluster, a call may still meet a change of leader, or a rebuild. */
async function retried<Value>(
  run: Run,
  process: ModelProcess,
  call: () => Promise<Value>,
): Promise<Value> {
  for (let attempt = 1; ; attempt++) {
    try {
      return must(await within(process, call), 'no process dies in the healed cluster');
    } catch (error) {
      if (!isKommanderError(error) || attempt === attemptsMax) throw error;
    }
    await run.sleep(run.settings.electionMs);
  }
}
