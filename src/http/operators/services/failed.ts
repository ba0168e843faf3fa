// `POST /v1/messages/failed` lists the messages that have failed in a service, and `retry` and
// `remove` beside it act on one such message. `/v1/events` has the same for the events of a
// consumer.

import * as v from 'valibot';
import type { HttpAnswer } from '../../../net/index.ts';
import type { FailedMessage } from '../../../node/shared/api/events.ts';
import { Journals } from '../../../node-services/events/journals.ts';
import {
  type RetriedTimers,
  retryOldestTimers,
} from '../../../node-services/events/timer-retries.ts';
import type { AnyDefinition } from '../../../services/definition.ts';
import { keyLengthMax } from '../../../services/service/formats.ts';
import type { HttpContext, Served } from '../../group.ts';
import { answerText } from '../../services/admitted-call.ts';
import { plainJson } from '../../services/plain.ts';
import { optionsOf, someNumber, someText } from '../options.ts';
import { serviceFor } from './lookup.ts';

export interface FailedMessagesJson {
  readonly messages: readonly FailedMessage[];
}

export async function listFailedMessages(
  served: Served,
  context: HttpContext,
): Promise<HttpAnswer> {
  const { service, ...options } = await optionsOf(context, {
    service: someText,
    limit: someNumber,
  });
  const messages = await served.node.failedMessages(receiverNamed(served, service), options);
  return { status: 200, body: `${answerText({ messages }, plainJson)}\n` };
}

export function failedMessageHandler(
  method: 'retryFailedMessage' | 'removeFailedMessage',
): (served: Served, context: HttpContext) => Promise<HttpAnswer> {
  return async (served, context) => {
    const { service, id, signal } = await optionsOf(context, { service: someText, id: someText });
    const receiver = receiverNamed(served, service);
    const found = await served.node[method](receiver, id as string, { signal });
    return { status: 200, body: `${JSON.stringify({ found })}\n` };
  };
}

/** `timeMs` is the node's time, which tells later failures from those that the caller means. */
export type RetriedTimersJson = RetriedTimers & { readonly timeMs: number };

const aPlace = v.exactOptional(v.object({ dueMs: v.number(), key: v.string(), id: v.string() }));

export async function retryFailedTimers(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const fields = { service: someText, after: aPlace };
  const { service, after, signal } = await optionsOf(context, fields, 16 * keyLengthMax);
  const receiver: unknown = receiverNamed(served, service);
  let retried: RetriedTimers = { count: 0 };
  // The recipes keep no failed timers.
  if (!(receiver as { readonly definition?: AnyDefinition }).definition?.builtIn) {
    const access = serviceFor(served, service);
    const limits = { timeoutMs: access.owner.timing.attemptMs, signal };
    retried = await retryOldestTimers(new Journals(access, limits), after);
  }
  const json: RetriedTimersJson = { ...retried, timeMs: served.clock.wallMs() };
  return { status: 200, body: `${JSON.stringify(json)}\n` };
}

export async function listFailedEvents(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const fields = { service: someText, consumer: someText, limit: someNumber };
  const { service, consumer = '', ...options } = await optionsOf(context, fields);
  const events = await served.node.failedEvents(receiverNamed(served, service), consumer, options);
  return { status: 200, body: `${answerText({ events }, plainJson)}\n` };
}

export function failedEventHandler(
  method: 'retryFailedEvent' | 'removeFailedEvent',
): (served: Served, context: HttpContext) => Promise<HttpAnswer> {
  return async (served, context) => {
    const fields = { service: someText, consumer: someText, id: someText };
    const { service, consumer = '', id, signal } = await optionsOf(context, fields);
    const machine = receiverNamed(served, service);
    const found = await served.node[method](machine, consumer, id as string, { signal });
    return { status: 200, body: `${JSON.stringify({ found })}\n` };
  };
}

/** Messages may also fail in the recipes, which `serviceFor` leaves out. */
function receiverNamed(served: Served, name = ''): Parameters<Served['node']['failedMessages']>[0] {
  const machine: unknown = served.namedMachines[name];
  const { definition } = Object(machine) as { readonly definition?: AnyDefinition };
  return (definition?.builtIn ? machine : serviceFor(served, name).machine) as never;
}
