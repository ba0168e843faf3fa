// `kommander recover apply` builds the data directories of a new cluster after the loss of a
// quorum. Each directory is built under another name, read again and compared with the plan before
// it gets its final name. A second run keeps the finished directories, so it continues after a
// crash.

import { join, resolve, sep } from 'node:path';
import type { Command } from 'commander';
import type { KommanderError } from '../../base/errors.ts';
import { shellWord } from '../../base/shell-word.ts';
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
import { answerTo, canAsk } from '../terminal/confirmation.ts';
import { show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { linesText } from '../terminal/table.ts';
import { isKeyValue, type NewNode, optionsText, serveCommand } from '../text/start.ts';
import { planText } from './plan-text.ts';
import { checkDirectory, storeProblems } from './verify.ts';

export interface ApplyFlags {
  readonly out: string;
  readonly confirm?: string;
  readonly wal?: string;
}

interface TargetDirectory {
  readonly nodeId: string;
  readonly path: string;
}

export async function runApply(command: Command, file: string, flags: ApplyFlags): Promise<void> {
  const plan = await loadPlan(file);
  const { id, members, newClusterId } = plan;
  const directories = memberIds(plan).map((nodeId) => ({ nodeId, path: join(flags.out, nodeId) }));
  const unfinished: TargetDirectory[] = [];
  for (const directory of directories)
    if (!(await isFinished(plan, directory))) unfinished.push(directory);
  checkConfirmed(plan, flags.confirm ?? (await askForConfirmation(command, plan)));
  const paths = plan.survivors.map(({ path }) => path);
  await withProgress(command, 'recovering', (progress) =>
    withSurvivors({ paths, members, attempt: plan.attempt, progress }, async (planned) => {
      if (planned.plan.id !== id)
        throw badPlan(
          file,
          'is out of date: a survivor has run or was changed since. Nothing was written',
        );
      const engine = flags.wal === undefined ? planned.engine : engineNamed(flags.wal);
      for (const directory of unfinished)
        await buildMember({ ...planned, engine }, directory, (survey) =>
          storeProblems(plan, survey),
        );
    }),
  );
  const partitions = partitionsOption(plan);
  const machines = [...new Set(plan.partitions.flatMap(({ machine }) => machine ?? []))];
  const nodes = directories.map(({ nodeId, path: data }) => {
    return { nodeId, data, partitions, members, machines };
  });
  const lines = [
    `Made and checked the directories of cluster ${newClusterId}.`,
    ...startLines(nodes, machines),
    'A continuous backup needs a new destination (backup.to, --backup-to): the old one refuses this cluster.',
    `Then: kommander recover verify ${shellWord(file)} --url URLS`,
    ...settlingLines(plan, machines),
  ];
  const named = machines.length > 0 && { machines };
  show(command, { id, newClusterId, members, partitions, ...named, directories }, () =>
    linesText(lines),
  );
}

/**
 * The value of `--partitions` for the new nodes. As after a restore, it counts the partitions of
 * named state machines only if there are no others.
 */
function partitionsOption({ partitions }: Plan): number {
  const all = partitions.filter(({ partitionId }) => partitionId !== 0);
  return all.filter(({ machine }) => machine === undefined).length || all.length;
}

function startLines(nodes: readonly NewNode[], machines: readonly string[]): string[] {
  const head = 'Move each to its host, and start all of them, with your other options';
  const commands = nodes.map((node) => `  ${serveCommand(node)}`);
  const options = nodes.map((node) => `  ${optionsText(node)}`);
  if (isKeyValue(machines))
    return [
      `${head}:`,
      ...commands,
      'For a program with a state machine, give openNode:',
      ...options,
    ];
  return [
    `${head}.`,
    `Your program has ${machines.join(', ')} in the option machines. Give openNode:`,
    ...options,
    'Or run the file that exports these services:',
    ...commands,
  ];
}

/**
 * The commands that list the messages and workflow runs whose outcome the recovery left unknown.
 */
function settlingLines({ unsettledMessages = [] }: Plan, machines: readonly string[]): string[] {
  const receivers = unsettledMessages.flatMap(({ lost, machine }) =>
    lost === 'receipt' ? (machine ?? []) : [],
  );
  const commands = [
    ...Array.from(new Set(receivers), (name) => `  kommander messages list ${shellWord(name)}`),
    ...(machines.includes('workflows') ? ['  kommander runs list --unsettled'] : []),
  ];
  return commands.length === 0 ? [] : ['These show what is left to settle:', ...commands];
}

/**
 * Whether an earlier run has already made this directory.
 *
 * @throws INVALID_OPTION the directory has other content
 */
async function isFinished(plan: Plan, { nodeId, path }: TargetDirectory): Promise<boolean> {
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
async function askForConfirmation(command: Command, plan: Plan): Promise<string | undefined> {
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
