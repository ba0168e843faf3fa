// Encodes a caller's command as a log entry, on the caller's node, and decodes it again. The input
// is parsed by its schema before it is written, and the partition may run another version of the
// service than the caller. So an entry names the range of versions for which its input is valid. A
// *plain* version (`isPlain`) is version 1 of a machine with only `apply`, whose entries have only
// the command. A *build* is the bundled code of one version.
// oxlint-disable typescript/no-deprecated -- This file implements the options of `apply`.

import { types } from 'node:util';
import { invalidArgument, type KommanderError } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import { onRejection } from '../../base/thenables.ts';
import type { ProposalInput } from '../../ports/state-machine.ts';
import type { Call } from '../call.ts';
import type { Operation } from '../commands/operations.ts';
import { parsed } from '../commands/schema.ts';
import { reasonOf } from '../commands/thrown.ts';
import { jsonCodec } from '../data/json-codec.ts';
import { passesCheck } from './commands.ts';
import { consumerCall } from './consumers.ts';
import { callType, commandType, decodeCall, encodeCall, isKey, keyLengthMax } from './formats.ts';
import { importCall } from './imports.ts';
import { sqlCall } from './tables.ts';
import type { Version, Versions } from './versions.ts';

/** The error for a value that cannot be sent. */
export function refusedArgument(argument: string, cause: unknown): KommanderError {
  return invalidArgument(argument, `the ${argument} is not valid: ${reasonOf(cause)}`, cause);
}

/** The key of a call; empty if the operation has none. Throws if the key is not valid. */
export function keyOf({ options }: Operation, input: unknown): string {
  const key: unknown = options?.key === undefined ? '' : options.key(input);
  if (isKey(key)) return key;
  if (typeof key !== 'string')
    throw new TypeError(
      `the function key must return a string for it, but has returned ${typeof key}`,
    );
  throw new TypeError(`its key must be a well-formed text of at most ${keyLengthMax} characters`);
}

/**
 * The oldest version such that it and all later ones have the operation with the same schema, so
 * that one input serves them all.
 */
export function sameSchemaSince(
  versions: Versions,
  kind: 'commands' | 'queries',
  name: string,
): number {
  if (versions.builds !== undefined) return versions.newest.number;
  const { all, newest } = versions;
  const schema = newest[kind].get(name)?.options?.input;
  const other = all.findLast((version) => {
    const operation = version[kind].get(name);
    return operation === undefined || operation.options?.input !== schema;
  });
  return other === undefined ? (all[0] ?? newest).number : other.number + 1;
}

/** The entry for a command of `apply`, or else for `{ name, input }`. Throws for anything else. */
export function entryOf(versions: Versions, command: unknown): ProposalInput {
  const { oldest, newest } = versions;
  const { apply, check, codec = jsonCodec } = newest.definition;
  if (apply === undefined) return { type: callType, data: encodeCall(callOf(versions, command)) };
  if (!passesCheck(check, command)) throw new Error('check() refused it');
  const data = codec.encode(command);
  if (oldest.isPlain) return { type: commandType, data };
  const span = buildSpanOf(newest) ?? { firstVersion: oldest.number, lastVersion: newest.number };
  const call = { name: '', key: '', ...span };
  return { type: callType, data: encodeCall({ ...call, inputs: [data] }) };
}

function callOf(versions: Versions, command: unknown): Call {
  const { commands, number: lastVersion } = versions.newest;
  const { name, input: given } = (isObject(command) ? command : {}) as Record<string, unknown>;
  const operation = typeof name === 'string' ? commands.get(name) : undefined;
  if (typeof name !== 'string' || operation === undefined)
    throw new Error(`it must be { name, input }; the names are ${[...commands.keys()].join(', ')}`);
  const input = parsed(operation.options?.input, given);
  if (types.isPromise(input)) {
    onRejection(input, () => {});
    throw new Error('its schema is asynchronous, which only node.service() can wait for');
  }
  const { value } = input;
  const firstVersion = sameSchemaSince(versions, 'commands', name);
  const span = buildSpanOf(versions.newest) ?? { firstVersion, lastVersion };
  return { name, key: keyOf(operation, value), ...span, inputs: [value] };
}

/**
 * The version range of a call to a build; undefined for code that is no build. The cluster gives a
 * build its version number, which a caller without a node cannot know. So the range names the build
 * by its *alias*, a number above all versions that is derived from the build's id.
 */
export function buildSpanOf({
  number,
  definition: { _code },
}: Version): Pick<Call, 'firstVersion' | 'lastVersion'> | undefined {
  if (_code?.alias === undefined) return undefined;
  return { firstVersion: _code.id === undefined ? number : _code.alias, lastVersion: _code.alias };
}

/** A call before any schema has run. */
export interface UnparsedCall {
  readonly name: string;
  readonly key: string;
  readonly given: unknown;
}

/**
 * The call with the input as this version's schema parses it.
 *
 * @returns undefined if the version lacks the operation, or gives the input another key
 * @throws what the schema throws
 */
export async function callIn(
  version: Version,
  kind: 'commands' | 'queries',
  { name, key, given }: UnparsedCall,
): Promise<Call | undefined> {
  const operation = version[kind].get(name);
  if (operation === undefined) return undefined;
  const { value } = await parsed(operation.options?.input, given);
  if (operation.options?.key !== undefined && keyOf(operation, value) !== key) return undefined;
  return { name, key, firstVersion: version.number, lastVersion: version.number, inputs: [value] };
}

/** The command that `apply` gets for an entry. Throws if the entry is not such a command. */
export function commandIn(
  { definition: { codec } }: Version,
  { type, data }: ProposalInput,
): unknown {
  if (type !== commandType) throw new Error(`its type is "${type}", not "${commandType}"`);
  // The bytes are a view of the log, and a codec may keep them, so it gets a copy.
  return codec === undefined ? jsonCodec.decode(data) : codec.decode(new Uint8Array(data));
}

/** The reverse of `entryOf`. Throws if the entry is not a command. */
export function commandOf({ newest }: Versions, entry: ProposalInput): unknown {
  if (newest.isPlain || entry.type !== callType) return commandIn(newest, entry);
  const { name, inputs } = decodeCall(entry.data);
  if (name === consumerCall) throw new Error('it is the step of a consumer');
  if (name === sqlCall || name === importCall)
    throw new Error("it is an operator's change of rows");
  const input = inputs.at(-1);
  return name === ''
    ? commandIn(newest, { type: commandType, data: input as Uint8Array })
    : { name, input };
}

/** Whether the entry is a consumer's bookkeeping (`consumers.ts`), which has no key. */
export function isConsumerStep({ type, data }: ProposalInput): boolean {
  try {
    return type === callType && decodeCall(data).name === consumerCall;
  } catch {
    // A raw state machine may use the same type.
    return false;
  }
}

/** Whether an entry adds no data. Throws if it is not a command. */
export function isFreeing(versions: Versions, entry: ProposalInput): boolean {
  const { commands, definition, isPlain } = versions.newest;
  const name = isPlain || entry.type !== callType ? '' : decodeCall(entry.data).name;
  if (name === consumerCall) return true;
  if (name !== '') return commands.get(name)?.options?.frees === true;
  return definition.frees?.(commandOf(versions, entry)) ?? false;
}
