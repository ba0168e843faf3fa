// Standard output and standard error of every command. Either may be a pipe whose reader has exited
// (`kommander get KEY | head -1`) or a file on a full disk. Neither stops a command in the middle
// of its work.

import type { Command } from 'commander';
import { UntypedKommanderError } from '../../base/errors.ts';
import { errorBody } from '../../base/http-errors.ts';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import { linesText } from './table.ts';

/**
 * Whether the terminal's last line shows progress, and must be erased before anything is printed.
 */
let hasStatusLine = false;

/**
 * From now on, the command ignores that the reader of its output has exited. When the output cannot
 * be written for another reason, it is incomplete, and the exit code is 1.
 */
export function guardOutput(program: Command): void {
  process.stderr.on('error', () => {});
  let isComplete = true;
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE' || !isComplete) return;
    isComplete = false;
    const message = `the output could not be written: ${error.message}`;
    const code = error.code === 'ENOSPC' ? 'DISK_FULL' : 'INTERNAL_ERROR';
    printError(
      isJson(program)
        ? errorBody(new UntypedKommanderError(message, { code }))
        : `kommander: ${message}\n`,
    );
    process.once('exit', () => {
      process.exitCode ||= 1;
    });
  });
}

/** Ends the process when the reader of its output has exited: for commands that only print. */
export function exitOnClosedPipe(): void {
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') process.exit();
  });
}

/** Whether results, remarks and errors are printed as JSON. */
export function isJson(command: Command): boolean {
  return command.optsWithGlobals().output === 'json';
}

/** Prints a result as one line of JSON, or as its text, which ends with a newline. */
export function show<Json>(command: Command, json: Json, textOf: (json: Json) => string): void {
  print(isJson(command) ? jsonLine(json) : textOf(json));
}

/** Prints a remark on standard error. */
export function note(command: Command, ...lines: readonly string[]): void {
  printError(isJson(command) ? jsonLine({ note: lines.join('\n') }) : linesText(lines));
}

export function jsonLine(json: unknown): string {
  return `${escapeControlCharacters(JSON.stringify(json))}\n`;
}

export function print(output: string | Uint8Array): void {
  setStatusLine(undefined);
  process.stdout.write(output);
}

export function printError(text: string): void {
  setStatusLine(undefined);
  process.stderr.write(text);
}

/**
 * Replaces or erases the last line of the terminal. The text is cut to fit: a wrapped line could
 * not be erased.
 */
export function setStatusLine(text: string | undefined): void {
  if (text === undefined && !hasStatusLine) return;
  hasStatusLine = text !== undefined;
  const line = (text ?? '').replaceAll(/\s/g, ' ').slice(0, (process.stderr.columns || 80) - 1);
  process.stderr.write(`\r${line}\u001b[K`);
}
