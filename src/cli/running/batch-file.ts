// On Windows, npm and the tools in `node_modules/.bin` are batch files, which only cmd.exe can run.
// This file finds them, and writes a line in which cmd.exe takes every argument as text.
// cross-spawn would not do: it lets a quote or a line break in an argument begin another command.

import { statSync } from 'node:fs';
import { basename, delimiter, resolve } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { windowsWord } from '../../base/shell-word.ts';

/** In the order in which Windows tries them. */
const endings = ['.com', '.exe', '.bat', '.cmd'];

/**
 * The call of cmd.exe for a command, whose words must not be quoted again.
 *
 * @returns undefined if the command is no batch file
 * @throws INVALID_ARGUMENT cmd.exe would not take a word as text
 */
export function batchCall(
  [name = '', ...rest]: readonly string[],
  environment: NodeJS.ProcessEnv,
): string[] | undefined {
  const file = findProgram(name, environment);
  if (file === undefined || !/\.(?:bat|cmd)$/i.test(file)) return undefined;
  // No escape of `%` lasts if the batch file expands its arguments again, as `call` does.
  if (/%.*%/.test(file) || rest.some((word) => /[%\r\n]/.test(word)))
    throw new KommanderError(
      'is a batch file, and cmd.exe would not take a % or a line break in its path or arguments as text; pass that text in a variable or a file, or run the program itself, as in: node script.js',
      { code: 'INVALID_ARGUMENT', details: { argument: 'COMMAND' } },
    );
  const line = [file, ...rest].map(windowsWord).join(' ');
  // No AutoRun commands, no expansion of `!NAME!`, and only the outer quotes are removed.
  return [environment.ComSpec ?? 'cmd.exe', '/d', '/v:off', '/s', '/c', `"${line}"`];
}

/** Searches as cmd.exe does. Beside `npm.cmd` lies `npm`, a script for other shells. */
function findProgram(name: string, environment: NodeJS.ProcessEnv): string | undefined {
  const { PATH = '', NoDefaultCurrentDirectoryInExePath: avoidsCurrent } = environment;
  const listed = PATH.replaceAll('"', '').split(delimiter).filter(Boolean);
  const searched = avoidsCurrent === undefined ? ['.', ...listed] : listed;
  const hasEnding = endings.some((ending) => name.toLowerCase().endsWith(ending));
  const names = hasEnding ? [name] : endings.map((ending) => name + ending);
  return (basename(name) === name ? searched : ['.'])
    .flatMap((folder) => names.map((each) => resolve(folder, each)))
    .find(isFile);
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    // A folder of PATH may also be forbidden, or on a drive that is gone.
    return false;
  }
}
