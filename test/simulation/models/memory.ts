// The memory gauges of nodes report full and roomy heaps at random moments. Clients make writes
// that add data, and writes that the caller or the state machine marks as freeing memory. At the
// end one node is full for a while, and then has room again.

import { must } from '../../../src/base/assert.ts';
import { utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { noticeElectionsMax } from '../../../src/node/replica/memory/notices.ts';
import type { MemoryGauge } from '../../../src/ports/memory-gauge.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { NodeId } from '../../../src/ports/transport.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';
import {
  callFor,
  checkWhole,
  drawWait,
  newWrite,
  recording,
  send,
  textOf,
  type Write,
  ways,
} from './support/writes.ts';

const counters = {
  refused: 'a write was refused with MEMORY_FULL',
  refusedForPeer: 'a node refused a write because another one was full',
  freed: 'a freeing write was acknowledged while a node was full',
  refusedWhenHealed: 'all nodes of the healed cluster refused a write for one that was full',
} as const;
type Counter = keyof typeof counters;

interface Story {
  readonly run: ModelRun<Counter>;
  readonly writes: Write[];
  /** The ids of the writes that the state machine calls freeing. */
  readonly deletes: Set<number>;
  /** The true time until which each node is full. */
  readonly fullUntilMs: Map<NodeId, number>;
}

const kinds = ['adding', 'adding', 'markedByCaller', 'markedByMachine'] as const;
type Kind = (typeof kinds)[number];

const limitBytes = 1_073_741_824;
/** Used shares of the heap. A full node can still restore a state. */
const shares = { full: 0.85, roomy: 0.3 } as const;
/** A node measures once per election timeout, and its notice must arrive. */
const noticeElections = 4;

export const model: Model<StateMachine, Counter> = {
  profiles: ['quick', 'pauses', 'membership', 'idle', 'ranges', 'elastic'],
  counters,
  begin(run) {
    const story: Story = { run, writes: [], deletes: new Set(), fullUntilMs: new Map() };
    const recorded = recording(run, story.writes, () => {});
    return {
      ...recorded,
      stateMachine: (partitionId, nodeId) => ({
        ...recorded.stateMachine(partitionId, nodeId),
        // A machine with its own store counts only if it tells its size.
        memoryUse: () => ({ stateBytes: 0 }),
        freesMemory: (_type, data) => story.deletes.has((JSON.parse(utf8Text(data)) as Write).id),
      }),
      nodeOptions: (nodeId) => ({ memoryGauge: gaugeOf(story, nodeId) }),
      client: (client) => (client.random.below(10) === 0 ? fill : write)(story, client),
      finish: (processes) => finish(story, processes),
    };
  },
};

function gaugeOf(story: Story, nodeId: NodeId): MemoryGauge {
  return {
    read: () => ({
      heapBytes: Math.floor(limitBytes * (isFull(story, nodeId) ? shares.full : shares.roomy)),
      heapLimitBytes: limitBytes,
      residentBytes: limitBytes,
      residentLimitBytes: 4 * limitBytes,
    }),
  };
}

function isFull({ run, fullUntilMs }: Story, nodeId: NodeId): boolean {
  return run.nowMs() < (fullUntilMs.get(nodeId) ?? 0);
}

async function fill({ run, fullUntilMs }: Story, { random }: ModelClient): Promise<void> {
  const { nodeIds, electionMs } = run.settings;
  fullUntilMs.set(oneOf(random, nodeIds), run.nowMs() + random.below(4 * electionMs));
}

async function write(story: Story, client: ModelClient): Promise<void> {
  const { run } = story;
  const { random } = client;
  const kind = oneOf(random, kinds);
  const retry = random.below(2) === 0;
  const written = writeOf(story, kind, retry ? {} : { commandCount: 1 });
  const options = { way: oneOf(random, ways), retry, frees: kind === 'markedByCaller' };
  let caller: NodeId | undefined;
  const answer = await callFor(run, { client, write: written }, (process) => {
    caller = process.node.nodeId;
    return send(process.node, written, { ...options, ...drawWait(process) });
  });
  const isAnyFull = run.settings.nodeIds.some((nodeId) => isFull(story, nodeId));
  if (answer.kind === 'done' && kind !== 'adding' && isAnyFull) run.count('freed');
  if (answer.kind !== 'failed' || !isKommanderError(answer.error, 'MEMORY_FULL')) return;
  run.count('refused');
  if (answer.error.details.nodeId !== caller) run.count('refusedForPeer');
  run.check(kind === 'adding', freeingRule, () => `${kind}: ${textOf(written)}`);
  // With such an error, `callFor` checks that the write never takes effect.
  run.check(
    !answer.error.mayHaveCommitted,
    'A write that is refused with MEMORY_FULL has no effect, and its error says so',
    () => textOf(written),
  );
}

const freeingRule = 'A write that frees memory is not refused for lack of it';

function writeOf(story: Story, kind: Kind, given: Parameters<typeof newWrite>[2]): Write {
  const written = newWrite(story, story.run.random, given);
  if (kind === 'markedByMachine') story.deletes.add(written.id);
  return written;
}

async function finish(story: Story, processes: readonly ModelProcess[]): Promise<void> {
  const { run, fullUntilMs } = story;
  const { electionMs } = run.settings;
  const expectAll = async (kind: Kind, isRefused: boolean, rule: string): Promise<void> => {
    for (const process of processes) {
      const isAsExpected = (await isRefusedAt(story, process, kind)) === isRefused;
      run.check(isAsExpected, rule, () => `not on ${process.node.nodeId}`);
    }
  };
  fullUntilMs.clear();
  // The last notice of a node may have been lost among the faults.
  await run.sleep((1.1 * noticeElectionsMax + noticeElections) * electionMs);
  await expectAll('adding', false, 'A refusal ends by itself, also if its end was not announced');
  const leader = processes.find(({ node }) => node.isLeader(node.partitionOf(lastKey)));
  fullUntilMs.set(
    must(leader, 'a healed partition has a leader').node.nodeId,
    Number.POSITIVE_INFINITY,
  );
  await run.sleep(noticeElections * electionMs);
  await expectAll('adding', true, 'While the node of a replica is full, all nodes refuse new data');
  await expectAll('markedByCaller', false, freeingRule);
  await expectAll('markedByMachine', false, freeingRule);
  run.count('refusedWhenHealed');
  fullUntilMs.clear();
  await run.sleep(noticeElections * electionMs);
  await expectAll('adding', false, 'A refusal ends soon after the node has room again');
  for (const written of story.writes) checkWhole(run, written);
}

const lastKey = 'key0';

async function isRefusedAt(story: Story, { node }: ModelProcess, kind: Kind): Promise<boolean> {
  const written = writeOf(story, kind, { key: lastKey });
  const frees = kind === 'markedByCaller';
  written.callCount = 1;
  try {
    await send(node, written, { way: 'route', retry: true, frees, timeoutMs: 20_000 });
    return false;
  } catch (error) {
    if (!isKommanderError(error, 'MEMORY_FULL')) throw error;
    written.callCount = 0;
    return true;
  }
}
