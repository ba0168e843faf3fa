// The tree of commands, under the headings of the help. To add one, declare it with `command.ts` and list it here. What it needs
// for its work it imports in its action, so that the other commands start quickly.

import { Command, Option } from 'commander';
import { releaseVersion } from '../../base/release.ts';
import { addRebuildCommand, addVerifyCommand } from '../comparison/commands.ts';
import { addDoctorCommand } from '../doctor/command.ts';
import { addExplainCommand } from '../explain/command.ts';
import { addRecoverCommands } from '../recover/command.ts';
import { addUpgradeCommand } from '../upgrade/command.ts';
import { addBackupCommands } from './backup-commands.ts';
import { addBalanceCommands } from './balance-commands.ts';
import { addCertificateCommands } from './certificate-commands.ts';
import { choosing, examplesText } from './command.ts';
import { addCompletionCommand } from './completion-command.ts';
import { configureHelp } from './help.ts';
import { addKeyCommands } from './key-commands.ts';
import { addMembersCommands } from './members-commands.ts';
import { addStatusCommand, addTransferCommand } from './node-commands.ts';
import { isAllJson, printError } from './output.ts';
import { addPartitionsCommands } from './partitions-commands.ts';
import { addProfilesCommand } from './profiles-command.ts';
import { addReplayCommand } from './replay-command.ts';
import { addDemoCommand, addServeCommand } from './serve-commands.ts';
import { addWalCommands } from './wal-commands.ts';
import { addWatchCommand } from './watch-command.ts';

/** @param entryFile the script that was started, for commands that start it again */
export function buildProgram(entryFile: string): Command {
  const program = newProgram();

  program.commandsGroup('Run:');
  addServeCommand(program);
  addDemoCommand(program, entryFile);

  program.commandsGroup('Read and write keys:');
  addKeyCommands(program);
  addWatchCommand(program);

  program.commandsGroup('Inspect:');
  addStatusCommand(program);
  addExplainCommand(program);
  addDoctorCommand(program);
  addVerifyCommand(program);
  addReplayCommand(program);

  program.commandsGroup('Manage the cluster:');
  addMembersCommands(program);
  addPartitionsCommands(program);
  addBalanceCommands(program);
  addTransferCommand(program);
  addUpgradeCommand(program);

  program.commandsGroup('Back up and repair:');
  addBackupCommands(program);
  addRebuildCommand(program);
  addRecoverCommands(program);
  addWalCommands(program);

  program.commandsGroup('Set up:');
  addCertificateCommands(program);
  addProfilesCommand(program);
  addCompletionCommand(program);

  configureHelp(program);
  return program;
}

function newProgram(): Command {
  const program = new Command('kommander');
  const examples = examplesText({
    'Try a cluster on this machine': 'kommander demo',
    'Ask the first of these nodes that answers': 'kommander status --url a:7101,b:7101,c:7101',
    'See the options and examples of a command': 'kommander members replace --help',
  });
  return program
    .description(
      'Distributed consensus for Node.js: a replicated key-value store, its demo and client.',
    )
    .version(releaseVersion, '-V, --version', 'print the version')
    .addOption(
      choosing(new Option('--output <FORMAT>', 'format of results and errors'), ['text', 'json']),
    )
    .helpOption('-h, --help', 'show this help')
    .helpCommand(false)
    .addHelpText('after', examples)
    .configureOutput({
      writeErr: (text) => {
        if (!isAllJson(program)) printError(text);
      },
    })
    .exitOverride();
}
