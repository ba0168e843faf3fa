// Makes replicas differ by a stain, which is a key that is put into one state machine without an
// entry. Stains spread with snapshots and vanish in crashes. Operators rebuild replicas among
// faults and writes, and at the end until all replicas are equal.

import { must } from '../../../src/base/assert.ts';
import { utf8Bytes } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { comparisonDelayMs } from '../../../src/node/replica/divergence/schedule.ts';
import type { CommittedEntry } from '../../../src/ports/state-machine.ts';
import type { NodeId } from '../../../src/ports/transport.ts';
import type { PartitionId } from '../../../src/ports/wal.ts';
import type { KeyValueMachine } from '../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';
import {
  callFor,
  checkWhole,
  drawWait,
  newWrite,
  recording,
  send,
  type Write,
} from './support/writes.ts';

const counters = {
  rebuilt: 'a replica was rebuilt among faults',
  interrupted: 'the node of a rebuild crashed or fell silent in it',
  overtaken: 'a snapshot from the leader arrived during a rebuild',
  leading: 'a replica was not rebuilt because it led',
  spread: 'a snapshot took a stain to another node',
  noticedAtCheckpoint: 'a difference in the healed cluster was noticed at a checkpoint',
  noticedAfterWrite: 'a difference in the healed cluster was noticed within a minute of a write',
  noticedOnDemand: 'verify found a difference in the healed cluster',
} as const;
type Counter = keyof typeof counters;

interface Stainable extends KeyValueMachine {
  stain(value: string): void;
}
type Process = ModelProcess<Stainable>;

interface Stain {
  readonly nodeId: NodeId;
  readonly partitionId: PartitionId;
  /** Another node has had the stain, and may send it back in a snapshot. */
  isSpread: boolean;
  /** The stained replica was rebuilt afterwards. */
  isRemoved: boolean;
}

interface Story {
  readonly run: ModelRun<Counter>;
  readonly writes: Write[];
  /** The value of a stain is its position in this list. */
  readonly stains: Stain[];
}

/** The replicas of one partition in the healed cluster. */
interface Group {
  readonly partitionId: PartitionId;
  readonly members: readonly [Process, ...Process[]];
}

const stainKey = 'stain';
const patience = { timeoutMs: 20_000 } as const;
/** In the healed cluster, a call may still meet a change of leader. */
const attemptsMax = 10;

export const model: Model<Stainable, Counter> = {
  profiles: ['quick', 'snapshots', 'disk', 'moments', 'membership', 'idle', 'ranges', 'elastic'],
  counters,
  begin(run) {
    const story: Story = { run, writes: [], stains: [] };
    const recorded = recording(run, story.writes, () => {});
    return {
      ...recorded,
      stateMachine: (partitionId, nodeId) =>
        stainable(story, recorded.stateMachine(partitionId, nodeId), nodeId),
      isAltered: (machine) => machine.get(stainKey) !== undefined,
      client: (client) => oneOf(client.random, operations)(story, client),
      async finish(processes) {
        for (const write of story.writes) checkWhole(run, write);
        const groups = await groupsOf(run, processes);
        for (const group of groups) await repair(story, group);
        const chosen = oneOf(run.random, groups);
        await expectNoticed(story, chosen);
        await repair(story, chosen);
        await expectQuiet(story, chosen);
      },
    };
  },
};

const operations = [write, write, write, write, write, write, stainAny, rebuildAny];

function stainable(story: Story, machine: KeyValueMachine, nodeId: NodeId): Stainable {
  const { run, stains } = story;
  // A machine's own store may lose a restore with the power, and a merge may bring an old stain
  // back.
  const isLasting = run.settings.machines === 'inMemory' && !run.settings.hasRanges;
  return {
    ...machine,
    stain(value) {
      const data = utf8Bytes(JSON.stringify({ key: stainKey, value }));
      void machine.apply([{ type: 'put', data, index: 0, timestamp: 0 } as CommittedEntry]);
    },
    async restore(data) {
      await machine.restore(data);
      const stain = stains[Number(machine.get(stainKey))];
      if (stain !== undefined && stain.nodeId !== nodeId) {
        stain.isSpread = true;
        run.count('spread');
      }
    },
    stateDigest() {
      const stain = stains[Number(machine.get(stainKey))];
      run.check(
        !isLasting || stain === undefined || stain.isSpread || !stain.isRemoved,
        'The state that a rebuild has replaced does not come back',
        () => `${nodeId} has stain ${machine.get(stainKey)} again`,
        stain?.partitionId,
      );
      return machine.stateDigest();
    },
  };
}

async function write({ run, writes }: Story, client: ModelClient): Promise<void> {
  const retry = client.random.below(2) === 0;
  const written = newWrite({ run, writes }, client.random, retry ? {} : { commandCount: 1 });
  await callFor(run, { client, write: written }, (process) =>
    send(process.node, written, { way: 'route', retry, ...drawWait(process) }),
  );
}

async function stainAny(story: Story, client: ModelClient<Stainable>): Promise<void> {
  await client.call(async (process) => stain(story, process, anyPartition(process)));
}

function stain({ run, stains }: Story, process: Process, partitionId: PartitionId): void {
  const { nodeId } = process.node;
  process.machine(partitionId)?.stain(String(stains.length));
  run.note('stain', { nodeId, partitionId, value: stains.length });
  stains.push({ nodeId, partitionId, isSpread: false, isRemoved: false });
}

async function rebuildAny(story: Story, client: ModelClient<Stainable>): Promise<void> {
  const { run, stains } = story;
  const { nodeIds } = run.settings;
  const nodeId = oneOf(client.random, nodeIds);
  const others = nodeIds.filter((each) => each !== nodeId);
  const from = oneOf(client.random, others);
  const timeoutMs = oneOf(client.random, [50, 1_000, 5_000]);
  const answer = await client.call(async (process) => {
    const partitionId = anyPartition(process);
    const old = stains.filter((each) => each.nodeId === nodeId && each.partitionId === partitionId);
    run.note('rebuild', { partitionId, nodeId, from });
    await process.node.rebuild(partitionId, { nodeId, from, timeoutMs });
    for (const each of old) each.isRemoved = true;
  });
  if (answer.kind === 'done') run.count('rebuilt');
  if (answer.kind !== 'failed') return;
  const { code, message, mayHaveCommitted } = answer.error;
  if (code === 'PEER_UNAVAILABLE' && mayHaveCommitted) run.count('interrupted');
  if (code === 'PARTITION_BUSY' && message.includes('a snapshot has')) run.count('overtaken');
  if (code === 'PARTITION_BUSY' && message.includes('leads')) run.count('leading');
}

function anyPartition({ node, random }: Process): PartitionId {
  return node.partitionOf(`key${random.below(12)}`);
}

/** Finds the members by `verify`, since a node that was removed while away may not know it. */
async function groupsOf(run: ModelRun<Counter>, processes: readonly Process[]): Promise<Group[]> {
  const { node } = must(processes[0], 'a node runs');
  const groups: Group[] = [];
  for (const { partitionId } of (await node.verify(undefined, patience)).partitions) {
    // The small queues of some runs have no room for the calls of several comparisons.
    await run.sleep(run.settings.electionMs);
    const { partitions } = await node.verify(partitionId, patience);
    const nodeIds = partitions.flatMap((each) => each.groups.flat());
    const [first, ...rest] = processes.filter((each) => nodeIds.includes(each.node.nodeId));
    if (first !== undefined) groups.push({ partitionId, members: [first, ...rest] });
  }
  return groups;
}

/** Adds one stain, and expects every replica to report the difference. */
async function expectNoticed(story: Story, group: Group): Promise<void> {
  const { run } = story;
  const { partitionId, members } = group;
  if (members.length < 2) return;
  const stained = oneOf(run.random, members);
  const { node } = oneOf(run.random, members);
  const way = oneOf(run.random, ways);
  stain(story, stained, partitionId);
  if (way === 'noticedOnDemand') await node.verify(partitionId, patience);
  if (way === 'noticedAtCheckpoint') await retry(run, () => node.checkpoint(partitionId, patience));
  if (way === 'noticedAfterWrite' && !(await tryWrite(story, group))) return;
  const endMs = run.nowMs() + (way === 'noticedAfterWrite' ? 60_000 : comparisonDelayMs / 5);
  while (!members.every((each) => reportsDifference(each)) && run.nowMs() < endMs)
    await run.sleep(100);
  run.count(way);
  const silent = members.filter((each) => !reportsDifference(each));
  run.check(
    silent.length === 0,
    'Every replica hears of a difference: on demand, at a checkpoint, and within a minute of a write',
    () => `${silent.map((each) => each.node.nodeId).join()} not of ${stained.node.nodeId}: ${way}`,
    partitionId,
  );
}

/** `noticedAfterWrite` takes a virtual minute, so it is drawn less often. */
const ways = [
  'noticedOnDemand',
  'noticedOnDemand',
  'noticedAtCheckpoint',
  'noticedAtCheckpoint',
  'noticedAfterWrite',
] as const;

/** @returns false if the partition owns none of the keys */
async function tryWrite({ run, writes }: Story, { partitionId, members }: Group): Promise<boolean> {
  const [{ node }] = members;
  const keys = Array.from({ length: 100 }, (_, at) => `key${at}`);
  const key = keys.find((each) => node.partitionOf(each) === partitionId);
  if (key === undefined) return false;
  const written = newWrite({ run, writes }, run.random, { key });
  await retry(run, () => {
    written.callCount += 1;
    return send(node, written, { way: 'route', retry: true, ...patience });
  });
  return true;
}

function reportsDifference({ node }: Process): boolean {
  const metric = node.metrics().find(({ name }) => name === 'kommander.differing_replicas');
  return metric?.points.some(({ value }) => value > 0) === true;
}

/** A member that was lost permanently may have differed, and then the report stays. */
async function expectQuiet({ run }: Story, { partitionId, members }: Group): Promise<void> {
  const { outcome } = await members[0].node.verify(undefined, patience);
  run.check(
    outcome !== 'equal' || !members.some((each) => reportsDifference(each)),
    'No difference is reported once all replicas were found equal',
    () => `${members.find((each) => reportsDifference(each))?.node.nodeId} reports one`,
    partitionId,
  );
}

/** Rebuilds every replica that differs from a trusted one, which may have a stain itself. */
async function repair({ run }: Story, { partitionId, members }: Group): Promise<void> {
  const stainOf = (each: Process): string | undefined => each.machine(partitionId)?.get(stainKey);
  // The only voter cannot be rebuilt.
  const trusted =
    members.find((each) => isOnlyVoter(each, partitionId)) ?? oneOf(run.random, members);
  const from = trusted.node.nodeId;
  for (const member of members) {
    if (stainOf(member) === stainOf(trusted)) continue;
    const { node } = oneOf(run.random, members);
    const { nodeId } = member.node;
    await retry(run, () => node.rebuild(partitionId, { nodeId, from, ...patience }));
    run.check(
      stainOf(member) === stainOf(trusted),
      'A rebuilt replica has the state of the trusted one',
      () => `${nodeId} has stain ${stainOf(member)}, and ${from} has ${stainOf(trusted)}`,
      partitionId,
    );
  }
  await trusted.node.verify(partitionId, patience);
}

function isOnlyVoter({ node }: Process, partitionId: PartitionId): boolean {
  const [status] = node.status({ fromPartition: partitionId, limit: 1 }).partitions;
  return node.isLeader(partitionId) && status?.confState.voters.length === 1;
}

async function retry(run: ModelRun<Counter>, call: () => Promise<unknown>): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      await call();
      return;
    } catch (error) {
      if (!isKommanderError(error) || attempt === attemptsMax) throw error;
    }
    await run.sleep(run.settings.electionMs);
  }
}
