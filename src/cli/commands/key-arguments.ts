// What the commands for keys read from the command line: keys, bounds and consistency. Arguments
// reach the node unchanged or are refused: bytes that Node.js cannot decode must not become another
// key.

import { readFileSync } from 'node:fs';
import { type Command, Option } from 'commander';
import { MalformedBytesError, utf8Text } from '../../base/bytes.ts';
import { millisecondsIn } from '../../base/durations.ts';
import type { KommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import { consistencies } from '../../client/protocol/batch.ts';
import type { GetOptions, KeyBounds } from '../../client/with-recipes.ts';
import { withSuggestions } from '../command.ts';

export interface KeyFlags {
  readonly encoded?: true;
}

export interface BoundFlags extends KeyFlags {
  readonly from?: string;
  readonly before?: string;
}

export interface ConsistencyFlags {
  readonly consistency: string;
  readonly maxStalenessMs?: string;
}

export function addBoundOptions(command: Command): Command {
  return command
    .option('--from <KEY>', 'only this key and later ones')
    .option('--before <KEY>', 'only keys before this one');
}

export function addConsistencyOptions(command: Command): Command {
  const level = new Option('--consistency <LEVEL>', consistencies.join(', '));
  return command
    .addOption(withSuggestions(level, consistencies).default(consistencies[0]))
    .option('--max-staleness-ms <MS>', 'with bounded: how old a value may be');
}

/** @throws INVALID_OPTION */
export function boundsOf(prefix: string | undefined, flags: BoundFlags): KeyBounds {
  const exact = (given: string | undefined): string | undefined => given && keyOf(given, flags);
  return { prefix: exact(prefix), from: exact(flags.from), before: exact(flags.before) };
}

/** Neither value is checked here: the node or the client does that. */
export function freshnessOf({ consistency, maxStalenessMs: given }: ConsistencyFlags): GetOptions {
  const maxStalenessMs = given && (millisecondsIn(given) ?? given);
  return { consistency: consistency.toLowerCase(), maxStalenessMs } as GetOptions;
}

/** @throws INVALID_OPTION the argument is not valid text */
export function keyOf(given: string, { encoded }: KeyFlags): string {
  if (!encoded) {
    checkExact(given, 'KEY', 'give it with --encoded');
    return given;
  }
  try {
    return decodeURIComponent(given);
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
    throw badArgument('KEY', `"${given}" is not URL-encoded UTF-8`);
  }
}

/**
 * Node.js replaces bytes on the command line that are not UTF-8 with U+FFFD, which would change the
 * key or the value.
 *
 * @throws INVALID_OPTION
 */
export function checkExact(text: string, argument: string, advice: string): void {
  if (text.isWellFormed() && (!text.includes('\uFFFD') || isCommandLineUtf8())) return;
  throw badArgument(argument, `it is not UTF-8, and would be changed: ${advice}`);
}

/** Only Linux shows the raw bytes of the command line; elsewhere the answer is false. */
function isCommandLineUtf8(): boolean {
  try {
    utf8Text(readFileSync('/proc/self/cmdline'));
    return true;
  } catch (error) {
    if (error instanceof MalformedBytesError || (error instanceof Error && 'code' in error))
      return false;
    throw error;
  }
}

/** Stops reading once it has more than `bytesMax`, which is enough for the input to be refused. */
export async function standardInput(bytesMax: number): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let byteLength = 0;
  for await (const chunk of process.stdin) {
    chunks.push(chunk as Uint8Array);
    byteLength += (chunk as Uint8Array).byteLength;
    if (byteLength > bytesMax) break;
  }
  return Buffer.concat(chunks);
}

function badArgument(argument: string, problem: string): KommanderError {
  return usageError(`${argument}: ${problem}`, { option: argument });
}
