// Runs a command line of `kommander`. The commands are listed in `program.ts`.

import { buildProgram } from './program.ts';
import { reportFailure } from './terminal/failure.ts';
import { guardOutput } from './terminal/output.ts';

/**
 * Runs one command line; sets the exit code, or ends the process when a server has stopped.
 *
 * @param argv      as in `process.argv`
 * @param entryFile the script that was started, for commands that start themselves again
 */
export async function runCommandLine(argv: readonly string[], entryFile: string): Promise<void> {
  const program = buildProgram(entryFile);
  guardOutput(program);
  try {
    await program.parseAsync(commandFirst(argv.slice(2)), { from: 'user' });
  } catch (error) {
    process.exitCode = reportFailure(program, error);
  }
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
