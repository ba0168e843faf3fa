// The command line of `kommander`: names, options and help of the commands. What they do is in other files. Exit codes: 0 done,
// 1 failed, 2 invalid command line, 3 `serve` on the directory of a removed node.

import { readFileSync } from 'node:fs';
import { Command, CommanderError, Option } from 'commander';
import { isKommanderError, KommanderError } from '../base/errors.ts';
import { harmless } from '../base/shown-json.ts';
import { addBackupCommands } from './backup-commands.ts';
import { addCertificateCommands } from './certificate-commands.ts';
import { addClientCommands } from './client-commands.ts';
import { demoOptionTable, readDemoOptions } from './demo/demo-options.ts';
import { addKeyCommands } from './key-commands.ts';
import { addMembersCommands } from './members-commands.ts';
import { flagOf, helpOf, type OptionTable } from './option-table.ts';
import { guardOutput } from './output.ts';
import { addPartitionsCommands } from './partitions-commands.ts';
import { addReplay } from './replay.ts';
import { configOption, readServeOptions, serveOptionTable } from './serve-options.ts';
import { addWalCommands } from './wal-commands.ts';
import { addWatchCommand } from './watch/command.ts';

const exitCodes = { done: 0, failed: 1, usage: 2, removed: 3 } as const;

/**
 * Runs one command line; sets the exit code, or ends the process when a server has stopped.
 *
 * @param argv      as in `process.argv`
 * @param entryFile the script that was started, for commands that start themselves again
 */
export async function runCommandLine(argv: readonly string[], entryFile: string): Promise<void> {
  guardOutput();
  try {
    await buildProgram(entryFile).parseAsync([...argv]);
  } catch (error) {
    process.exitCode = reportFailure(error);
  }
}

function buildProgram(entryFile: string): Command {
  const program = new Command('kommander')
    .description(
      'Distributed consensus for Node.js: a replicated key-value store, its demo and client.',
    )
    .version(packageVersion())
    .helpCommand(false)
    .exitOverride();
  addServe(program);
  addDemo(program, entryFile);
  addKeyCommands(program);
  addWatchCommand(program);
  addClientCommands(program);
  addMembersCommands(program);
  addPartitionsCommands(program);
  addBackupCommands(program, addOptions);
  addCertificateCommands(program);
  addReplay(program, (exitCode) => {
    process.exitCode = exitCode;
  });
  addWalCommands(program, {
    exit: (exitCode) => {
      process.exitCode = exitCode;
    },
    report: reportFailure,
  });
  for (const command of program.commands.flatMap((each) => [each, ...each.commands])) {
    const flags = command.options.map((option) => option.long).join(', ');
    const group = command.parent === program ? '' : `${command.parent?.name()} `;
    const help = `kommander ${group}${command.name()} --help`;
    const dashes =
      command.registeredArguments.length === 0
        ? ''
        : '; put arguments that begin with - last, after --';
    const names = command.commands.map((each) => each.name()).join(', ');
    const below = names === '' ? '' : `valid commands: ${names}; `;
    // A command of a group also takes the group's options, such as --http.
    command.configureHelp({ showGlobalOptions: group !== '' });
    command
      .exitOverride()
      .showHelpAfterError(`${below}valid options: ${flags}${dashes}; see: ${help}`);
  }
  return program;
}

/** The version in package.json, which is two folders up from here, in the sources and in what is built. */
function packageVersion(): string {
  const text = readFileSync(new URL('../../package.json', import.meta.url), 'utf8');
  return (JSON.parse(text) as { readonly version: string }).version;
}

function addServe(program: Command): void {
  const command = program
    .command('serve')
    .summary('run one node with a key-value store behind HTTP')
    .description(
      'Runs one node of a cluster with a replicated key-value store behind HTTP. On SIGTERM or SIGINT it completes ' +
        'pending requests, hands leadership over and exits with 0.\n\n' +
        'Every option is also an environment variable (KOMMANDER_NODE_ID) and a key of the JSON file (nodeId). ' +
        'A flag wins over a variable, and a variable over the file.',
    );
  addOptions(command, { ...serveOptionTable, config: configOption });
  command.addHelpText(
    'after',
    '\nExamples:\n' +
      '  kommander serve --node-id a --http 127.0.0.1:7101 --data ./data/a \\\n' +
      '    --members a=127.0.0.1:8001,b=127.0.0.1:8002,c=127.0.0.1:8003\n' +
      '  kommander serve --node-id d --http 127.0.0.1:7104 --data ./data/d \\\n' +
      '    --listen 127.0.0.1:8004 --join 127.0.0.1:8001',
  );
  command.action(async (flags: Record<string, string | boolean>) => {
    const options = readServeOptions({ flags, environment: process.env });
    const { runServe } = await import('./serve.ts');
    // The server's listeners (signals, standard input) must not keep a failed process alive.
    process.exit(await runServe(options).catch(reportFailedStart));
  });
}

/** A removed node has an exit code of its own, so that a service manager can be told not to try again. */
function reportFailedStart(error: unknown): number {
  const exitCode = reportFailure(error);
  return isKommanderError(error, 'NODE_REMOVED') ? exitCodes.removed : exitCode;
}

function addDemo(program: Command, entryFile: string): void {
  const command = program
    .command('demo')
    .summary('run a three-node cluster on this machine and watch it')
    .description(
      'Starts three nodes as processes on this machine, writes to all partitions from many clients, reads back, ' +
        'and checks at the end that no acknowledged write is missing. Ctrl-C ends it.',
    );
  addOptions(command, demoOptionTable);
  command.action(async (flags: Record<string, unknown>) => {
    const options = readDemoOptions(flags);
    const { runDemo } = await import('./demo/demo.ts');
    process.exitCode = await runDemo(options, entryFile);
  });
}

function addOptions(command: Command, table: OptionTable): void {
  for (const [name, row] of Object.entries(table)) {
    const { placeholder, isSecret, isOptional } = row.value;
    if (isSecret) continue;
    const named = isOptional ? ` [${placeholder}]` : ` <${placeholder}>`;
    const value = placeholder === undefined ? '' : named;
    command.addOption(new Option(`${flagOf(name)}${value}`, helpOf(row)));
  }
}

/** Prints what went wrong and returns the exit code. */
function reportFailure(error: unknown): number {
  if (error instanceof CommanderError)
    return error.exitCode === 0 ? exitCodes.done : exitCodes.usage;
  if (error instanceof KommanderError) {
    const text = `kommander: ${error.message} (${error.code})\n${causeLine(error)}`;
    process.stderr.write(harmless(text));
    return error.code === 'INVALID_OPTION' ? exitCodes.usage : exitCodes.failed;
  }
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
  process.stderr.write(`kommander: unexpected error: ${text}\n`);
  return exitCodes.failed;
}

/** Empty where the message contains the cause already. */
function causeLine({ cause, message }: KommanderError): string {
  return cause instanceof Error && !message.includes(cause.message)
    ? `  cause: ${cause.message}\n`
    : '';
}
