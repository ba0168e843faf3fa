// Sessions, tickets, feeds and one of the recipes in one run, each with the rules of its own model,
// and the rules of progress during a fault (`progress/`). The recipes cannot be split, so they have
// two partitions that own none of the keys in use.

import { assert, must } from '../../../src/base/assert.ts';
import { evenRanges, hashOfKey, partitionOfHash } from '../../../src/cluster/hash-ranges.ts';
import type { CommittedEntry, StateMachine } from '../../../src/ports/state-machine.ts';
import { recipeMachine } from '../../../src/recipes/index.ts';
import { oneOf, randomStreamOf } from '../../../src/testing/simulation/plan/options.ts';
import { model as feed } from './feed.ts';
import { model as leaderTask } from './leader-task.ts';
import { model as lock } from './lock.ts';
import { model as map } from './map.ts';
import { progressCounters } from './progress/calls.ts';
import { checkLastLogTime, checkLogTime } from './progress/log-time.ts';
import { examineSickNode } from './progress/sick-node.ts';
import { writeSteadily } from './progress/steady-writes.ts';
import { model as queue } from './queue.ts';
import { model as sequence } from './sequence.ts';
import { model as sessions } from './sessions.ts';
import type { Model, ModelParts, ModelRun } from './support/model.ts';
import { model as tickets } from './tickets.ts';

const recipeModels = { lock, queue, map, sequence, leaderTask };
const models: Readonly<Record<string, Model>> = { feed, sessions, tickets, ...recipeModels };

/** The seed's recipe uses the first partition, and the rules of progress use the second. */
const fixedIds = [1, 2] as const;

const counters = Object.entries(models).flatMap(([name, each]) =>
  Object.entries(each.counters).map(([counter, says]) => [`${name}.${counter}`, says] as const),
);

export const model: Model = {
  profiles: ['everything'],
  counters: { ...Object.fromEntries(counters), ...progressCounters },
  cluster: (random, profile, seed) => sessions.cluster?.(random, profile, seed) ?? {},
  begin(run) {
    const begin = (name: string) => must(models[name], 'it is listed').begin(partOf(run, name));
    const [ofSessions, ofTickets, ofFeed] = [begin('sessions'), begin('tickets'), begin('feed')];
    const ofRecipe = begin(oneOf(run.random, Object.keys(recipeModels)));
    const all = [ofSessions, ofTickets, ofFeed, ofRecipe];
    const progress = partOf(run, 'progress');
    const keyOf = (entry: CommittedEntry) => must(ofSessions.keyOf?.(entry), 'a write has a key');
    const ofTime: ModelParts<StateMachine> = {
      client: async (client) => {
        await client.call((each) => checkLogTime(progress, each));
      },
    };
    return {
      fixedIds,
      keyOf,
      stateMachine(partitionId, nodeId) {
        if (partitionId <= fixedIds.length) return recipeMachine(partitionId);
        const machine = must(ofSessions.stateMachine?.(partitionId, nodeId), 'it has a machine');
        return { ...machine, query: (request) => request };
      },
      applied(entry, result) {
        ofFeed.applied?.(entry, result);
        if (entry.partitionId <= fixedIds.length) return;
        if (keyOf(entry).startsWith('sessions')) ofSessions.applied?.(entry, result);
        if (keyOf(entry).startsWith('tickets')) ofTickets.applied?.(entry, result);
      },
      async client(client) {
        const weighted = [ofSessions, ofSessions, ofSessions, ofTickets, ofTickets, ofTickets];
        await oneOf(client.random, [...weighted, ofTime, ofFeed]).client?.(client);
      },
      async actor(process) {
        await Promise.all(all.map(async (parts) => parts.actor?.(process)));
      },
      examine: (trial, processes) =>
        trial.kind === 'catchUp'
          ? writeSteadily(progress, trial, processes)
          : examineSickNode(progress, { trial, partitionId: fixedIds[1] }, processes),
      async finish(processes) {
        await checkLastLogTime(progress, processes);
        for (const parts of all) await parts.finish?.(processes);
      },
    };
  },
};

/** The run as one part sees it: with random numbers, counters and keys of its own. */
function partOf(run: ModelRun, name: string): ModelRun {
  const { seed, partitions, nodeSettings } = run.settings;
  assert(partitions > fixedIds.length, 'a partition is left for the keys');
  const ranges = evenRanges(partitions);
  const own: Pick<ModelRun, 'random' | 'count' | 'key'> = {
    random: randomStreamOf(seed, `model ${name}`),
    count: (counter) => run.count(name in models ? `${name}.${counter}` : counter),
    key(number) {
      for (let key = `${name}${number}`; ; key += '+')
        if (partitionOfHash(ranges, hashOfKey(key, nodeSettings.keyRouting)) > fixedIds.length)
          return key;
    },
  };
  return Object.setPrototypeOf(own, run) as ModelRun;
}
