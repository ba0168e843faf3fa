// A message is a command that another command has sent. It waits in the sender's journal until the
// relay, a task of the sender's leader, has delivered it. This file answers the relay's query for a
// page of those messages. It also parses each with the schemas of all versions of its receiver. A
// message with an asynchronous schema is returned as *pending*, and the relay asks for it
// separately.

import { assert } from '../../../base/assert.ts';
import { isWhole } from '../../../base/hash-spans.ts';
import { systemClock } from '../../../time/system-clock.ts';
import type { AnyDefinition } from '../../definition.ts';
import type { Instance } from '../../instance.ts';
import { workflowsKey } from '../commands.ts';
import { type RecordPosition, recordAt } from '../deliveries.ts';
import { isKey } from '../formats.ts';
import { isListOf } from '../journal-watermarks.ts';
import { type Message, messageLimits, type Parsed } from '../message-formats.ts';
import type { JournalRecord, ServiceStore } from '../store.ts';
import { type Versions, versionsOf } from '../versions.ts';
import type { SchemaRunner, Unparsed } from './schema-runner.ts';

/** The name of the query. */
export const outboxCall = '_outbox';

const pageLengthMax = 1_048_576;

export interface OutboxRequest {
  readonly after: number;
  /** Messages read earlier; the page reports in `gone` which of them were deleted since. */
  readonly watched: readonly RecordPosition[];
}

/** Waits for the asynchronous schemas of one message. */
export interface PendingRequest {
  readonly pending: RecordPosition;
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
  /** Messages with the same position are always in the same page. */
  readonly messages: readonly {
    readonly service: string;
    /** Absent if this node does not have the receiving service. */
    readonly receiver?: Receiver;
    readonly message: Parsed;
    /** The message is not parsed yet, and needs a `PendingRequest`. */
    readonly isPending?: boolean;
  }[];
  readonly through: number;
  readonly isLast: boolean;
  readonly unsentBytes: number;
  /** The indexes in `watched` of the messages that the journal no longer has. */
  readonly gone: readonly number[];
}

export interface OutboxSource {
  readonly store: ServiceStore;
  readonly versions: Versions;
  readonly instance: Instance<object>;
  readonly schemas: SchemaRunner;
}

/**
 * @returns as JSON, which is quicker than the table encoding: an `OutboxPage`; or for a
 *   `PendingRequest` the parsed message, or null if it is gone
 * @throws TypeError
 */
export async function outboxOf(source: OutboxSource, given: unknown): Promise<string> {
  const { after, watched, pending } = Object(given) as OutboxRequest & Partial<PendingRequest>;
  if (pending !== undefined && isRecordPosition(pending))
    return JSON.stringify((await pendingAt(source, pending)) ?? null);
  if (isWhole(after) && isListOf(watched, isRecordPosition))
    return JSON.stringify(pageAfter(source, { after, watched }));
  throw new TypeError('the request for messages is not valid');
}

function isRecordPosition(value: RecordPosition): boolean {
  return isWhole(value?.position) && isKey(value.key);
}

function pageAfter(source: OutboxSource, { after, watched }: OutboxRequest): OutboxPage {
  const { store, versions } = source;
  const records: JournalRecord[] = [];
  let [length, isLast] = [0, true];
  for (const record of store.journal.recordsAfter(after, 'message')) {
    const isFull = records.length >= messageLimits.countMax || length >= pageLengthMax;
    isLast = !isFull || record.position === records.at(-1)?.position;
    if (!isLast) break;
    records.push(record);
    length += record.data.length;
  }
  return {
    service: versions.newest.definition.name ?? '',
    messages: messagesIn(source, records),
    through: isLast ? store.header.marks.lastPosition : (records.at(-1)?.position ?? after),
    isLast,
    unsentBytes: store.journal.tally.bytes.message,
    gone: watched.flatMap((recordPosition, at) =>
      recordAt(store, recordPosition) === undefined ? at : [],
    ),
  };
}

function messagesIn(
  source: OutboxSource,
  records: readonly JournalRecord[],
): OutboxPage['messages'] {
  const names = new Set(records.map(({ name }) => name));
  const services = new Map(Array.from(names, (name) => [name, serviceNamed(source, name)]));
  const all = records.map((record) => ({
    ...messageIn(source, record),
    ...services.get(record.name),
  }));
  const known = all.filter((each): each is typeof each & Unparsed => each.versions !== undefined);
  const outcomes = source.schemas.parseAtOnce(known).values();
  return all.map(({ service, receiver, message }) => {
    if (receiver === undefined) return { service, message };
    const { value: parsed, done } = outcomes.next();
    assert(done !== true, 'each message to a known service has its outcome');
    return { service, receiver, message: parsed ?? message, ...(!parsed && { isPending: true }) };
  });
}

async function pendingAt(
  source: OutboxSource,
  recordPosition: RecordPosition,
): Promise<Parsed | undefined> {
  const { store, schemas, instance } = source;
  const record = recordAt(store, recordPosition);
  if (record?.kind !== 'message') return undefined;
  const versions = serviceNamed(source, record.name)?.versions;
  if (versions === undefined) return undefined;
  return await schemas.parseLater(
    { ...messageIn(source, record), versions },
    instance.clock ?? systemClock,
  );
}

function messageIn(
  { versions }: OutboxSource,
  { name, position, key, data }: JournalRecord,
): Omit<Unparsed, 'versions'> {
  const message = { ...(JSON.parse(data) as Message), position, from: key, firstVersion: 0 };
  const isCall = message.version !== undefined || workflowsKey in versions.newest.definition;
  return { service: name, message, isCall };
}

export function serviceNamed(
  { versions: senderVersions, instance }: OutboxSource,
  name: string,
): { readonly receiver: Receiver; readonly versions: Versions } | undefined {
  const receiverOf = (versions: Versions, location: Pick<Receiver, 'machine'>) => {
    const [first, last] = [versions.all[0], versions.all.at(-1)];
    // The cluster has not yet given any of this node's builds a version number, so messages wait.
    if (first === undefined || last === undefined) return undefined;
    const numbers = { oldestVersion: first.number, newestVersion: last.number };
    return { receiver: { ...location, ...numbers }, versions };
  };
  if (name === '' || name === senderVersions.newest.definition.name)
    return receiverOf(senderVersions, {});
  for (const [machine, factory] of instance.machines ?? []) {
    const { definition } = Object(factory) as { readonly definition?: AnyDefinition };
    if (definition?.name === name) return receiverOf(versionsOf(definition), { machine });
  }
  return undefined;
}
