// How a command ends with an error: what it prints, as text or JSON, and its exit code.

import { type Command, CommanderError } from 'commander';
import { KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { errorBody } from '../../base/http-errors.ts';
import { stackOf } from '../../base/thrown.ts';
import { lastingExitCodes } from '../../supervisor/index.ts';
import { isJson, printError } from './output.ts';
import { linesText } from './table.ts';

export const exitCodes = {
  done: 0,
  failed: 1,
  ...lastingExitCodes,
  /** Replicas hold different states. */
  different: 5,
  /** The lock or job could not be acquired in time: EX_TEMPFAIL of sysexits.h. */
  busy: 75,
  /** The lease was lost, and the program under it was stopped. */
  lost: 76,
} as const;

/**
 * An error whose message has line breaks on purpose, as errors of usage do. In any other error, a
 * line break comes from a name or a key, and is escaped.
 */
export class ErrorOfLines extends KommanderError {}

/** Prints what went wrong and returns the exit code. */
export function reportFailure(command: Command, error: unknown): number {
  const wantsJson = isJson(command);
  if (error instanceof CommanderError) {
    if (error.exitCode === 0) return exitCodes.done;
    // Commander has printed the text.
    if (wantsJson) printError(errorBody(commanderFailure(error)));
    return exitCodes.usage;
  }
  if (error instanceof KommanderError) {
    printError(wantsJson ? jsonOf(error) : textOf(error));
    return error.code === 'INVALID_OPTION' ? exitCodes.usage : exitCodes.failed;
  }
  const bug = new KommanderError(`unexpected error: ${stackOf(error)}`, { code: 'INTERNAL_ERROR' });
  printError(wantsJson ? errorBody(bug) : `kommander: ${bug.message}\n`);
  return exitCodes.failed;
}

/** Flags of `serve` and `demo` that are easily tried on other commands, and what these take. */
const intendedFlags: Readonly<Record<string, string>> = { http: '--url', json: '--output json' };

/**
 * Adds a hint to some of Commander's errors. "Too many arguments" is mostly caused by an unquoted
 * value with spaces. That may be a secret, so Commander's list of the arguments is left out.
 */
export function withHint(message: string): string {
  return message
    .replace(
      /^(error: too many arguments.*? but got \d+)(?::.*)?\./s,
      '$1; put a value with spaces in quotes',
    )
    .replace(
      /^(error: unknown option '--(http|json)(?:=.*)?')(?:\n\(Did you mean .*)?/,
      (_all, problem: string, flag: string) => `${problem}; did you mean ${intendedFlags[flag]}?`,
    );
}

function commanderFailure({ code, message }: CommanderError): KommanderError {
  const problem = code === 'commander.help' ? 'a command is missing' : withHint(message);
  return new UntypedKommanderError(`${problem.replace(/^error: /, '')}; see --help`, {
    code: 'INVALID_OPTION',
  });
}

function jsonOf(error: KommanderError): string {
  const { code, details, mayHaveCommitted } = error;
  const cause = causeOf(error);
  const message = cause === undefined ? error.message : `${error.message} (cause: ${cause})`;
  return errorBody(new UntypedKommanderError(message, { code, details, mayHaveCommitted }));
}

function textOf(error: KommanderError): string {
  const cause = causeOf(error);
  const text = `kommander: ${error.message} (${error.code})`;
  const hasLines = error instanceof ErrorOfLines || error.code === 'INVALID_OPTION';
  const lines = hasLines ? text.split('\n') : [text];
  return linesText(cause === undefined ? lines : [...lines, `  cause: ${cause}`]);
}

/** The message of the cause; undefined if the error's own message contains it already. */
function causeOf({ cause, message }: KommanderError): string | undefined {
  return cause instanceof Error && !message.includes(cause.message) ? cause.message : undefined;
}
