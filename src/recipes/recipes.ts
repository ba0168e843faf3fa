// The recipes of one node.

import {
  type Clock,
  KommanderError,
  type KommanderNode,
  type PartitionId,
  type ReadOptions,
  systemClock,
} from '../index.ts';
import { ask } from './calls/context.ts';
import { mapOf, type ReplicatedMap } from './maps/map.ts';
import { startBackgroundWork } from './node/background-work.ts';
import {
  type LeaderTask,
  type LeaderTaskOptions,
  startLeaderTask,
  type Task,
} from './node/leader-task.ts';
import { recipeMachine } from './node/machine.ts';
import { linkOf, partitionOf } from './node/partition.ts';
import { names } from './schedules/table.ts';
import { type SharedRecipes, sharedRecipes } from './shared.ts';
import { type ListMethods, listMethods, pageReaders } from './watching/lists.ts';

/** Where `openRecipes` finds its machine, and which clock it uses. */
export interface RecipesOptions {
  /** The partition that runs `recipeMachine`. Default: the one of its name in `machines`, or 1. */
  readonly partitionId?: PartitionId;
  /** The clock of the node, if it was given one. */
  readonly clock?: Clock;
}

/** The recipes of a client, and those that need a node. */
export interface Recipes extends SharedRecipes, ListMethods, AsyncDisposable {
  /**
   * A map from text to JSON, which every node can read, write and watch.
   *
   * @example
   * const limits = recipes.map<number>('limits');
   * await limits.set('uploads', 10);
   * for await (const { key, value } of limits.watch()) console.log(key, value);
   */
  map<Value = unknown>(name: string): ReplicatedMap<Value>;
  /**
   * Runs `task` whenever this node leads the partition, under the lock `name`. Call it on every
   * node.
   *
   * @example
   * recipes.leaderTask('relay', async ({ signal }) => {
   *   while (!signal.aborted) await fetch('https://relay.example/next', { signal });
   * });
   */
  leaderTask(name: string, task: Task, options?: LeaderTaskOptions): LeaderTask;
  /** The names of all schedules, also of those that no process runs any more. */
  scheduleNames(options?: ReadOptions): Promise<string[]>;
  /**
   * Stops the background work, such as schedules, and waits for it, then ends all waits with
   * NODE_CLOSED. Held leases are no longer renewed, but not released, because their work may still
   * run. Idempotent.
   */
  close(): Promise<void>;
}

/**
 * Opens the schedules, queues, locks, elections, maps and sequences of a cluster. Call it once on
 * every node: leases expire only while a node with a replica has them open.
 *
 * @example
 * const node = await openNode({ data: './data', machines: { recipes: recipeMachine } });
 * const recipes = openRecipes(node);
 * @throws INVALID_ARGUMENT the partition does not run `recipeMachine`; UNKNOWN_PARTITION,
 *   INVALID_OPTION
 */
export function openRecipes(node: KommanderNode, options: RecipesOptions = {}): Recipes {
  const { partitionId, clock = systemClock, ...others } = options;
  const [option] = typeof options === 'object' ? Object.keys(others) : [String(options)];
  if (option !== undefined) {
    const message = `option ${option} is unknown; the options are partitionId, clock`;
    throw new KommanderError(message, { code: 'INVALID_OPTION', details: { option } });
  }
  const partition = partitionOf(node, recipeMachine, partitionId);
  const running = startBackgroundWork(linkOf(node, partition, clock));
  const { context } = running;

  async function close(): Promise<void> {
    await Promise.all([...context.stopCallbacks].map((stop) => stop()));
    await running.close();
  }

  return {
    map: (name) => mapOf(context, name),
    ...sharedRecipes(context),
    ...listMethods((list, request, given) => pageReaders[list](context, request, given)),
    leaderTask: (name, task, given) => startLeaderTask(context, { ...given, name, task }),
    scheduleNames: (given) => ask(context, names, {}, given),
    close,
    [Symbol.asyncDispose]: close,
  };
}
