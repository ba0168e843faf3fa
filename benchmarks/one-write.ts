// Where does the time of one write go? Three durable nodes make one write at a time, and note on
// the machine's monotonic clock when each write passes each hand-off. It prints the medians, by the
// follower whose answer came first.
//
//   npm run bench -- one-write [--warm-up 30] [--seconds 3]

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { freePorts } from '../test/support/ports.ts';
import { durationMsOf, reportUsage } from './support/arguments.ts';
import { describeMachine } from './support/machine-load.ts';
import type { HandOff, Moment, OneWriteTask } from './support/one-write-node.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    'warm-up': { type: 'string', default: '30' },
    seconds: { type: 'string', default: '3' },
  },
});

const steps: readonly (readonly [HandOff, 'leader' | 'follower', string])[] = [
  ['append sent', 'leader', 'the leader hands the entry to its transport'],
  ['store begun', 'leader', 'the leader begins to store it'],
  ['append received', 'follower', 'the follower has received it'],
  ['store begun', 'follower', 'the follower begins to store it'],
  ['store ended', 'leader', 'the leader has synced it'],
  ['store ended', 'follower', 'the follower has synced it'],
  ['answer sent', 'follower', 'the follower hands its answer to its transport'],
  ['answer received', 'leader', 'the leader has received an answer'],
  ['applied', 'leader', 'the entry is committed and applied'],
  ['returned', 'leader', 'the caller continues'],
];

/** Microseconds of the first time that a node passed a hand-off with an entry. */
type Timeline = (name: HandOff, index: number) => number;

async function main(root: string): Promise<void> {
  const warmUpMs = durationMsOf('warm-up', values['warm-up']);
  const measureMs = durationMsOf('seconds', values.seconds);
  const ports = await freePorts(3);
  const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
  console.log(describeMachine(root));
  const children = Object.keys(members).map((nodeId, at) => {
    const task: OneWriteTask = { nodeId, members, path: join(root, nodeId), isCaller: at === 0 };
    return fork(join(import.meta.dirname, 'support/one-write-node.ts'), [JSON.stringify(task)]);
  });
  try {
    await momentsAfter(children, warmUpMs);
    report(await momentsAfter(children, measureMs));
  } finally {
    const ends = children.map((child) => once(child, 'exit'));
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(ends);
  }
}

/** What each node noted last, after `waitMs`. */
function momentsAfter(children: readonly ChildProcess[], waitMs: number): Promise<Moment[][]> {
  return Promise.all(
    children.map(async (child) => {
      child.send(waitMs);
      return (await once(child, 'message'))[0] as Moment[];
    }),
  );
}

function report([leaderMoments = [], ...others]: readonly Moment[][]): void {
  const [leader, followers] = [timelineOf(leaderMoments), others.map(timelineOf)];
  const rows = leaderMoments
    .filter(([name]) => name === 'called')
    .map(([, index, calledAt]) => {
      const sentAt = (each: Timeline): number => each('answer sent', index);
      const follower = must(followers.toSorted((a, b) => sentAt(a) - sentAt(b))[0], 'it has two');
      return steps.map(([name, role]) => ({ leader, follower })[role](name, index) - calledAt);
    })
    .filter((row) => row.every(Number.isFinite));
  console.log(`µs since the call, the median of ${rows.length} writes`);
  const medians = steps.map(([, , text], at) => ({
    text,
    micros: median(rows.map((row) => row[at] as number)),
  }));
  for (const { text, micros } of medians.sort((a, b) => a.micros - b.micros))
    console.log(`${micros.toFixed(0).padStart(6)}  ${text}`);
}

function timelineOf(moments: readonly Moment[]): Timeline {
  const times = new Map(moments.toReversed().map(([name, index, at]) => [`${name} ${index}`, at]));
  return (name, index) => times.get(`${name} ${index}`) ?? Number.POSITIVE_INFINITY;
}

await withStoreRoot('one-write', main).catch(reportUsage);
