// `kommander recover plan`. It produces the new logs once, only to take their digests. `apply` does the same again, and so
// notices a survivor that has changed.

import { resolve } from 'node:path';
import type { Command } from 'commander';
import { assert, must } from '../../base/assert.ts';
import { type OldStore, prepareRecovery, type Recovery } from '../../offline/recovery/recovery.ts';
import { closedSnapshots } from '../../wal/closed/snapshot-copy.ts';
import { surveyStore } from '../../wal/closed/store-survey.ts';
import { serveOptionTable } from '../options/serve.ts';
import { checkOptions } from '../options/table.ts';
import { show } from '../terminal/output.ts';
import { type Progress, withProgress } from '../terminal/progress.ts';
import { type ClosedStore, openClosedStore, type WalEngine } from '../wal/engines.ts';
import { logsIn, type Plan, planOf, savePlan } from './plan.ts';
import { planText } from './plan-text.ts';

export interface PlanFlags {
  readonly members: string;
  readonly out: string;
  readonly attempt?: string;
}

export async function runPlan(
  command: Command,
  paths: readonly string[],
  flags: PlanFlags,
): Promise<void> {
  const given = new Map([['members', { value: flags.members, origin: '--members' }]]);
  const options = checkOptions(
    { members: serveOptionTable.members },
    given,
    'kommander recover plan --help',
  );
  const members = must(options.members, 'the flag is required');
  const attempt = flags.attempt === undefined ? undefined : Number(flags.attempt);
  const plan = await withProgress(command, 'planning', (progress) =>
    withSurvivors({ paths, members, attempt, progress }, async (planned) => planned.plan),
  );
  await savePlan(plan, flags.out);
  show(
    command,
    plan,
    () =>
      `${planText(plan)}\nNothing was changed. To go on: kommander recover apply ${flags.out} --out DIR\n`,
  );
}

export interface Planned {
  readonly plan: Plan;
  readonly recovery: Recovery;
  /** Of the first survivor. */
  readonly engine: WalEngine;
}

/** Plans, and keeps nodes from starting on the directories until `use` has ended. @throws WAL_LOCKED one of them runs */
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
    const isWhole = survey.partitions.every(
      (each) => Math.max(each.lastIndex, each.compactedIndex) === each.hardState?.commitIndex,
    );
    assert(isWhole, 'the new logs end where the choice says');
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
