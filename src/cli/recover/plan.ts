// `kommander recover plan`: reads the survivors, and writes the plan to a file and in words.

import { readFile, writeFile } from 'node:fs/promises';
import type { Command } from 'commander';
import { must } from '../../base/assert.ts';
import { shellWord } from '../../base/shell-word.ts';
import { usageError } from '../../base/usage-error.ts';
import { type Plan, withSurvivors } from '../../offline/index.ts';
import { serveOptionTable } from '../../server/options/serve-table.ts';
import { checkOptions } from '../../server/options/table.ts';
import { show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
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
      `${planText(plan)}\nNothing was changed. To go on: kommander recover apply ${shellWord(flags.out)} --out DIR\n`,
  );
}

/**
 * Writes the plan. The file may exist already if it contains this very plan.
 * @throws INVALID_OPTION
 */
async function savePlan(plan: Plan, path: string): Promise<void> {
  const text = `${JSON.stringify(plan, undefined, 2)}\n`;
  try {
    await writeFile(path, text, { flag: 'wx', flush: true });
  } catch (cause) {
    const present = await readFile(path, 'utf8').catch(() => undefined);
    if (present === text) return;
    const problem = present
      ? 'exists, and does not have this plan'
      : `cannot be written (${String(cause)})`;
    throw usageError(
      `--out: ${path} ${problem}; choose another file`,
      { option: 'out', value: path },
      cause,
    );
  }
}
