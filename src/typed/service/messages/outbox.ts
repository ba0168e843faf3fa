// Reads a replica's unsent messages for its leader's relay, and runs the receivers' schemas. As
// with a call, the outcome of a schema goes into the entry, so it need not be deterministic.

import { isWhole } from '../../../base/hash-spans.ts';
import { parsed } from '../../commands/schema.ts';
import { reasonOf } from '../../commands/thrown.ts';
import type { AnyDefinition } from '../../definition.ts';
import type { Instance } from '../../instance.ts';
import { keyOf } from '../calls.ts';
import { type RecordPlace, recordAt } from '../deliveries.ts';
import { decodeValue, encodeValue, isKey, keyLengthMax } from '../formats.ts';
import { isListOf } from '../marks.ts';
import type { JournalRecord, ServiceStore } from '../store.ts';
import { type Version, type Versions, versionsOf } from '../versions.ts';
import { type Message, messageLimits, type Parsed, type Rejection } from './formats.ts';

/** The name of the query. */
export const outboxCall = '_outbox';

const pageLengthMax = 1_048_576;

export interface OutboxRequest {
  readonly after: number;
  /** Asks which of these messages are gone. */
  readonly watched: readonly RecordPlace[];
}

/** A service as this node knows it. */
export interface Receiver {
  /** Its key in the option `machines`; empty for `stateMachine`, and absent for the sender. */
  readonly machine?: string;
  readonly oldestVersion: number;
  readonly newestVersion: number;
}

export interface OutboxPage {
  /** The sender's name. */
  readonly service: string;
  /** Those of one position are in the same page. A receiver that this node lacks is absent. */
  readonly messages: readonly { service: string; receiver?: Receiver; message: Parsed }[];
  readonly through: number;
  readonly isLast: boolean;
  readonly unsentBytes: number;
  /** Places in `watched`. */
  readonly gone: readonly number[];
}

export interface Source {
  readonly store: ServiceStore;
  readonly versions: Versions;
  readonly instance: Instance<object>;
}

/** @returns an `OutboxPage` as JSON, which is quicker than a table @throws TypeError */
export async function outboxOf(source: Source, given: unknown): Promise<string> {
  const { store, versions } = source;
  const { after, watched } = Object(given) as OutboxRequest;
  if (!isWhole(after) || !isListOf(watched, (it) => isWhole(it?.position) && isKey(it.key)))
    throw new TypeError('the request for messages is not valid');
  const records: JournalRecord[] = [];
  let [length, isLast] = [0, true];
  for (const record of store.journal.after(after, 'message')) {
    const isFull = records.length >= messageLimits.countMax || length >= pageLengthMax;
    isLast = !isFull || record.position === records.at(-1)?.position;
    if (!isLast) break;
    records.push(record);
    length += record.data.length;
  }
  const messages: OutboxPage['messages'][number][] = [];
  // The state may change while a schema runs, so it is read before.
  const page: OutboxPage = {
    service: versions.newest.definition.name ?? '',
    messages,
    through: isLast ? store.header.marks.lastPosition : (records.at(-1)?.position ?? after),
    isLast,
    unsentBytes: store.journal.tally.bytes.message,
    gone: watched.flatMap((place, at) => (recordAt(store, place) === undefined ? at : [])),
  };
  const services = new Map<string, ReturnType<typeof serviceNamed>>();
  for (const { name: service, position, key: from, data } of records) {
    if (!services.has(service)) services.set(service, serviceNamed(source, service));
    const { receiver, versions: own } = services.get(service) ?? {};
    const message = { ...(JSON.parse(data) as Message), position, from, firstVersion: 0 };
    if (own === undefined || receiver === undefined) messages.push({ service, message });
    else messages.push({ service, receiver, message: await parsedFor(own, message) });
  }
  return JSON.stringify(page);
}

export function serviceNamed(
  { versions: own, instance }: Source,
  name: string,
): { readonly receiver: Receiver; readonly versions: Versions } | undefined {
  const found = (versions: Versions, place: Pick<Receiver, 'machine'>) => {
    const numbers = {
      oldestVersion: versions.oldest.number,
      newestVersion: versions.newest.number,
    };
    return { receiver: { ...place, ...numbers }, versions };
  };
  if (name === '' || name === own.newest.definition.name) return found(own, {});
  for (const [machine, factory] of instance.machines ?? []) {
    const { definition } = Object(factory) as { readonly definition?: AnyDefinition };
    if (definition?.name === name) return found(versionsOf(definition), { machine });
  }
  return undefined;
}

/** It waits for the first version that takes it. If none does, it fails in the newest. */
export async function parsedFor<Given extends Parsed>(
  { all, newest }: Versions,
  message: Given,
): Promise<Given> {
  const verdicts: (string | Rejection)[] = [];
  for (const version of all) verdicts.push(await verdictOf(version, message));
  const inputs = verdicts.slice(verdicts.findIndex((each) => typeof each === 'string'));
  const isSame = inputs.every((each) => each === message.input);
  const firstVersion = newest.number + 1 - inputs.length;
  return { ...message, firstVersion, inputs: isSame ? undefined : inputs };
}

async function verdictOf(version: Version, message: Message): Promise<string | Rejection> {
  const { command, key, input, refusal } = message;
  const operation = version.commands.get(command);
  if (operation === undefined)
    return rejection('MACHINE_VERSION', `version ${version.number} has no command ${command}`);
  // A schema that has refused the message must not refuse its answer too.
  if (refusal !== undefined) return input;
  try {
    const { value } = await parsed(operation.options?.input, decodeValue(input));
    if (operation.options?.key !== undefined && keyOf(operation, value) !== key)
      throw new Error('it has another key after its schema; send it as the schema would return it');
    const text = encodeValue(value);
    if (text.length <= 2 * messageLimits.lengthMax) return text;
    throw new Error(`it has ${text.length} characters after its schema, too many for an entry`);
  } catch (error) {
    return rejection(
      'INVALID_ARGUMENT',
      `the input of ${command} is not valid: ${reasonOf(error)}`,
    );
  }
}

function rejection(code: string, reason: string): Rejection {
  return { code, reason: reason.slice(0, keyLengthMax).toWellFormed() };
}
