// Starts one side of the benchmarks of the recipes, whose processes run `recipes-process.ts`.

import { mkdirSync } from 'node:fs';
import { etcdLeader, startEtcd, startRedis, startServers } from './http-clusters.ts';
import { byRole, openNodes, sideOf, starterOf } from './process-sides.ts';
import type { Opening } from './side-process.ts';
import type { Side } from './turns.ts';

interface RecipeOpening extends Opening {
  /** In `library` and `thread`, the callers are in a follower; `thread` has `worker: true`. */
  readonly side: 'bullmq' | 'etcd' | 'library' | 'thread' | 'client';
  readonly data: string;
}

export async function openRecipeSide(
  stack: AsyncDisposableStack,
  name: string,
  { data, ...opening }: RecipeOpening,
): Promise<Side> {
  const { side, library } = opening;
  const start = starterOf(stack, 'recipes');
  mkdirSync(data);
  if (side === 'library' || side === 'thread') {
    const { nodes } = await openNodes(start, { ...opening, data });
    const processes = (await byRole(nodes)).toReversed();
    await processes[0]?.ask('prepare');
    return sideOf(name, processes);
  }
  const starts = {
    bullmq: () => startRedis(data),
    etcd: () => startEtcd(data),
    client: () => startServers(data, { library, flags: [], nodeFlags: [] }),
  };
  const servers = stack.use(await starts[side]());
  const driver = start(side);
  const urls = side === 'etcd' ? [await etcdLeader(servers)] : servers.urls;
  await driver.ask('open', { ...opening, urls });
  await driver.ask('prepare');
  return sideOf(name, [driver], servers);
}
