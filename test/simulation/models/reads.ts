// Every process writes and reads a few keys all the time, with every consistency. A write counts
// from the true moment at which the first replica applied it, which is before any caller could know
// or read it. So reads that miss no earlier write are linearizable. A local read must show the
// writes that were acknowledged to its own process.

import { must } from '../../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { ReadOptions } from '../../../src/node/shared/api/calls.ts';
import type { CommittedEntry } from '../../../src/ports/state-machine.ts';
import {
  type KeyValueMachine,
  keyValueMachine,
} from '../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelProcess, ModelRun } from './support/model.ts';

const counters = {
  leaseAtOnce: 'lease reads that waited for nothing',
  leaseOnFollower: 'lease reads on a node that does not lead',
  boundedAtOnce: 'bounded reads that waited for nothing',
  boundedStale: 'bounded reads that missed a write, within their bound',
  localWithoutReplica: 'local reads after a write, on a node without a replica',
} as const;

const rules = {
  linearizable: 'A linearizable read sees every earlier write',
  lease: 'A lease read sees every earlier write',
  bounded: 'A bounded read sees every write that is older than its bound',
  local: 'A local read sees every write that its node has acknowledged',
} as const;

type Process = ModelProcess<KeyValueMachine>;

interface Story {
  readonly run: ModelRun<keyof typeof counters>;
  readonly keys: readonly string[];
  /** The newest value of each key. A key without one reads as its own name. */
  readonly values: Map<string, string>;
  /** When each value was overwritten. Values are unique. */
  readonly replacedAtMs: Map<string, number>;
  /** The place of each value in the order in which they were applied, from 1. */
  readonly places: Map<string, number>;
  writeCount: number;
}

export const model: Model<KeyValueMachine, keyof typeof counters> = {
  profiles: ['leases', 'pauses', 'swarm', 'membership', 'fleet', 'ranges'],
  counters,
  // An election after a lost connection takes a few ticks, which must fit into a lease.
  cluster(_random, profile, seed) {
    const settings = { tickMs: 25, electionTicks: 20, heartbeatTicks: 4 };
    if (profile !== 'leases' || seed % 8 !== 0) return { partitions: 1, settings };
    // Two nodes have no replica, so the leader answers their local reads.
    return { partitions: 1, nodes: 5, settings: { ...settings, replicationFactor: 3 } };
  },
  begin(run) {
    const keys = run.settings.hasRanges ? ['a', 'b', 'c', 'd'] : ['a'];
    const story: Story = {
      run,
      keys,
      values: new Map(),
      replacedAtMs: new Map(),
      places: new Map(),
      writeCount: 0,
    };
    const { electionMs } = run.settings;
    // With the longest pause, partitions sleep while they are read. With the shortest, a node
    // without a replica has just written when its leader fails.
    const pauses = 'replicationFactor' in run.settings.nodeSettings ? [0.1] : [1, 1, 8];
    const writePauseMs = oneOf(run.random, pauses) * electionMs;
    return {
      stateMachine() {
        const machine = keyValueMachine();
        return {
          ...machine,
          query: (key: Uint8Array) => utf8Bytes(valueIn(machine, utf8Text(key))),
        };
      },
      keyOf: (entry) => putIn(entry).key,
      applied(entry) {
        const { key, value } = putIn(entry);
        story.replacedAtMs.set(story.values.get(key) ?? key, run.nowMs());
        story.values.set(key, value);
        story.places.set(value, story.places.size + 1);
      },
      async actor(process) {
        const acknowledged = new Map<string, number>();
        const repeat = async (pauseMs: number, call: () => Promise<void>): Promise<void> => {
          while (!run.isOver) {
            await call().catch(allowFailure);
            await Promise.race([process.sleep(process.random.unit() * pauseMs), process.over]);
          }
        };
        // The sooner a new leader writes, the more surely an old one is caught.
        process.node.on('leaderChanged', ({ leader }) => {
          if (leader !== process.node.nodeId || run.isOver) return;
          // The steady writer reports errors.
          write(story, process, acknowledged).catch(() => {});
        });
        await Promise.all([
          repeat(writePauseMs, () => write(story, process, acknowledged)),
          repeat(0.1 * electionMs, () => readLocally(story, process, acknowledged)),
          repeat(0.2 * electionMs, () => read(story, process, 'lease')),
          repeat(0.3 * electionMs, () => read(story, process, 'bounded')),
          repeat(4 * electionMs, () => read(story, process, 'linearizable')),
        ]);
      },
    };
  },
};

/** @param acknowledged for each key, the latest place of a value that this process has written */
async function write(
  story: Story,
  { node, random }: Process,
  acknowledged: Map<string, number>,
): Promise<void> {
  const [key, value] = [oneOf(random, story.keys), `${story.writeCount++}`];
  const data = utf8Bytes(JSON.stringify({ key, value }));
  await node.route(key).replicate('put', data, { timeoutMs: story.run.settings.electionMs / 4 });
  acknowledged.set(key, Math.max(acknowledged.get(key) ?? 0, story.places.get(value) ?? 0));
}

async function readLocally(
  story: Story,
  process: Process,
  acknowledged: ReadonlyMap<string, number>,
): Promise<void> {
  const { run } = story;
  const { node, random } = process;
  const key = oneOf(random, story.keys);
  const placeMin = acknowledged.get(key) ?? 0;
  const options = { consistency: 'local', timeoutMs: 4 * run.settings.electionMs } as const;
  const value = utf8Text((await node.route(key).query(utf8Bytes(key), options)).answer);
  const place = story.places.get(value) ?? 0;
  run.check(
    place >= placeMin,
    rules.local,
    () =>
      `${node.nodeId} read ${key} = ${value}, which is write ${place}, after its own write ${placeMin}`,
  );
  if (placeMin > 0 && !hasReplica(process, key)) run.count('localWithoutReplica');
}

async function read(
  story: Story,
  process: Process,
  consistency: Exclude<keyof typeof rules, 'local'>,
): Promise<void> {
  const { run } = story;
  const { node, random } = process;
  const { electionMs } = run.settings;
  const key = oneOf(random, story.keys);
  const maxStalenessMs = consistency === 'bounded' ? random.below(2 * electionMs) : undefined;
  const timeoutMs = oneOf(random, [0.1, 0.1, 1]) * electionMs;
  const calledAtMs = run.nowMs();
  const value = await valueAt(process, key, { consistency, maxStalenessMs, timeoutMs });
  const staleMs = calledAtMs - (story.replacedAtMs.get(value) ?? calledAtMs);
  run.check(
    staleMs <= (maxStalenessMs ?? 0),
    rules[consistency],
    () =>
      `${node.nodeId} read ${key} = ${value}, which was overwritten ${staleMs} ms before the call; ${maxStalenessMs ?? 0} ms are allowed`,
  );
  if (consistency === 'linearizable') return;
  if (run.nowMs() === calledAtMs) run.count(`${consistency}AtOnce`);
  if (consistency === 'bounded' && staleMs > 0) run.count('boundedStale');
  if (consistency === 'lease' && !node.isLeader(node.partitionOf(key)))
    run.count('leaseOnFollower');
}

async function valueAt(process: Process, key: string, options: ReadOptions): Promise<string> {
  const route = process.node.route(key);
  if (process.random.below(2) === 0)
    return utf8Text((await route.query(utf8Bytes(key), options)).answer);
  return route.read(
    (id) => valueIn(must(process.machine(id), 'a replica has a machine'), key),
    options,
  );
}

function hasReplica({ node }: Process, key: string): boolean {
  const { partitions } = node.status({ fromPartition: node.partitionOf(key), limit: 1 });
  return partitions[0]?.hasReplica === true;
}

function valueIn(machine: KeyValueMachine, key: string): string {
  return machine.get(key) ?? key;
}

function putIn({ data }: CommittedEntry): { key: string; value: string } {
  return JSON.parse(utf8Text(data)) as { key: string; value: string };
}

function allowFailure(error: unknown): void {
  if (!isKommanderError(error) || error.code === 'INVALID_ARGUMENT') throw error;
}
