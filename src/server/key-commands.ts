// Client commands for keys: put, get, delete and list. They can name every key that a node can store. Arguments reach the node
// unchanged or are refused: bytes that Node.js cannot decode must not become another key.

import { readFileSync } from 'node:fs';
import type { Command } from 'commander';
import { MalformedBytesError, utf8Text } from '../base/bytes.ts';
import { KommanderError } from '../base/errors.ts';
import { harmless } from '../base/shown-json.ts';
import { keyPath, pageKeys, queryOf } from '../client/paths.ts';
import { addCommand, answerOf, type Target, textOf } from './client-commands.ts';
import { keyValueLimits } from './key-value-command.ts';
import { endWithReader, print } from './output.ts';

interface KeyFlags extends Target {
  readonly encoded?: true;
}

interface WriteFlags extends KeyFlags {
  readonly ifIndex?: string;
}

interface GetFlags extends KeyFlags {
  readonly consistency: string;
  readonly maxStalenessMs?: string;
}

interface ListFlags extends KeyFlags {
  readonly json?: true;
}

/** Adds the commands to the program. */
export function addKeyCommands(program: Command): void {
  const encoded = ['--encoded', 'KEY is URL-encoded, for any character: a%00b'] as const;

  addCommand(program, 'put', 'write a key; without VALUE the value is read from standard input')
    .argument('<KEY>')
    .argument('[VALUE]')
    .option('--if-index <N>', 'only if the key was last written at this index (0: does not exist)')
    .option(...encoded)
    .action(async (given: string, value: string | undefined, flags: WriteFlags) => {
      const path = keyPath(keyOf(given, flags), { 'if-index': flags.ifIndex });
      if (value !== undefined) checkExact(value, 'VALUE', 'pass it through standard input');
      print(await textOf(flags, path, { method: 'PUT', body: value ?? (await standardInput()) }));
    });

  addCommand(program, 'get', 'print the value of a key, byte by byte')
    .argument('<KEY>')
    .option('--consistency <LEVEL>', 'linearizable, lease, bounded or local', 'linearizable')
    .option('--max-staleness-ms <MS>', 'with bounded: how old the value may be')
    .option(...encoded)
    .action(async (given: string, flags: GetFlags) => {
      const query = { consistency: flags.consistency, 'max-staleness-ms': flags.maxStalenessMs };
      print(await answerOf(flags, keyPath(keyOf(given, flags), query)));
    });

  addCommand(program, 'delete', 'delete a key')
    .argument('<KEY>')
    .option('--if-index <N>', 'only if the key was last written at this index')
    .option(...encoded)
    .action(async (given: string, flags: WriteFlags) => {
      const path = keyPath(keyOf(given, flags), { 'if-index': flags.ifIndex });
      print(await textOf(flags, path, { method: 'DELETE' }));
    });

  addCommand(
    program,
    'list',
    'list the keys that begin with PREFIX, one per line, as the node has applied them',
  )
    .argument('[PREFIX]')
    .option('--encoded', 'PREFIX and the listed keys are URL-encoded, as for `get --encoded`')
    .option('--json', 'as lines of JSON, with partition, index, term and bytes')
    .action(async (given: string | undefined, flags: ListFlags) => {
      await listKeys(given === undefined ? '' : keyOf(given, flags), flags);
    });
}

interface ListedKey {
  readonly key: string;
}

async function listKeys(prefix: string, flags: ListFlags): Promise<void> {
  endWithReader();
  let after: string | undefined;
  for (;;) {
    const query = queryOf({ prefix, after, limit: pageKeys });
    const page = JSON.parse(await textOf(flags, `/v1/kv${query}`)) as {
      readonly keys: readonly ListedKey[];
      readonly truncated: boolean;
    };
    print(page.keys.map((listed) => `${lineOf(listed, flags)}\n`).join(''));
    after = page.keys.at(-1)?.key;
    if (!page.truncated || after === undefined) return;
  }
}

/** The key itself, or JSON where a plain line would be ambiguous. */
export function lineOf(
  listed: ListedKey,
  { encoded, json }: Pick<ListFlags, 'encoded' | 'json'>,
): string {
  if (json) return harmless(JSON.stringify(listed));
  const { key } = listed;
  if (encoded) return encodeURIComponent(key);
  const isPlain = harmless(key) === key && !/[\n\t]|^"|^\s|\s$/.test(key);
  return isPlain ? key : harmless(JSON.stringify(key));
}

/** @throws INVALID_OPTION the argument is not valid text */
export function keyOf(given: string, { encoded }: Pick<KeyFlags, 'encoded'>): string {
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
 * Node.js replaces bytes on the command line that are not UTF-8 with U+FFFD, which would change the key or the value.
 *
 * @throws INVALID_OPTION
 */
function checkExact(text: string, argument: string, advice: string): void {
  if (text.isWellFormed() && (!text.includes('\uFFFD') || isCommandLineUtf8())) return;
  throw badArgument(argument, `it is not UTF-8, and would be changed: ${advice}`);
}

/** Can be checked only on Linux. */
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

/** One byte more than a value may have is enough to be refused. */
async function standardInput(): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let byteLength = 0;
  for await (const chunk of process.stdin) {
    chunks.push(chunk as Uint8Array);
    byteLength += (chunk as Uint8Array).byteLength;
    if (byteLength > keyValueLimits.valueBytesMax) break;
  }
  return Buffer.concat(chunks);
}

function badArgument(argument: string, problem: string): KommanderError {
  return new KommanderError(`${argument}: ${problem}`, {
    code: 'INVALID_OPTION',
    details: { option: argument },
  });
}
