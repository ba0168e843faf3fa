// Automatically splits the partitions of one state machine that are too large or too busy, and
// merges small neighbours. It runs on every node, and `plan.ts` has the rules. How partitions are
// measured, and where they are split, depends on the machine (`ResizedMachine`).
//
// There are two rhythms. In a look, every few seconds, the node measures the partitions that it
// leads, and splits those with an excess: more bytes, or more writes per second, than the limit.
// Less often, a survey measures all partitions to plan merges. A partition's `Usage` is its latest
// measurement with the recent history.

import { setImmediate as nextTurn } from 'node:timers/promises';
import { isKommanderError } from '../base/errors.ts';
import type { PartitionInfo, PartitionMapInfo } from '../node/shared/api/map.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { PartitionId } from '../ports/wal.ts';
import {
  type Excess,
  excessesOf,
  type Measurement,
  nextUsage,
  planMerges,
  type ResizeLimits,
  type Usage,
} from './plan.ts';

/** Milliseconds between two looks. */
export const lookMs = 5_000;
/**
 * Looks between two surveys, and until a split
 * that failed or was useless is considered again.
 */
export const looksPerSurvey = 12;
/** Splits, and merges, of one look. They are made one after the other. */
export const resizesMax = 16;
const changeMsMax = 60_000;
/**
 * Partitions whose keys are sampled for a split point before the event loop gets a turn.
 * `resizesMax` does not bound this work, because any number of them may be too large and yet have
 * no useful split point.
 */
const samplesPerTurn = 32;

export type Size = Pick<Measurement, 'bytes' | 'writeCount'>;

/** What resizing needs to know of a machine. */
export interface ResizedMachine {
  /** Its name in the option `machines`; absent for `stateMachine`. */
  readonly name?: string;
  /** The size of this node's replica. */
  sizeOf(info: PartitionInfo): Size | undefined;
  /**
   * Called at every look at a partition that this node leads.
   * @returns a function that gives the hash at which a split reduces an excess, or a string that
   * says why no split does
   */
  splitterOf(info: PartitionInfo, usage: Usage): (excess: Excess) => number | string;
  /** The sizes by which this node plans merges. It leaves out those that it does not know. */
  survey(partitions: readonly PartitionInfo[]): Promise<ReadonlyMap<PartitionId, Size>>;
  /** Whether this node is the one to merge a neighbour into this partition. */
  mayMerge(targetId: PartitionId): boolean;
}

export interface ResizeContext {
  readonly node: Pick<
    KommanderNode,
    'isLeader' | 'partitionMap' | 'splitPartition' | 'mergePartitions'
  >;
  readonly machine: ResizedMachine;
  readonly limits: ResizeLimits;
  readonly clock: Pick<Clock, 'monotonicMs' | 'setTimer'>;
  readonly observer: Observer;
  /** Ends the resizing. */
  readonly signal: AbortSignal;
}

interface Resizing extends ResizeContext {
  checkCount: number;
  /** The usage of the partitions that this node leads. */
  leaderUsage: ReadonlyMap<PartitionId, Usage>;
  /** The usage by which this node plans merges. */
  surveyedUsage: ReadonlyMap<PartitionId, Usage>;
  /** These partitions are not split before the next survey. */
  readonly postponedIds: Set<PartitionId>;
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
    checkCount: 0,
    leaderUsage: new Map(),
    surveyedUsage: new Map(),
    postponedIds: new Set(),
  };
  const run = async (): Promise<void> => {
    await checkPartitions(state).catch((error: unknown) => reportFailure(state, { error }));
    if (!signal.aborted) timer = clock.setTimer(lookMs, onTimer);
  };
  // A look never rejects. Its promise lets the clock of a test wait for it.
  const onTimer = (): unknown => run();
  let timer = clock.setTimer(lookMs, onTimer);
  signal.addEventListener('abort', () => timer.cancel());
}

async function checkPartitions(state: Resizing): Promise<void> {
  const { node, observer, signal, postponedIds } = state;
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
      postponedIds.add(partitionId);
      reportFailure(state, { partitionId, reason, error });
    }
  }
  state.checkCount += 1;
  if (state.checkCount % looksPerSurvey !== 0) return;
  postponedIds.clear();
  await survey(state);
  const merges = planMerges(mapOf(state).partitions, state.surveyedUsage, state.limits);
  for (const { target, source, reason } of merges.slice(0, resizesMax)) {
    if (!state.machine.mayMerge(target.partitionId)) continue;
    if (!isUnchanged(state, target) || !isUnchanged(state, source)) continue;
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
  const { node, machine, clock, limits } = state;
  const atMs = clock.monotonicMs();
  const led = new Map<PartitionId, Usage>();
  const splits: PlannedSplit[] = [];
  let sampledCount = 0;
  for (const info of settledRanges(mapOf(state))) {
    const { partitionId, rangeVersion } = info;
    const size = node.isLeader(partitionId) ? machine.sizeOf(info) : undefined;
    if (size === undefined) continue;
    const usage = nextUsage(state.leaderUsage.get(partitionId), { rangeVersion, atMs, ...size });
    led.set(partitionId, usage);
    const splitFor = machine.splitterOf(info, usage);
    if (splits.length === resizesMax || state.postponedIds.has(partitionId)) continue;
    const choices = excessesOf(usage, limits).map((excess) => {
      const reason = `it has ${excess.amount} ${excess.unit}, more than ${excess.limit}`;
      return { info, at: splitFor(excess), reason };
    });
    const split = choices.find((each): each is PlannedSplit => typeof each.at === 'number');
    if (split !== undefined) splits.push(split);
    else if (choices[0] !== undefined) {
      state.postponedIds.add(partitionId);
      const reason = `${choices[0].reason}, but ${choices[0].at}`;
      state.observer({
        level: 'warn',
        name: 'partition-not-split',
        fields: { partitionId, reason },
      });
    }
    if (choices.length > 0 && ++sampledCount % samplesPerTurn === 0) await nextTurn();
  }
  state.leaderUsage = led;
  return splits;
}

async function survey(state: Resizing): Promise<void> {
  const { machine, clock } = state;
  const partitions = settledRanges(mapOf(state));
  const sizes = await machine.survey(partitions);
  const atMs = clock.monotonicMs();
  const surveyed = new Map<PartitionId, Usage>();
  for (const { partitionId, rangeVersion } of partitions) {
    const size = sizes.get(partitionId);
    if (size === undefined) continue;
    const now = { rangeVersion, atMs, ...size };
    surveyed.set(partitionId, nextUsage(state.surveyedUsage.get(partitionId), now));
  }
  state.surveyedUsage = surveyed;
}

/** The node's map, with only the partitions of the machine. */
function mapOf({ node, machine }: Resizing): PartitionMapInfo {
  const map = node.partitionMap();
  return { ...map, partitions: map.partitions.filter((each) => each.machine === machine.name) };
}

/** The partitions with keys that take no part in a split or merge. */
function settledRanges({ partitions, changes }: PartitionMapInfo): PartitionInfo[] {
  const changing = new Set(changes.flatMap(({ sourceId, targetId }) => [sourceId, targetId]));
  return partitions.filter(({ partitionId, range }) => range && !changing.has(partitionId));
}

/** The changes before this one took time, in which somebody else may have changed the range. */
function isUnchanged(state: Resizing, { partitionId, rangeVersion }: PartitionInfo): boolean {
  return settledRanges(mapOf(state)).some(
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
