// What do a backup, a new member and a returning follower cost when the state in SQLite is large?
// Two processes fill one partition, and a third joins them. During each operation, callers in the
// leader's process update random rows at a steady rate. It needs Linux, and disk space for five
// times the state. `benchmarks/README.md` explains the columns.
//
//   npm run bench -- large-state [--megabytes 1000] [--per-second 100]

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { numberOf, reportUsage } from './support/arguments.ts';
import { compiledEntry, freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import { markdownOf } from './support/figures.ts';
import type { LargeStateRequests } from './support/large-state-node.ts';
import { describeMachine } from './support/machine-load.ts';
import { measureResources, type ResourceUse } from './support/resource-use.ts';
import { withStoreRoot } from './support/store-root.ts';

type Member = NodeProcess<LargeStateRequests>;

interface Bench {
  readonly root: string;
  readonly leader: Member;
  readonly perSecond: number;
}

const { values } = parseArgs({
  options: {
    megabytes: { type: 'string', default: '1000' },
    'per-second': { type: 'string', default: '100' },
  },
});

/** By default the nodes keep a log as large as the state, which would take long to outgrow. */
const trailingEntries = 4_096;
/** The writes that a follower misses while the leader keeps its log. */
const missedCount = 20_000;
const operationMsMax = 3_600_000;
const head = [
  ...['operation', 's', 'longest write ms', 'elections', 'snapshots', 'problems'],
  ...['leader', 'follower'].map((role) => `${role}: CPU s, read GB, written GB, disk GB, RSS MB`),
];
const started: Member[] = [];

async function main(root: string): Promise<void> {
  const byteCount = 1e6 * numberOf('megabytes', values.megabytes, { min: 10, max: 100_000 });
  const perSecond = numberOf('per-second', values['per-second'], { min: 1, max: 100_000 });
  console.log(describeMachine(root));
  const [a = '', b = '', c = ''] = await freeEndpoints(3);
  const members = { a, b };
  const open = (member: Member): Promise<undefined> => {
    const { nodeId } = member;
    const place = { nodeId, listen: { a, b }[nodeId] ?? c, data: join(root, nodeId) };
    const cluster = nodeId in members ? { members } : { join: [a, b] };
    return member.ask('open', { ...place, ...cluster, trailingEntries });
  };
  const source = join(import.meta.dirname, 'support/large-state-node.ts');
  const entry = compiledEntry(join(root, 'program'), source);
  const founders = [start({ root, entry }, 'a'), start({ root, entry }, 'b')];
  await Promise.all(founders.map(open));
  const leader = await leaderAmong(founders);
  const bench = { root, leader, perSecond };
  await leader.ask('fill', { byteCount });
  await compactLog(leader);
  for (const member of founders) await catchUp(leader, member);

  console.log(`${byteCount / 1e9} GB, ${perSecond} writes/s\n${markdownOf(head, [])}`);
  await measure(bench, 'writes alone', undefined, () => pause(10_000));
  await measure(bench, 'backup', undefined, () => leader.ask('backup'));
  const admit = async (operation: string): Promise<Member> => {
    const member = start({ root, entry }, 'c');
    await measure(bench, operation, member, () => open(member).then(() => catchUp(leader, member)));
    return member;
  };
  await compactLog(leader);
  await (await admit('new member')).kill();
  await leader.ask('update', { count: missedCount });
  const follower = await admit('return within the log');
  await compactLog(leader);
  await follower.kill();
  await compactLog(leader);
  await admit('return after the log');
  const outcome = await leader.ask('verify');
  if (outcome !== 'equal') throw new Error(`the comparison of the replicas says "${outcome}"`);
}

function start({ root, entry }: Record<'root' | 'entry', string>, nodeId: string): Member {
  mkdirSync(join(root, nodeId), { recursive: true, mode: 0o700 });
  const member: Member = new NodeProcess(nodeId, false, entry);
  member.answerMsMax = operationMsMax;
  started.push(member);
  return member;
}

async function leaderAmong(members: readonly Member[]): Promise<Member> {
  for (const endMs = performance.now() + 60_000; performance.now() < endMs; await pause(100)) {
    for (const member of members)
      if ((await member.ask('position')).leader === member.nodeId) return member;
  }
  throw new Error('no node leads');
}

/** Afterwards, no entry or snapshot from before can serve a follower. */
async function compactLog(leader: Member): Promise<void> {
  await leader.ask('update', { count: 2 * trailingEntries });
  await leader.ask('checkpoint');
}

/** Waits until `follower` has applied what the leader had a moment ago. */
async function catchUp(leader: Member, follower: Member): Promise<void> {
  for (const endMs = performance.now() + operationMsMax; performance.now() < endMs;) {
    const { lastApplied } = await leader.ask('position');
    await pause(200);
    if ((await follower.ask('position')).lastApplied >= lastApplied) return;
  }
  throw new Error(`node ${follower.nodeId} does not catch up`);
}

/** Runs `work` under the load, and prints its row. */
async function measure(
  { root, leader, perSecond }: Bench,
  operation: string,
  follower: Member | undefined,
  work: () => Promise<unknown>,
): Promise<void> {
  const members = follower === undefined ? [leader] : [leader, follower];
  await leader.ask('lead');
  await leader.ask('incidents');
  const { term } = await leader.ask('position');
  await leader.ask('startLoad', { perSecond });
  const ends = members.map(({ pid, nodeId }) => measureResources(pid, join(root, nodeId)));
  const startMs = performance.now();
  await work();
  const seconds = (performance.now() - startMs) / 1_000;
  const [leaderUse, followerUse] = ends.map((end) => end());
  await leader.ask('stopLoad');
  const incidents = await Promise.all(members.map((member) => member.ask('incidents')));
  const cells = [
    operation,
    seconds.toFixed(1),
    incidents[0]?.longestWriteMs.toFixed(0),
    (await leader.ask('position')).term - term,
    incidents[1]?.restoreCount ?? '–',
    incidents.flatMap(({ problems }) => problems).join(', ') || 'none',
    ...[leaderUse, followerUse].map(useCell),
  ];
  console.log(`| ${cells.join(' | ')} |`);
}

function useCell(use: ResourceUse | undefined): string {
  if (use === undefined) return '–';
  const sizes = [use.readBytes, use.writtenBytes, use.peakDiskBytes];
  return [
    use.cpuSeconds.toFixed(1),
    ...sizes.map((byteCount) => (byteCount / 1e9).toFixed(2)),
    (use.peakResidentBytes / 1e6).toFixed(0),
  ].join(', ');
}

await withStoreRoot('large-state', async (root) => {
  try {
    await main(root);
  } finally {
    await Promise.all(started.map((member) => member.kill()));
  }
}).catch(reportUsage);
