// The model of continuous backups: all nodes share a store that is slow, fails before and after its
// effects, and is away or hangs for seconds. A cut must be whole from the moment at which it is
// listed, and every listed time must give one cut with all that was written some seconds before. It
// stays listed for the longest period of any member, also if replicas are rebuilt. In the end, the
// backup must have caught up.

import { gapMsMin, recordsPrefix, stateName } from '../../../src/backup/format.ts';
import { RecordReader } from '../../../src/backup/record-reader.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { continuousSource, findCut } from '../../../src/offline/backup/continuous-source.ts';
import { checkSpans } from '../../../src/offline/backup/restorable-times.ts';
import type { KeyValueMachine } from '../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { memoryStore } from '../../support/memory-store.ts';
import type { Model, ModelProcess, ModelRun } from './support/model.ts';
import { newestRecord } from './support/newest-record.ts';
import { checkRestore, objectsOf, type Write, writing } from './support/restores.ts';

const counters = {
  restores: 'cuts that were read and checked',
  spans: 'backups that ended with more than one span',
  deletions: 'objects that retention has deleted',
  rebuilds: 'replicas that were rebuilt',
} as const;
type Run = ModelRun<keyof typeof counters>;

/** Shorter than most runs. */
const keepMs = 10_000;
/** Longer than the delays of a working store, but a run outlasts a call that hangs. */
const timeoutMs = 5_000;

export const model: Model<KeyValueMachine, keyof typeof counters> = {
  profiles: [
    'quick',
    'swarm',
    'moments',
    'leases',
    'idle',
    'snapshots',
    'ranges',
    'elastic',
    'everything',
  ],
  counters,
  cluster: (random) => ({ partitions: 1 + random.below(4), clients: 3 }),
  begin(run) {
    const writes: Write[] = [];
    const stored = new Map<string, Uint8Array>();
    const processes = new Map<string, ModelProcess>();
    const heldBytesMax = oneOf(run.random, [4_096, 1_048_576]);
    let awayUntilMs = 0;
    let isHanging = false;
    // In some clusters, all members but one keep the backup for longer.
    const [shortId, ...otherIds] = run.settings.nodeIds;
    const longestMs = otherIds.length > 1 ? oneOf(run.random, [keepMs, 2 * keepMs]) : keepMs;
    const retention = { longestMs, firstSequence: Infinity };
    const storeOf = (nodeId: string) =>
      memoryStore(async (call, moment, name) => {
        if (call === 'delete' && moment === 'after') run.count('deletions');
        if (call === 'putIfAbsent' && moment === 'after' && name.startsWith(recordsPrefix))
          await checkNewest(run, writes, stored).then(() => checkKept(run, stored, retention));
        if (run.isOver) return;
        // So that records overtake the pieces of their bases, and always those of the first ones.
        if (moment === 'before' && name.startsWith(stateName(1, 'p')))
          await processes.get(nodeId)?.sleep(2_500);
        if (moment === 'before' && /-p\d+-/.test(name) && run.random.below(4) === 0)
          await processes.get(nodeId)?.sleep(run.random.below(1_500));
        if (run.random.below(200) === 0) {
          awayUntilMs = run.nowMs() + run.random.below(7_000);
          isHanging = run.random.below(3) === 0;
        }
        // A call that hangs never returns. One that is slow outlasts the usual limit.
        if (isHanging && run.nowMs() < awayUntilMs) await new Promise(() => {});
        if (call === 'get' && run.random.below(400) === 0)
          await processes.get(nodeId)?.sleep(1.2 * timeoutMs);
        // By the clock of the process, so that a pause or a crash meets the call.
        await processes.get(nodeId)?.sleep(run.random.below(oneOf(run.random, [2, 20, 400])));
        if (run.nowMs() < awayUntilMs || run.random.below(20) === 0)
          throw new Error('by the model');
      }, stored);
    return {
      ...writing(run, writes),
      nodeOptions(nodeId) {
        processes.delete(nodeId);
        const keep = nodeId === shortId ? keepMs : longestMs;
        return { backup: { to: storeOf(nodeId), keep, heldBytesMax, timeoutMs } };
      },
      async actor(process) {
        processes.set(process.node.nodeId, process);
        while (!run.isOver) {
          await process.sleep(process.random.below(4_000));
          await checkStore(run, writes, { stored, completeMs: 0 });
          if (!run.isOver && process.random.below(6) === 0) await rebuildAny(run, process);
        }
      },
      async finish(running) {
        const completeMs = run.nowMs();
        const isCurrent = ({ node }: ModelProcess): boolean => {
          const { state, backup } = node.status({ limit: 0 });
          return state !== 'running' || 1.1 * (backup?.ageMs ?? 0) < run.nowMs() - completeMs;
        };
        while (!running.every(isCurrent) && run.nowMs() < completeMs + 20_000 + timeoutMs)
          await run.sleep(200);
        run.check(running.every(isCurrent), 'In a healthy cluster, the backup catches up', () =>
          JSON.stringify(running.map(({ node }) => node.status({ limit: 0 }).backup)),
        );
        await checkStore(run, writes, { stored, completeMs });
        // Retention gives up all cuts but the newest.
        await run.sleep(1.5 * longestMs);
        await checkStore(run, writes, { stored, completeMs });
      },
    };
  },
};

/** The backup then replaces the partition's base, which must not harm any listed cut. */
async function rebuildAny(run: Run, { node, random }: ModelProcess): Promise<void> {
  const others = run.settings.nodeIds.filter((each) => each !== node.nodeId);
  if (others.length === 0) return;
  const options = { nodeId: node.nodeId, from: oneOf(random, others), timeoutMs: 2_000 };
  try {
    await node.rebuild(node.partitionOf(run.key(random.below(12))), options);
    run.count('rebuilds');
  } catch (error) {
    if (!isKommanderError(error)) throw error;
  }
}

/** Never rejects, because the shipper would take that for a failure of its store. */
async function checkNewest(
  run: Run,
  writes: readonly Write[],
  stored: Map<string, Uint8Array>,
): Promise<void> {
  const objects = objectsOf(stored);
  try {
    const spans = (await newestRecord(objects))?.spans ?? [];
    if (spans.length === 0) return;
    const source = await continuousSource(objects, await findCut(objects, spans, undefined));
    await checkRestore(run, writes, { source, completeMs: 0 });
  } catch (error) {
    run.check(false, 'Every listed cut can be restored', () => String(error));
  }
}

/** Checks that the cuts which the newest record has ceased to list were old. Never rejects. */
async function checkKept(
  run: Run,
  stored: Map<string, Uint8Array>,
  retention: { readonly longestMs: number; firstSequence: number },
): Promise<void> {
  const objects = objectsOf(new Map(stored));
  const { spans = [], runMs = 0 } = (await newestRecord(objects)) ?? {};
  const { longestMs, firstSequence } = retention;
  const sequence = spans[0]?.fromSequence;
  retention.firstSequence = sequence ?? firstSequence;
  if (sequence === undefined || sequence <= firstSequence) return;
  // `checkStore` reports a listed record that cannot be read.
  const first = await new RecordReader(objects).get(sequence).catch(() => undefined);
  const ageMs = runMs - (first?.runMs ?? -Infinity);
  run.check(
    ageMs >= longestMs,
    'A cut stays listed for the longest period of any member',
    () => `the first listed record, ${sequence}, is ${ageMs} ms old`,
  );
}

/**
 * @param completeMs the newest recovery point must have what was applied before; 0 for no such
 * check
 */
async function checkStore(
  run: Run,
  writes: readonly Write[],
  { stored, completeMs }: { readonly stored: Map<string, Uint8Array>; readonly completeMs: number },
): Promise<void> {
  const objects = objectsOf(stored);
  const spans = (await newestRecord(objects))?.spans ?? [];
  if (spans.length === 0 && completeMs === 0) return;
  const { problems } = await checkSpans(objects, spans);
  run.check(problems.length === 0, 'Every listed cut can be restored', () => problems.join());
  const restore = async (timeMs: number | undefined, beforeMs: number): Promise<void> => {
    const source = await continuousSource(objects, await findCut(objects, spans, timeMs));
    await checkRestore(run, writes, { source, completeMs: beforeMs });
    run.count('restores');
  };
  await restore(undefined, completeMs);
  if (completeMs > 0 && spans.length > 1) run.count('spans');
  // If most wall clocks jump, the nodes follow them, and so do the times of the cuts.
  const isTrue =
    !run.settings.hasClockFaults &&
    run.clocksRightSinceMs === -Infinity &&
    run.timeCorrectionCount === 0;
  for (const { fromMs, untilMs } of spans) {
    const stepMs = completeMs > 0 ? 700 : Infinity;
    // A wrong clock may make a span hours long.
    for (let ms = fromMs; ms <= Math.min(untilMs, fromMs + 30_000); ms += stepMs) {
      const trueMs = ms - run.wallMs() + run.nowMs();
      await restore(ms, isTrue ? trueMs - gapMsMin : 0);
    }
  }
}
