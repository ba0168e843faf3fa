// Splits and merges partitions of the key-value store as `resize-plan.ts` decides. The leader of a
// partition splits it, because it has the keys. Only the leader of partition 0 merges, so that two
// nodes do not both take the last spare partition.

import { setImmediate as nextTurn } from 'node:timers/promises';
import { isKommanderError } from '../../base/errors.ts';
import {
  type Clock,
  hashOfKey,
  type KommanderNode,
  type Observer,
  type PartitionId,
  type PartitionInfo,
  type PartitionMapInfo,
} from '../../index.ts';
import { keyMapOf, surveySizes } from '../keys/store/key-partitions.ts';
import type { KeyValueMachine } from '../keys/store/machine.ts';
import {
  excessesOf,
  isBusy,
  medianHash,
  nextUsage,
  planMerges,
  type ResizeLimits,
  type Usage,
} from './resize-plan.ts';

/** Milliseconds between two checks ("looks") of the partitions that this node leads. */
export const lookMs = 5_000;
/**
 * Looks between two surveys for merges, and until a split that failed or was useless is considered
 * again.
 */
export const looksPerSurvey = 12;
/** Splits, and merges, of one look. They are made one after the other. */
export const resizesMax = 16;
const changeMsMax = 60_000;
const sampleCount = 512;
/**
 * Partitions that are sampled in one turn of the event loop. Any number of them may be too large
 * and yet have no split.
 */
const samplesPerTurn = 32;

export interface ResizeContext {
  readonly node: Pick<
    KommanderNode,
    'isLeader' | 'partitionMap' | 'query' | 'splitPartition' | 'mergePartitions'
  >;
  readonly machines: ReadonlyMap<PartitionId, KeyValueMachine>;
  readonly limits: ResizeLimits;
  readonly clock: Pick<Clock, 'monotonicMs' | 'setTimer'>;
  readonly observer: Observer;
  /** Ends the resizing. */
  readonly signal: AbortSignal;
}

interface Resizing extends ResizeContext {
  lookCount: number;
  /** The usage of the partitions that this node leads. */
  led: ReadonlyMap<PartitionId, Usage>;
  /** The usage of all partitions, while this node leads partition 0. */
  surveyed: ReadonlyMap<PartitionId, Usage>;
  /** These partitions are not split before the next survey. */
  readonly postponed: Set<PartitionId>;
}

interface PlannedSplit {
  readonly info: PartitionInfo;
  readonly at: number;
  readonly reason: string;
}

/** Does nothing without a limit for splits. */
export function startResizing(context: ResizeContext): void {
  const { limits, clock, signal } = context;
  if (limits.splitBytes === undefined && limits.splitWritesPerSecond === undefined) return;
  const state: Resizing = {
    ...context,
    lookCount: 0,
    led: new Map(),
    surveyed: new Map(),
    postponed: new Set(),
  };
  const run = async (): Promise<void> => {
    await look(state).catch((error: unknown) => reportFailure(state, { error }));
    if (!signal.aborted) timer = clock.setTimer(lookMs, onTimer);
  };
  // A look never rejects. Its promise lets the clock of a test wait for it.
  const onTimer = (): unknown => run();
  let timer = clock.setTimer(lookMs, onTimer);
  signal.addEventListener('abort', () => timer.cancel());
}

async function look(state: Resizing): Promise<void> {
  const { node, observer, signal, postponed } = state;
  const options = { signal, timeoutMs: changeMsMax };
  for (const { info, at, reason } of await planSplits(state)) {
    if (!isUnchanged(state, info)) continue;
    const { partitionId } = info;
    try {
      const { partitionId: newId } = await node.splitPartition(partitionId, { ...options, at });
      observer({
        level: 'info',
        name: 'partition-split',
        fields: { partitionId, newId, at, reason },
      });
    } catch (error) {
      postponed.add(partitionId);
      reportFailure(state, { partitionId, reason, error });
    }
  }
  state.lookCount += 1;
  if (state.lookCount % looksPerSurvey !== 0) return;
  postponed.clear();
  await survey(state);
  const merges = planMerges(keyMapOf(node).partitions, state.surveyed, state.limits);
  for (const { target, source, reason } of merges.slice(0, resizesMax)) {
    if (!node.isLeader(0) || !isUnchanged(state, target) || !isUnchanged(state, source)) continue;
    const fields = { partitionId: target.partitionId, sourceId: source.partitionId, reason };
    try {
      await node.mergePartitions(target.partitionId, source.partitionId, options);
      observer({ level: 'info', name: 'partitions-merged', fields });
    } catch (error) {
      reportFailure(state, { ...fields, error });
    }
  }
}

/** Measures the partitions that this node leads. */
async function planSplits(state: Resizing): Promise<PlannedSplit[]> {
  const { node, machines, clock, limits } = state;
  const map = keyMapOf(node);
  const atMs = clock.monotonicMs();
  const led = new Map<PartitionId, Usage>();
  const splits: PlannedSplit[] = [];
  let sampledCount = 0;
  for (const info of settledRanges(map)) {
    const { partitionId, rangeVersion } = info;
    const machine = machines.get(partitionId);
    if (machine === undefined || !node.isLeader(partitionId)) continue;
    const { stateBytes: bytes, writeCount } = machine;
    const usage = nextUsage(state.led.get(partitionId), { rangeVersion, atMs, bytes, writeCount });
    led.set(partitionId, usage);
    const written = machine.sampleWrites(isBusy(usage, limits, 1) ? sampleCount : 0);
    if (splits.length === resizesMax || state.postponed.has(partitionId)) continue;
    const choices = excessesOf(usage, limits).map((excess) => {
      const keys = excess.unit === 'bytes' ? machine.sampleBytes(sampleCount) : written;
      const hashes = keys.map((key) => hashOfKey(key, map.keyRouting));
      const reason = `it has ${excess.amount} ${excess.unit}, more than ${excess.limit}`;
      return { info, at: medianHash(hashes, excess), reason };
    });
    const split = choices.find((each): each is PlannedSplit => each.at !== undefined);
    if (split !== undefined) splits.push(split);
    else if (choices[0] !== undefined) {
      state.postponed.add(partitionId);
      const reason = `${choices[0].reason}, but most belong to one ${map.keyRouting}`;
      state.observer({
        level: 'warn',
        name: 'partition-not-split',
        fields: { partitionId, reason },
      });
    }
    if (choices.length > 0 && ++sampledCount % samplesPerTurn === 0) await nextTurn();
  }
  state.led = led;
  return splits;
}

async function survey(state: Resizing): Promise<void> {
  const { node, clock, signal } = state;
  const partitions = node.isLeader(0) ? settledRanges(keyMapOf(node)) : [];
  const ids = partitions.map(({ partitionId }) => partitionId);
  const sizes = await surveySizes(node, ids, signal);
  const atMs = clock.monotonicMs();
  const surveyed = new Map<PartitionId, Usage>();
  for (const { partitionId, rangeVersion } of partitions) {
    const size = sizes.get(partitionId);
    if (size === undefined) continue;
    // The log index counts the writes, whichever replica answers.
    const now = { rangeVersion, atMs, bytes: size.stateBytes, writeCount: size.index };
    surveyed.set(partitionId, nextUsage(state.surveyed.get(partitionId), now));
  }
  state.surveyed = surveyed;
}

/** The partitions with keys that take no part in a split or merge. */
function settledRanges({ partitions, changes }: PartitionMapInfo): PartitionInfo[] {
  const changing = new Set(changes.flatMap(({ sourceId, targetId }) => [sourceId, targetId]));
  return partitions.filter(({ partitionId, range }) => range && !changing.has(partitionId));
}

/** The changes before this one took time, in which somebody else may have changed the range. */
function isUnchanged({ node }: Resizing, { partitionId, rangeVersion }: PartitionInfo): boolean {
  return settledRanges(keyMapOf(node)).some(
    (each) => each.partitionId === partitionId && each.rangeVersion === rangeVersion,
  );
}

function reportFailure(
  { observer, signal }: Resizing,
  fields: Readonly<Record<string, unknown>>,
): void {
  const level = isKommanderError(fields.error) ? 'warn' : 'error';
  if (!signal.aborted) observer({ level, name: 'resize-failed', fields });
}
