// `demo --split`: one partition on three nodes becomes many on five. Around each split, merge and
// moved leader, an extra writer for each range concerned measures how long that range takes no
// writes. It uses only the HTTP API.

import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { BalanceJson, PartitionsJson } from '../../http/operators/json/partitions.ts';
import { type Hashes, hashOfKey } from '../../index.ts';
import { callRoute, fetchPartitions } from '../remote/requests.ts';
import { type Target, targetAt } from '../remote/target.ts';
import type { Wire } from '../remote/wire.ts';
import type { Cluster } from './cluster.ts';
import { join, timeOf } from './growth.ts';
import type { Load } from './load.ts';

/** The number of partitions at which the two other nodes join. */
const joinCount = 8;
/** The most repetitions of each measurement: a merge, a leadership transfer, and no change. */
const repeatsMax = 8;
const balanceMsMax = 600_000;
/** Attempts of a request that the balancer's moves get in the way of. */
const attemptsMax = 50;
const pollMs = 200;

/** The interruptions by kind of change, in milliseconds. `idle` has no change, for comparison. */
export type Pauses = Readonly<Record<'split' | 'merge' | 'transfer' | 'idle', number[]>>;

interface SplitContext {
  readonly cluster: Cluster;
  readonly load: Load;
  /** The number of partitions at the end; at least 2. */
  readonly partitionCount: number;
  readonly pauses: Pauses;
  readonly print: (text: string) => void;
  /** Ends the run early. */
  readonly signal: AbortSignal;
}

/** A partition that owns a range of key hashes. */
type Owner = Wire<PartitionsJson>['partitions'][number] & Hashes;

/** @throws Error a change was refused, or the cluster did not become balanced */
export async function splitAndSpread(run: SplitContext): Promise<void> {
  const { cluster, partitionCount, print, signal } = run;
  const repeats = Math.min(repeatsMax, Math.floor(partitionCount / 2));
  try {
    await splitUpTo(run, Math.min(joinCount, partitionCount));
    for (const node of cluster.nodes.filter(({ phase }) => phase === 'outside'))
      print(`${node.nodeId} joined in ${await timeOf(join(run, node))}`);
    await awaitBalance(run);
    await splitUpTo(run, partitionCount);
    for (let at = 0; at < repeats; at++) {
      const position = Math.floor((at * (partitionCount - repeats)) / repeats);
      await withRetries(run, () => merge(run, position));
      await withRetries(run, () => moveLeader(run, position));
      await measure(run, 'idle', [await ownerAt(run, position)], () => pause(pollMs));
    }
    print(
      `merged down to ${partitionCount - repeats}, and moved the leaders of the merged partitions`,
    );
    await splitUpTo(run, partitionCount);
    await awaitBalance(run);
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

/** Halves the widest range until there are `count`. */
async function splitUpTo(run: SplitContext, count: number): Promise<void> {
  const widthOf = ({ fromHash, endHash }: Hashes): number => endHash - fromHash;
  for (let all = await owners(run); all.length < count; all = await owners(run)) {
    const widest = all.reduce((best, each) => (widthOf(each) > widthOf(best) ? each : best));
    const at = widest.fromHash + Math.floor(widthOf(widest) / 2);
    const halves = [
      { ...widest, endHash: at },
      { ...widest, fromHash: at },
    ];
    await withRetries(run, () =>
      measure(run, 'split', halves, () => post(run, `${widest.partition}/split`, { at })),
    );
    if (all.length + 1 === count) run.print(`split into ${count} partitions`);
  }
}

async function merge(run: SplitContext, position: number): Promise<void> {
  const [target, source] = [await ownerAt(run, position), await ownerAt(run, position + 1)];
  const body = { source: source.partition };
  await measure(run, 'merge', [target, source], () => post(run, `${target.partition}/merge`, body));
}

async function moveLeader(run: SplitContext, position: number): Promise<void> {
  const owner = await ownerAt(run, position);
  const to = owner.voters?.find((voter) => voter !== owner.leader);
  if (to !== undefined)
    await measure(run, 'transfer', [owner], () => post(run, `${owner.partition}/transfer`, { to }));
}

async function measure(
  { load, pauses }: SplitContext,
  kind: keyof Pauses,
  ranges: readonly Hashes[],
  change: () => Promise<unknown>,
): Promise<void> {
  pauses[kind].push(Math.round(await load.longestGapMs(ranges.map(keyIn), change)));
}

/** Finds a key in the range. Ranges are so wide that at least one key in a few thousand fits. */
function keyIn({ fromHash, endHash }: Hashes): string {
  for (let count = 0; ; count++) {
    const key = `probe-${count}`;
    const hash = hashOfKey(key);
    if (fromHash <= hash && hash < endHash) return key;
  }
}

async function awaitBalance(run: SplitContext): Promise<void> {
  const beganMs = performance.now();
  for (;;) {
    await pause(pollMs, undefined, { signal: run.signal });
    const { state, nodes, problems } = await withRetries(run, () =>
      callRoute<BalanceJson>(targetOf(run), '/v1/balance'),
    );
    const waitedMs = performance.now() - beganMs;
    const shares = nodes.map(({ node, replicas, leaders }) => `${node} ${replicas}/${leaders}`);
    const text = `after ${(waitedMs / 1_000).toFixed(1)} s; replicas/leaders: ${shares.join(', ')}`;
    if (state === 'balanced') return run.print(`balanced ${text}`);
    if (waitedMs > balanceMsMax) throw new Error([`not balanced ${text}`, ...problems].join('\n'));
  }
}

async function withRetries<Result>(
  { signal, print }: SplitContext,
  attempt: () => Promise<Result>,
): Promise<Result> {
  for (let count = 1; ; count++) {
    try {
      return await attempt();
    } catch (error) {
      if (!isKommanderError(error) || count === attemptsMax) throw error;
      const isRetryable = error.code.startsWith('TRANSFER_') || !error.mayHaveCommitted;
      if (!isRetryable) throw error;
      if (count === 1) print(`trying again: ${error.message}`);
      await pause(pollMs, undefined, { signal });
    }
  }
}

/** The partitions that own keys, in the order of their hash ranges. */
async function owners(run: SplitContext): Promise<Owner[]> {
  const { partitions } = await fetchPartitions(targetOf(run));
  return partitions
    .flatMap((each) => (each.range ? { ...each, ...each.range } : []))
    .sort((one, other) => one.fromHash - other.fromHash);
}

async function ownerAt(run: SplitContext, position: number): Promise<Owner> {
  return must((await owners(run))[position], 'only the demo merges its partitions');
}

function post(run: SplitContext, path: string, body: object): Promise<unknown> {
  return callRoute(targetOf(run), `/v1/partitions/${path}`, { body, signal: run.signal });
}

function targetOf({ cluster }: SplitContext): Target {
  return targetAt(must(cluster.nodes[0], 'there are nodes').url);
}
