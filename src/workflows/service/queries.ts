// The queries of the workflow service. Most find one run by its key, and return a view of it. All
// versions of the service have these queries, so they read the state of version 1 too.

import { query, unchecked } from '../../index.ts';
import { markBuffers } from '../buffers.ts';
import { recalledId } from './ids.ts';
import { inputs, listing } from './inputs.ts';
import { timeInId } from './key-base.ts';
import { runAt } from './shard-runs.ts';
import { queueOf } from './signals.ts';
import { type AnyShard, keyOf, type Run, type RunName, type Shards, shardOf } from './state.ts';
import { type TimelineRequest, timelineOf } from './timeline.ts';
import {
  type Backlog,
  backlogsOf,
  countsOf,
  detailsOf,
  endingOf,
  listOf,
  mergedNewestFirst,
  type Progress,
  pageOf,
  progressOfId,
  scriptOf,
  summedCounts,
} from './views.ts';

type View<Answer> = (run: Run, shard: AnyShard) => Answer;

/** A query that gives a view of one run, or undefined if the run is not kept. */
export function ofRun<Answer>(
  view: View<Answer>,
): (state: Shards, name: RunName) => Answer | undefined {
  return (state, name) => viewOf(state, keyOf(name), view);
}

function viewOf<Answer>(state: Shards, key: string, view: View<Answer>): Answer | undefined {
  const shard = state.get(shardOf(key));
  const run = shard && runAt(shard, key);
  return shard && run && view(run, shard);
}

function progressOf(state: Shards, key: string, timeMs: number): Progress | undefined {
  const kept = viewOf(state, key, (run) => ({
    stamp: run.stamp,
    ending: endingOf(run),
    ...(run.parent && { parent: run.parent.run }),
  }));
  if (kept !== undefined) return kept;
  // A finished run is dropped after a while, but its id and outcome are remembered for longer.
  const recalled = recalledId(state.get(shardOf(key))?.ids, key, timeMs);
  return recalled && progressOfId(key, recalled.outcome);
}

/** The query `timeline`, which tells whether this version of the service would refuse a retry. */
export function timelineQuery(version: number) {
  return query({ key: inputs.named.key }, (state: Shards, question: TimelineRequest) =>
    viewOf(state, keyOf(question), (run, shard) => timelineOf(run, { shard, version }, question)),
  );
}

/** For the option `queries` of each version. */
export const queries = {
  inspect: query(
    inputs.named,
    ofRun((run, shard) => markBuffers(detailsOf(run, shard))),
  ),
  timeline: timelineQuery(1),
  script: query(
    inputs.named,
    ofRun((run) => {
      const beganAtMs = timeInId((run.continuation ?? run).uid);
      return markBuffers({ ...scriptOf(run), beganAtMs, queue: queueOf(run) });
    }),
  ),
  progress: query(inputs.named, (state: Shards, name, { timeMs }) =>
    markBuffers(progressOf(state, keyOf(name), timeMs)),
  ),
  history: query(inputs.history, (state: Shards, { run: key, from }) =>
    viewOf(state, key, (run) => markBuffers({ stamp: run.stamp, entries: pageOf(run, from) })),
  ),
  list: query({ input: listing, combine: mergedNewestFirst, public: true }, listOf),
  counts: query(
    { input: unchecked<object | void>(), combine: summedCounts, public: true },
    countsOf,
  ),
  backlogs: query({ combine: (parts: Backlog[][]) => parts.flat(), public: true }, backlogsOf),
};
