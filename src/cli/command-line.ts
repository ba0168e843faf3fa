// Runs a command line of `kommander`. The commands are listed in `program.ts`.

import type { Command } from 'commander';
import { importOwn } from '../server/own-modules.ts';
import { configureHelp } from './help.ts';
import { rootCommand } from './root-command.ts';
import { reportFailure } from './terminal/failure.ts';
import { guardOutput } from './terminal/output.ts';

/**
 * Runs one command line; sets the exit code, or ends the process when a server has stopped.
 *
 * @param argv      as in `process.argv`
 * @param entryFile the script that was started, for commands that start themselves again
 */
export async function runCommandLine(argv: readonly string[], entryFile: string): Promise<void> {
  const words = commandFirst(argv.slice(2));
  const program = await importOwn(() => programFor(words[0], entryFile));
  guardOutput(program);
  try {
    await program.parseAsync(words, { from: 'user' });
  } catch (error) {
    process.exitCode = reportFailure(program, error);
  }
}

/** Platforms and their probes run `serve` and `status` often, so these load no other command. */
async function programFor(name: string | undefined, entryFile: string): Promise<Command> {
  if (name !== 'serve' && name !== 'status')
    return (await import('./program.ts')).buildProgram(entryFile);
  const program = rootCommand();
  if (name === 'serve') (await import('./commands/serve.ts')).addServeCommand(program, entryFile);
  else (await import('./commands/node.ts')).addStatusCommand(program);
  configureHelp(program);
  return program;
}

/**
 * Moves `--url`, `--profile` and `--output` behind the command, so that `kommander --profile prod`
 * can be a shell alias.
 */
function commandFirst(words: readonly string[]): string[] {
  const rest = [...words];
  const leading: string[] = [];
  while (/^--(?:url|profile|output)(?:=|$)/.test(rest[0] ?? ''))
    leading.push(...rest.splice(0, rest[0]?.includes('=') ? 1 : 2));
  const firstOption = rest.findIndex((word) => word.startsWith('-'));
  return rest.toSpliced(firstOption < 0 ? rest.length : firstOption, 0, ...leading);
}
