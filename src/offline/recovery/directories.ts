// The file work of a recovery from a lost quorum. It uses the directories of the surviving nodes,
// which are only read, and those of the new members. Planning produces the new logs once, only to
// take their digests.

import { resolve } from 'node:path';
import { assert, must } from '../../base/assert.ts';
import { removePath } from '../../ports/file-system.ts';
import { closedSnapshots } from '../../wal/closed/snapshot-copy.ts';
import { type StoreSurvey, surveyStore } from '../../wal/closed/store-survey.ts';
import { lockStoreForReading } from '../../wal/directory/store-lock.ts';
import { buildStore, placeStore } from '../stores/build.ts';
import { type ClosedStore, openClosedStore, type WalEngine } from '../stores/engines.ts';
import type { Progress } from '../stores/progress.ts';
import { hashOf, logsIn, type Plan, planOf } from './plan.ts';
import { prepareRecovery, type Recovery } from './recovery.ts';
import { copyBuilds } from './survivor-builds.ts';
import type { OldStore } from './survivors.ts';

export interface Planned {
  readonly plan: Plan;
  readonly recovery: Recovery;
  /** The engine of the first survivor. */
  readonly engine: WalEngine;
}

/**
 * Plans the recovery and passes the plan to `use`. The survivors' directories stay locked until
 * `use` has ended, so that no node starts on them.
 * @throws WAL_LOCKED a node is running on one of the directories
 */
export async function withSurvivors<Result>(
  {
    paths,
    members,
    attempt,
    progress,
  }: {
    readonly paths: readonly string[];
    readonly members: Plan['members'];
    readonly attempt: Plan['attempt'];
    readonly progress: Progress;
  },
  use: (planned: Planned) => Promise<Result>,
): Promise<Result> {
  const stores: ClosedStore[] = [];
  try {
    for (const path of paths) stores.push(await openClosedStore(resolve(path)));
    const recovery = await prepareRecovery(
      stores.map((store) => oldStore(store, progress)),
      members,
      attempt,
    );
    const survey = await surveyStore(recovery.logs(), { digest: true });
    assert(survey.damageCount === 0, 'the new logs have no gaps');
    const isFullyCommitted = survey.partitions.every(
      (each) => Math.max(each.lastIndex, each.compactedIndex) === each.hardState?.commitIndex,
    );
    assert(isFullyCommitted, 'the new logs end where the choice says');
    const { engine } = must(stores[0], 'there is a survivor');
    return await use({
      plan: planOf(recovery, { members, attempt }, logsIn(survey)),
      recovery,
      engine,
    });
  } finally {
    for (const store of stores) await store.close();
  }
}

/**
 * Builds the directory of one new member under another name, reads it again, and then moves it to
 * `path`.
 *
 * @param check compares what was read back with the plan, and returns the problems
 */
export async function buildMember(
  { plan, recovery, engine }: Planned,
  { nodeId, path }: { readonly nodeId: string; readonly path: string },
  check: (survey: StoreSurvey) => readonly string[],
): Promise<void> {
  // A draft with this name is left over from an earlier attempt at this plan, so it can be removed.
  // Taking the lock first fails if that attempt is still writing.
  const tempPath = `${path}.unfinished-${plan.id}`;
  (await lockStoreForReading(tempPath)).unlock();
  await removePath(tempPath, { recursive: true });
  await buildStore({
    engine,
    tempPath,
    source: (snapshots) => recovery.writeSnapshots(snapshots),
    complete: () =>
      copyBuilds(
        recovery.survivors.map((each) => each.path),
        tempPath,
      ),
    items: recovery.items({ nodeId, contentHash: hashOf(plan.logs) }),
    check,
  });
  await placeStore(tempPath, path);
}

function oldStore(store: ClosedStore, progress: Progress): OldStore {
  const { path } = store;
  return {
    path,
    snapshots: closedSnapshots(path),
    async *items(only) {
      for await (const item of store.items(only)) {
        if (item.kind === 'run') progress(`partition ${item.partitionId} of ${path}`);
        yield item;
      }
    },
  };
}
