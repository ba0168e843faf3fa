// The queries that all versions of the service have. They read the state of version 1 too.

import { query, unchecked } from '../../index.ts';
import { markBuffers } from '../buffers.ts';
import { inputs, listing } from './inputs.ts';
import {
  type AnyShard,
  keyOf,
  type Run,
  type RunName,
  runAt,
  type Shards,
  shardOf,
} from './state.ts';
import {
  added,
  type Backlog,
  backlogsOf,
  countsOf,
  detailsOf,
  endingOf,
  listOf,
  newest,
  pageOf,
  scriptOf,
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

/** For the option `queries` of each version. */
export const queries = {
  inspect: query(
    inputs.named,
    ofRun((run, shard) => markBuffers(detailsOf(run, shard))),
  ),
  script: query(
    inputs.named,
    ofRun((run) => markBuffers(scriptOf(run))),
  ),
  progress: query(
    inputs.named,
    ofRun((run) => markBuffers({ stamp: run.stamp, ending: endingOf(run) })),
  ),
  history: query(inputs.history, (state: Shards, { run: key, from }) =>
    viewOf(state, key, (run) => markBuffers({ stamp: run.stamp, entries: pageOf(run, from) })),
  ),
  list: query({ input: listing, combine: newest, public: true }, listOf),
  counts: query({ input: unchecked<object | void>(), combine: added, public: true }, countsOf),
  backlogs: query({ combine: (parts: Backlog[][]) => parts.flat(), public: true }, backlogsOf),
};
