// Does a node that comes back disturb the others? Three processes over TCP on loopback with
// durable stores; the machine of each is a table of `--state-mib`. One follower ends, the others
// write `--entries` and compact their logs beyond it, it starts again and catches up by snapshot
// and tail. Callers in the leader's process write at a steady rate meanwhile.
//
//   npm run bench -- catch-up [--json] [--entries 1000000] [--wal rocksdb|segment|sqlite] [--state-mib 256]
//     [--snapshots-from leader|followers] [--per-second 500] [--seconds 10] [--yielding] [--profile DIR]
//
// A latency counts from the moment at which a write was due, so that a stall is seen by every write
// that falls into it. The undisturbed load is measured before and after, and the ratio is to the
// mean of both p99s: a machine that does other work changes in between. Catching up begins with the
// start of the process (on the same cores, with code that is not compiled yet) and ends when the
// follower has applied what the leader had. The benchmark fails when the state did not come by
// snapshot, or is another one at the end. With `--yielding` the process that comes back takes no
// core from the others, as if it had a machine of its own: what is left is what the cluster does
// for it, and the disk. `--profile` writes V8 profiles of the time of catching up.
//
// Expected (2 quiet cores, one disk): a ratio of 1.5 to 2.0 with `--yielding`. Without it 2.0 to
// 2.8, also for what has no part in the transfer: the process that comes back keeps half of a core
// busy while it receives and one while it restores, and all four processes and the collectors of
// garbage share two. Caught up in 6 to 7 s at 60 MiB/s (`snapshotBytesPerSecond` allows 64).

import { availableParallelism } from 'node:os';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { choiceOf, numberOf } from './support/arguments.ts';
import { type NodeProcess, startCluster } from './support/cluster-processes.ts';
import { type Latencies, quantileMs } from './support/latencies.ts';
import type { TableProgress } from './support/node-requests.ts';
import { checkTables, comeBack, leaveBehind, profiled } from './support/returning-node.ts';
import { rounded, sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';
import { tableEntryBytes } from './support/table-machine.ts';

const { values } = parseArgs({
  options: {
    json: { type: 'boolean', default: false },
    entries: { type: 'string', default: '1000000' },
    wal: { type: 'string', default: 'rocksdb' },
    'state-mib': { type: 'string', default: '256' },
    'per-second': { type: 'string', default: '500' },
    seconds: { type: 'string', default: '10' },
    'snapshots-from': { type: 'string', default: 'leader' },
    yielding: { type: 'boolean', default: false },
    profile: { type: 'string' },
  },
});

const mebibyte = 1_048_576;
const warmUpMs = 3_000;
const entryCount = numberOf('entries', values.entries, { min: 10_000, max: 100_000_000 });
const stateMebibytes = numberOf('state-mib', values['state-mib'], { min: 1, max: 4_096 });
const perSecond = numberOf('per-second', values['per-second'], { min: 10, max: 100_000 });
const measureMs = numberOf('seconds', values.seconds, { min: 1, max: 3_600 }) * 1_000;
const wal = choiceOf('wal', values.wal, ['rocksdb', 'segment', 'sqlite']);
const snapshotsFrom = choiceOf('snapshots-from', values['snapshots-from'], ['leader', 'followers']);

interface LoadResult {
  readonly count: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  readonly failures: Readonly<Record<string, number>>;
  readonly leaderChanges: number;
}

interface CatchUpResult {
  /** From the start of the process until everything was applied. */
  readonly seconds: number;
  /** From the moment at which the node was open until the state began to be restored. */
  readonly transferSeconds: number;
  readonly restoreSeconds: number;
  readonly snapshotMebibytes: number;
  readonly snapshotMebibytesPerSecond: number;
  /** Entries that the follower applied itself: the rest came with the snapshot. */
  readonly appliedCount: number;
}

async function main(directory: string): Promise<void> {
  const tableBytes = stateMebibytes * mebibyte;
  await using cluster = await startCluster({
    partitions: 1,
    placement: 'one',
    wal,
    directory,
    tableBytes,
    snapshotsFrom,
  });
  const leader = must(cluster.leaders[0], 'the partition has a leader');
  const away = must(
    cluster.nodes.find((node) => node !== leader),
    'a cluster has followers',
  );
  const before = await measureLoad(leader, () => pause(measureMs));
  const fillSeconds = await leaveBehind(cluster, {
    ...{ leader, away, entryCount },
    compactedCountMin: entryCount / 2,
  });
  const back = cluster.restart(away, values.yielding);
  let catchUp: CatchUpResult | undefined;
  const during = await measureLoad(leader, async () => {
    const startedMs = performance.now();
    const progress = await profiled([leader, back], values.profile, () =>
      comeBack(cluster, { leader, back }),
    );
    catchUp = catchUpOf(progress, performance.now() - startedMs);
  });
  const after = await measureLoad(leader, () => pause(measureMs));
  await checkTables(cluster);
  await Promise.all(cluster.nodes.map((node) => node.ask('close')));
  const ratio = during.p99Ms / ((before.p99Ms + after.p99Ms) / 2);
  report({ before, during, after, ratio: rounded(ratio), fillSeconds, catchUp });
}

/** The load at its steady rate while `work` is done. */
async function measureLoad(leader: NodeProcess, work: () => Promise<void>): Promise<LoadResult> {
  await leader.ask('startSteadyLoad', { perSecond, bytes: tableEntryBytes });
  await pause(warmUpMs);
  await leader.ask('latencies');
  const { leaderChanges } = await leader.ask('mark');
  await work();
  await leader.ask('stopLoad');
  const mark = await leader.ask('mark');
  return {
    ...percentiles(await leader.ask('latencies')),
    failures: mark.failures,
    leaderChanges: mark.leaderChanges - leaderChanges,
  };
}

function percentiles(
  latencies: Latencies,
): Pick<LoadResult, 'count' | 'p50Ms' | 'p99Ms' | 'maxMs'> {
  const at = (share: number): number => quantileMs(latencies, share);
  return { count: sum(latencies), p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1) };
}

/** @throws Error the entries came one by one */
function catchUpOf(progress: TableProgress, durationMs: number): CatchUpResult {
  const { openedMs, appliedCount, restores, tableBytes } = progress;
  // What the node's own store had was restored while it opened.
  const restore = restores.find(({ startedMs }) => startedMs > openedMs);
  if (restore === undefined || appliedCount >= entryCount) {
    throw new Error(
      `the follower did not catch up by snapshot: it applied ${appliedCount} entries, and restored ${restores.length} times`,
    );
  }
  const transferSeconds = (restore.startedMs - openedMs) / 1_000;
  return {
    seconds: rounded(durationMs / 1_000),
    transferSeconds: rounded(transferSeconds),
    restoreSeconds: rounded((restore.endedMs - restore.startedMs) / 1_000),
    snapshotMebibytes: rounded(tableBytes / mebibyte),
    snapshotMebibytesPerSecond: rounded(tableBytes / mebibyte / transferSeconds),
    appliedCount,
  };
}

interface Results {
  readonly before: LoadResult;
  readonly during: LoadResult;
  readonly after: LoadResult;
  readonly ratio: number;
  readonly fillSeconds: number;
  readonly catchUp: CatchUpResult | undefined;
}

function report(results: Results): void {
  const machine = { cores: availableParallelism(), node: process.version };
  const asked = {
    wal,
    snapshotsFrom,
    isYielding: values.yielding,
    entryCount,
    stateMebibytes,
    perSecond,
  };
  if (values.json) {
    console.log(JSON.stringify({ benchmark: 'catch-up', machine, ...asked, ...results }));
    return;
  }
  const { before, during, after, ratio, fillSeconds } = results;
  const catchUp = must(results.catchUp, 'the follower came back');
  console.log(
    `${wal}, snapshot from ${snapshotsFrom}, ${perSecond} writes/s; ${entryCount} entries in ${fillSeconds} s`,
  );
  console.log(loadLine('undisturbed, before', before));
  console.log(loadLine('while catching up', during));
  console.log(loadLine('undisturbed, after', after));
  console.log(`p99 while catching up: ${ratio} times the undisturbed one`);
  console.log(
    `caught up in ${catchUp.seconds} s: snapshot of ${catchUp.snapshotMebibytes} MiB received in ${catchUp.transferSeconds} s ` +
      `(${catchUp.snapshotMebibytesPerSecond} MiB/s), restored in ${catchUp.restoreSeconds} s, then ${catchUp.appliedCount} entries`,
  );
}

function loadLine(title: string, result: LoadResult): string {
  const { count, p50Ms, p99Ms, maxMs, failures, leaderChanges } = result;
  const failed = Object.entries(failures).map(([code, number]) => `, ${number} ${code}`);
  const changes = leaderChanges === 0 ? '' : `, ${leaderChanges} leader changes`;
  return `${title.padEnd(20)} p50 ${p50Ms} ms, p99 ${p99Ms} ms, max ${maxMs} ms (${count} writes${failed.join('')}${changes})`;
}

await withStoreRoot('catch-up', main);
