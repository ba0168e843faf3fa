// `kommander recover apply`. Each directory is built under another name, read again and compared
// with the plan before it gets its final name. A second run keeps the finished directories, so it
// continues after a crash.

import { join, resolve, sep } from 'node:path';
import type { Command } from 'commander';
import type { KommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import {
  badPlan,
  buildMember,
  engineNamed,
  loadPlan,
  memberIds,
  namesIn,
  type Plan,
  withSurvivors,
} from '../../offline/index.ts';
import { memberItems } from '../../server/options/discovery.ts';
import { answerTo, canAsk } from '../terminal/confirmation.ts';
import { show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { planText } from './plan-text.ts';
import { checkDirectory, storeProblems } from './verifying.ts';

export interface ApplyFlags {
  readonly out: string;
  readonly confirm?: string;
  readonly wal?: string;
}

interface Place {
  readonly nodeId: string;
  readonly path: string;
}

export async function runApply(command: Command, file: string, flags: ApplyFlags): Promise<void> {
  const plan = await loadPlan(file);
  const { id, members, newClusterId } = plan;
  const directories = memberIds(plan).map((nodeId) => ({ nodeId, path: join(flags.out, nodeId) }));
  const due: Place[] = [];
  for (const place of directories) if (!(await isFinished(plan, place))) due.push(place);
  checkConfirmed(plan, flags.confirm ?? (await ask(command, plan)));
  const paths = plan.survivors.map(({ path }) => path);
  await withProgress(command, 'recovering', (progress) =>
    withSurvivors({ paths, members, attempt: plan.attempt, progress }, async (planned) => {
      if (planned.plan.id !== id)
        throw badPlan(
          file,
          'is out of date: a survivor has run or was changed since. Nothing was written',
        );
      const engine = flags.wal === undefined ? planned.engine : engineNamed(flags.wal);
      for (const place of due)
        await buildMember({ ...planned, engine }, place, (survey) => storeProblems(plan, survey));
    }),
  );
  const partitions = plan.partitions.filter(({ machine }) => machine === undefined).length - 1;
  const lines = [
    `Made and checked the directories of cluster ${newClusterId}.`,
    'Move each to its computer, and start all of them, with your other options:',
    ...directories.map(
      ({ nodeId, path }) =>
        `  kommander serve --node-id ${nodeId} --data ${path} --partitions ${partitions} --members ${memberItems(members).join()}`,
    ),
    `Then: kommander recover verify ${file} --url URLS`,
  ];
  show(
    command,
    { id, newClusterId, members, partitions, directories },
    () => `${lines.join('\n')}\n`,
  );
}

/** @throws INVALID_OPTION the place is neither free nor has the result of an earlier run */
async function isFinished(plan: Plan, { nodeId, path }: Place): Promise<boolean> {
  const bad = (problem: string): KommanderError =>
    usageError(`--out: ${path} ${problem}; nothing was written, choose a new directory`, {
      option: 'out',
      value: path,
    });
  const survivor = plan.survivors.find((each) => (resolve(path) + sep).startsWith(each.path + sep));
  if (survivor !== undefined)
    throw bad(`would be written into the directory of survivor ${survivor.nodeId}`);
  const names = await namesIn(path).catch((error: unknown) => {
    throw bad(`cannot be used (${String(error)})`);
  });
  if (names === undefined || names.length === 0) return false;
  const found = await checkDirectory(plan, path);
  if (found.problems.length === 0 && found.nodeId === nodeId) return true;
  throw bad('is not empty');
}

/** @returns undefined if nobody is there to answer */
async function ask(command: Command, plan: Plan): Promise<string | undefined> {
  if (!canAsk(command)) return undefined;
  return await answerTo(
    `${planText(plan)}\nAll nodes of the old cluster must be stopped, and stay so.\nTo accept this, type the id of the plan: `,
  );
}

function checkConfirmed({ id }: Plan, answer: string | undefined): void {
  if (answer === id) return;
  const problem =
    answer === undefined
      ? 'read it, then pass its id with --confirm'
      : `${JSON.stringify(answer)} is not its id`;
  throw usageError(`the plan is not confirmed: ${problem}. Nothing was written`, {
    option: 'confirm',
  });
}
