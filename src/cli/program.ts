// The tree of commands, under the headings of the help. To add one, declare it with `command.ts`
// and list it here. What it needs for its work it imports in its action, so that the other commands
// start quickly.

import type { Command } from 'commander';
import { addBackupCommands } from './commands/backup.ts';
import { addBalanceCommands } from './commands/balance.ts';
import { addCallCommands } from './commands/call.ts';
import { addCertificateCommands } from './commands/certs.ts';
import { addRebuildCommand, addVerifyCommand } from './commands/comparison.ts';
import { addDoctorCommand } from './commands/doctor.ts';
import { addKeepCommand, addLeaseCommands } from './commands/expiry.ts';
import { addExplainCommand } from './commands/explain.ts';
import { addFreezeCommand } from './commands/freeze.ts';
import { addKeyCommands } from './commands/keys.ts';
import { addElectionCommands, addLockCommand, addSequenceCommands } from './commands/locks.ts';
import { addMembersCommands } from './commands/members.ts';
import { addMessageCommands } from './commands/messages.ts';
import { addMigrateCommand } from './commands/migrate.ts';
import { addStatusCommand, addTransferCommand } from './commands/node.ts';
import { addPartitionsCommands } from './commands/partitions.ts';
import { addProfilesCommand } from './commands/profiles.ts';
import { addQueueCommands } from './commands/queues.ts';
import { addRangeCommands } from './commands/ranges.ts';
import { addRecoverCommands } from './commands/recover.ts';
import { addReplayCommand } from './commands/replay.ts';
import { addRunCommands } from './commands/runs.ts';
import { addScheduleCommands } from './commands/schedules.ts';
import { addDemoCommand, addServeCommand } from './commands/serve.ts';
import { addSqlCommand } from './commands/sql.ts';
import { addUpgradeCommand } from './commands/upgrade.ts';
import { addWalCommands } from './commands/wal.ts';
import { addWatchCommand } from './commands/watch.ts';
import { addCompletionCommand } from './completion/command.ts';
import { configureHelp } from './help.ts';
import { rootCommand } from './root-command.ts';

/** @param entryFile the script that was started, for commands that start it again */
export function buildProgram(entryFile: string): Command {
  const program = rootCommand();

  program.commandsGroup('Run:');
  addServeCommand(program, entryFile);
  addFreezeCommand(program);
  addMigrateCommand(program);
  addDemoCommand(program, entryFile);

  program.commandsGroup('Read and write keys:');
  addKeyCommands(program);
  addWatchCommand(program);
  addRangeCommands(program);
  addLeaseCommands(program);
  addKeepCommand(program);

  program.commandsGroup('Use and correct services:');
  addCallCommands(program);
  addSqlCommand(program);
  addMessageCommands(program);
  addRunCommands(program);

  program.commandsGroup('Coordinate programs:');
  addLockCommand(program);
  addElectionCommands(program);
  addSequenceCommands(program);
  addQueueCommands(program);
  addScheduleCommands(program);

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
