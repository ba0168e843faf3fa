// Client commands for keys: put, get, delete and list. They can name every key that a node can
// store. Arguments reach the node unchanged or are refused: bytes that Node.js cannot decode must
// not become another key.

import { readFileSync } from 'node:fs';
import { type Command, Option } from 'commander';
import { MalformedBytesError, utf8Text } from '../../../base/bytes.ts';
import type { KommanderError } from '../../../base/errors.ts';
import { harmless } from '../../../base/shown-json.ts';
import { strangeAnswer } from '../../../client/protocol/answers.ts';
import { consistencies } from '../../../client/protocol/batch.ts';
import { keyPath, pageKeys, queryOf } from '../../../client/protocol/paths.ts';
import { millisecondsIn } from '../../input/spellings.ts';
import { usageError } from '../../input/usage-error.ts';
import { askedUrl, bodyOf, jsonOf, request } from '../../remote/requests.ts';
import { targetOf } from '../../remote/target.ts';
import { keyValueLimits } from '../../store/command.ts';
import { endWithReader, isJson, jsonLine, print, show } from '../../terminal/output.ts';
import { valueField } from '../../watch/events.ts';
import { addClusterCommand, jsonOption, suggesting } from '../command.ts';

interface KeyFlags {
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
  readonly json?: boolean;
}

export function addKeyCommands(program: Command): void {
  const encoded = ['--encoded', 'KEY is URL-encoded, for any character: a%00b'] as const;

  addClusterCommand(program, {
    name: 'put',
    summary: 'write a key',
    description: 'Write a key; without VALUE the value is read from standard input.',
    examples: {
      'Write a key': 'kommander put greeting hello',
      'Store a file, unless the key exists': 'kommander put logo --if-index 0 < logo.png',
    },
  })
    .argument('<KEY>')
    .argument('[VALUE]')
    .option('--if-index <N>', 'only if the key was last written at this index (0: does not exist)')
    .option(...encoded)
    .action(
      async (given: string, value: string | undefined, flags: WriteFlags, command: Command) => {
        const path = keyPath(keyOf(given, flags), { 'if-index': flags.ifIndex });
        if (value !== undefined) checkExact(value, 'VALUE', 'pass it through standard input');
        const target = targetOf(command);
        const body = value ?? (await standardInput());
        show(command, await jsonOf(target, path, { method: 'PUT', body }), jsonLine);
      },
    );

  addClusterCommand(program, {
    name: 'get',
    summary: 'print the value of a key, byte by byte',
    examples: {
      'Save a value': 'kommander get logo > logo.png',
      'With its index; a binary value is in valueBase64': 'kommander get greeting --output json',
      'Read without a quorum; the value may be old': 'kommander get greeting --consistency local',
    },
  })
    .argument('<KEY>')
    .addOption(
      suggesting(
        new Option('--consistency <LEVEL>', consistencies.join(', ')),
        consistencies,
      ).default(consistencies[0]),
    )
    .option('--max-staleness-ms <MS>', 'with bounded: how old the value may be')
    .option(...encoded)
    .action(printValue);

  addClusterCommand(program, {
    name: 'delete',
    summary: 'delete a key',
    examples: {
      'Delete a key, unless it was written after index 7': 'kommander delete greeting --if-index 7',
    },
  })
    .argument('<KEY>')
    .option('--if-index <N>', 'only if the key was last written at this index')
    .option(...encoded)
    .action(async (given: string, flags: WriteFlags, command: Command) => {
      const path = keyPath(keyOf(given, flags), { 'if-index': flags.ifIndex });
      show(command, await jsonOf(targetOf(command), path, { method: 'DELETE' }), jsonLine);
    });

  addClusterCommand(program, {
    name: 'list',
    summary: 'list keys',
    description:
      'List the keys that begin with PREFIX, one per line, as the node has applied them.',
    examples: {
      'List the keys of users': 'kommander list users/',
      'All keys with their sizes, as lines of JSON': 'kommander list --output json',
    },
  })
    .argument('[PREFIX]')
    .option('--encoded', 'PREFIX and the listed keys are URL-encoded, as for `get --encoded`')
    .addOption(jsonOption())
    .action(async (given: string | undefined, flags: ListFlags, command: Command) => {
      await listKeys(given === undefined ? '' : keyOf(given, flags), command);
    });
}

async function printValue(given: string, flags: GetFlags, command: Command): Promise<void> {
  const key = keyOf(given, flags);
  const { consistency, maxStalenessMs: staleness } = flags;
  // The node checks both.
  const query = {
    consistency: consistency.toLowerCase(),
    'max-staleness-ms': staleness && String(millisecondsIn(staleness) ?? staleness),
  };
  const target = targetOf(command);
  const reply = await request(target, keyPath(key, query));
  const value = await bodyOf(target, reply);
  if (!isJson(command)) return print(value);
  const [partition, index, term] = ['partition', 'index', 'term'].map((name) =>
    Number(reply.headers[`kommander-${name}`]),
  );
  if (Number.isNaN(index)) throw strangeAnswer(askedUrl(target), reply.status);
  print(jsonLine({ key, ...valueField(value), partition, index, term }));
}

interface ListedKey {
  readonly key: string;
}

async function listKeys(prefix: string, command: Command): Promise<void> {
  const target = targetOf(command);
  const flags = { ...command.opts<KeyFlags>(), json: isJson(command) };
  endWithReader();
  let after: string | undefined;
  for (;;) {
    const query = queryOf({ prefix, after, limit: pageKeys });
    const page = await jsonOf<{
      readonly keys: readonly ListedKey[];
      readonly truncated: boolean;
    }>(target, `/v1/kv${query}`);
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
 * Node.js replaces bytes on the command line that are not UTF-8 with U+FFFD, which would change the
 * key or the value.
 *
 * @throws INVALID_OPTION
 */
function checkExact(text: string, argument: string, advice: string): void {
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
  return usageError(`${argument}: ${problem}`, { option: argument });
}
