// The model of named logs, beside the key-value clients and their partitions. All nodes create the
// same logs at once, write to them, follow them, change their limits, back them up, and at times
// remove one. The simulator itself checks what the replicas keep (`checks/named-logs.ts`); this
// model checks what callers are told.

import { isKommanderError } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/random.ts';
import type { RetentionLimits } from '../../../src/cluster/named-logs.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { PartitionId } from '../../../src/ports/wal.ts';
import { anyOf, oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { checkBackup } from './named-logs/backups.ts';
import { read, readToEnd } from './named-logs/feeds.ts';
import { counters, type Run, recordOf } from './named-logs/logs.ts';
import { checkEffects, type Write, write } from './named-logs/writes.ts';
import { type Model, type ModelProcess, within } from './support/model.ts';

interface Topic {
  readonly name: string;
  /** The limits with which most callers create it. */
  readonly keep: RetentionLimits;
  /** The partitions that callers have got for this name. */
  readonly partitionIds: Set<PartitionId>;
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: [
    'quick',
    'membership',
    'disk',
    'snapshots',
    'pauses',
    'idle',
    'images',
    'fleet',
    'ranges',
    'elastic',
    'named',
    'standbys',
    'everything',
  ],
  counters,
  worksWithoutMachines: true,
  hasNamedLogs: true,
  // Entries go only after ten election timeouts, which must be short beside a run.
  cluster: (random) => ({
    clients: 1,
    settings: { tickMs: oneOf(random, [20, 40]), electionTicks: 6, heartbeatTicks: 2 },
  }),
  begin(run) {
    const topics = ['orders', 'audit/eu', 'mail']
      .slice(run.random.below(3))
      .map((name): Topic => ({ name, keep: drawLimits(run, run.random), partitionIds: new Set() }));
    const writes: Write[] = [];
    const gapsMs = {
      write: oneOf(run.random, [100, 400, 1_500]),
      change: oneOf(run.random, [Infinity, 10_000, 2_000]),
      remove: oneOf(run.random, [Infinity, Infinity, 40_000]),
      backup: oneOf(run.random, [Infinity, 15_000]),
    };
    const knownIds = ({ node }: ModelProcess): PartitionId[] =>
      topics.flatMap(({ name }) => node.partitionNamed(name) ?? []);
    const { electionMs, nodeIds } = run.settings;
    const deaf = { nodeId: '', untilMs: 0 };
    return {
      delayOf: (_item, _from, to) =>
        to === deaf.nodeId && run.nowMs() < deaf.untilMs ? Infinity : 0,
      async actor(process) {
        const { node, random } = process;
        const onLog = (gapMs: number, work: (partitionId: PartitionId) => Promise<void>) =>
          repeat(run, process, gapMs, async () => {
            const partitionId = anyOf(random, knownIds(process));
            if (partitionId !== undefined) await work(partitionId);
          });
        await Promise.all([
          ...topics.map((topic) => orRefused(create(run, process, topic))),
          repeat(run, process, 3_000, () => create(run, process, oneOf(random, topics))),
          onLog(gapsMs.write, (id) => write(run, writes, process, id)),
          onLog(gapsMs.write, (id) => write(run, writes, process, id)),
          onLog(1_000, (id) => read(run, writes, process, id)),
          onLog(gapsMs.change, async (id) => {
            // At times, one node misses that the limits are lifted, and no lower ones follow soon.
            if (run.nowMs() < deaf.untilMs) return;
            const isMissed = mayLoseItems(run) && random.below(3) === 0;
            if (isMissed) {
              deaf.nodeId = oneOf(random, nodeIds);
              deaf.untilMs = run.nowMs() + 10 * electionMs;
            }
            await node.setRetention(id, isMissed ? {} : drawLimits(run, random));
            run.count('changed');
          }),
          onLog(gapsMs.remove, async (id) => {
            await node.removePartition(id, { timeoutMs: 3_000 });
            run.count('removed');
          }),
          onLog(gapsMs.backup, () => checkBackup(run, process, knownIds(process))),
        ]);
      },
      async finish(processes) {
        checkEffects(run, writes);
        // The replicas that have just started drop nothing before.
        await run.sleep(14 * electionMs);
        const members = processes.filter(({ node }) => node.status().state === 'running');
        const ends = members.flatMap((process) =>
          knownIds(process).map((id) => within(process, () => readToEnd(run, process, id))),
        );
        await Promise.all(ends);
      },
    };
  },
};

/** The checks of the other runs must know of every loss. */
function mayLoseItems({ settings }: Run): boolean {
  const { hasMembershipChanges, hasTrials, profile } = settings;
  return !hasMembershipChanges && !hasTrials && !profile.weights.rollBack;
}

function drawLimits({ settings }: Run, random: Random): RetentionLimits {
  const bytes = oneOf(random, [1, 300, 3_000, 20_000]);
  const ms = oneOf(random, [1, 3, 8, 20]) * settings.electionMs;
  return oneOf(random, [{}, { bytes }, { ms }, { bytes, ms }]);
}

/** Repeats `work` after pauses of up to `gapMs`, until the faults end. */
async function repeat(
  run: Run,
  process: ModelProcess,
  gapMs: number,
  work: () => Promise<void>,
): Promise<void> {
  while (gapMs < Infinity) {
    await Promise.race([process.sleep(1 + process.random.below(gapMs)), process.over]);
    if (run.isOver) return;
    await orRefused(work());
  }
}

async function orRefused(work: Promise<void>): Promise<void> {
  await work.catch((error: unknown) => {
    if (!isKommanderError(error) || /^INVALID_|_CORRUPT$/.test(error.code)) throw error;
  });
}

async function create(run: Run, { node, random }: ModelProcess, topic: Topic): Promise<void> {
  const { name, partitionIds } = topic;
  const keep = random.below(4) === 0 ? drawLimits(run, random) : topic.keep;
  try {
    const { partitionId } = await node.createPartition({ name, keep, timeoutMs: 5_000 });
    if (partitionIds.has(partitionId)) run.count('found');
    partitionIds.add(partitionId);
  } catch (error) {
    if (isKommanderError(error, 'PARTITION_REFUSED')) run.count('refused');
    throw error;
  }
  const records = [...partitionIds].map((id) => recordOf(run, id));
  run.check(
    records.every((each) => each.name === name) &&
      records.filter(({ isRemoved }) => !isRemoved).length <= 1,
    'All callers who ask for one name get one partition',
    () => `they got ${[...partitionIds].join(', ')} for "${name}"`,
  );
}
