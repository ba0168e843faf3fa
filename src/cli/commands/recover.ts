// `kommander recover`: the arguments and the help. The work is loaded when a command needs it.

import { type Command, Option } from 'commander';
import { walNames } from '../../server/options/serve-table.ts';
import { addClusterCommand, addCommand, withChoices } from '../command.ts';
import type { ApplyFlags } from '../recover/apply.ts';
import type { PlanFlags } from '../recover/plan.ts';

const planExample = {
  'Plan a new cluster from the directory of the only survivor':
    'kommander recover plan ./old/a --out plan.json \\\n--members a=10.0.0.1:8001,d=10.0.0.4:8001,e=10.0.0.5:8001',
};
const applyExample = {
  'Make ./new/a, ./new/d and ./new/e': 'kommander recover apply plan.json --out ./new',
};
const verifyExample = {
  'Check a directory before its first start': 'kommander recover verify plan.json ./new/d',
};

export function addRecoverCommands(program: Command): void {
  const recover = addCommand(program, {
    name: 'recover',
    summary: 'form a new cluster after the loss of a quorum',
    description:
      'Forms a new cluster from the data directories of the nodes that are left. Acknowledged writes may be lost: ' +
      'use it only if a majority cannot be started again. The old directories are only read.',
    examples: { ...planExample, ...applyExample, ...verifyExample },
  });

  addCommand(recover, {
    name: 'plan',
    summary: 'say what would be kept and lost',
    description:
      'Reads the data directories of all surviving nodes, says what a new cluster would keep and lose, and writes ' +
      'that plan to a file. Stop all nodes first, then copy their directories to this host.',
    examples: planExample,
  })
    .argument('<DIR...>')
    .requiredOption('--members <LIST>', 'first members of the new cluster, as for serve')
    .requiredOption('--out <FILE>', 'file to create for the plan')
    .option('--attempt <N>', 'raise it to recover the same directories again (default: 1)')
    .action(async (paths: string[], flags: PlanFlags, command: Command) => {
      await (await import('../recover/plan.ts')).runPlan(command, paths, flags);
    });

  const engines = walNames.filter((name) => name !== 'memory');
  addCommand(recover, {
    name: 'apply',
    summary: 'make the data directories of the new members',
    description:
      'Asks for the id of the plan, then makes one data directory for each new member. It overwrites nothing. ' +
      'After an interruption, run it again.',
    examples: {
      ...applyExample,
      'The same in a script':
        'kommander recover apply plan.json --out ./new --confirm 5d41402abc4b',
    },
  })
    .argument('<FILE>')
    .requiredOption('--out <DIR>', 'where the directories are made, each named after its node')
    .option('--confirm <ID>', 'accept the losses of the plan with this id, without a question')
    .addOption(
      withChoices(
        new Option(
          '--wal <ENGINE>',
          'engine of the new logs (default: that of the first survivor)',
        ),
        engines,
      ),
    )
    .action(async (file: string, flags: ApplyFlags, command: Command) => {
      await (await import('../recover/apply.ts')).runApply(command, file, flags);
    });

  addClusterCommand(recover, {
    name: 'verify',
    summary: 'check that the result has what the plan promised',
    description:
      'Compares every entry and snapshot of new data directories with the plan, before their first start. Without ' +
      'directories, checks that the running nodes of --url have applied all of it. Exits with 1 if not.',
    examples: {
      ...verifyExample,
      'Check the running cluster': 'kommander recover verify plan.json --url a:7101,d:7101,e:7101',
    },
  })
    .argument('<FILE>')
    .argument('[DIR...]')
    .action(async (file: string, paths: string[], _flags: unknown, command: Command) => {
      await (await import('../recover/verify.ts')).runVerify(command, file, paths);
    });
}
