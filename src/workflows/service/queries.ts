// The queries that all versions of the service have.

import { query, unchecked } from '../../index.ts';
import { inputs, listing } from './inputs.ts';
import { keyOf, type Run, type RunName, runAt, type Shards, shardOf } from './state.ts';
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

function runIn(state: Shards, key: string): Run | undefined {
  const shard = state.get(shardOf(key));
  return shard && runAt(shard, key);
}

function ofRun<View>(view: (run: Run) => View): (state: Shards, name: RunName) => View | undefined {
  return (state, name) => {
    const run = runIn(state, keyOf(name));
    return run && view(run);
  };
}

/** They read the state of version 1 too. */
export const queries = {
  inspect: query(inputs.named, ofRun(detailsOf)),
  script: query(inputs.named, ofRun(scriptOf)),
  progress: query(
    inputs.named,
    ofRun((run) => ({ stamp: run.stamp, ending: endingOf(run) })),
  ),
  history: query(inputs.history, (state: Shards, { run: key, from }) => {
    const run = runIn(state, key);
    return run && { stamp: run.stamp, entries: pageOf(run, from) };
  }),
  list: query({ input: listing, combine: newest, public: true }, listOf),
  counts: query({ input: unchecked<object | void>(), combine: added, public: true }, countsOf),
  backlogs: query({ combine: (parts: Backlog[][]) => parts.flat(), public: true }, backlogsOf),
};
