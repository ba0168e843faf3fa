// Reports a replica's unsent and failed messages, as findings (the problems that
// `kommander explain` shows) and as metrics. A message is a command that another command has sent.
// Unsent and failed ones are records of the partition's journal, which serves as its outbox.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText } from '../../../base/wording.ts';
import type { AnyDefinition } from '../../definition.ts';
import type { Health, MachineFinding } from '../../health.ts';
import { dropsFailedTimers } from '../failed-timers.ts';
import { failedName, lostInRecovery, type Message } from '../message-formats.ts';
import type { Version } from '../versions.ts';
import { type OutboxSource, serviceNamed } from './outbox.ts';
import { isOutboxFull } from './outgoing-messages.ts';

/** A chain of messages counts as ended after this time without a further message. */
const chainPauseMs = 10_000;

/** Adds to what the machine itself reports. Without messages it adds nothing. */
export function withMessageHealth(
  health: Health | undefined,
  source: OutboxSource,
  { version, nowMs }: { readonly version: Version; readonly nowMs: number },
): Health | undefined {
  const { store, instance } = source;
  const timers = store.timers.failures();
  if (store.header.messages === undefined && timers.count === 0) return health;
  const { messageCount, failedCounts } = store.journal.tally;
  const failedCount = failedCounts.get(failedName) ?? 0;
  // The latest message that came at the end of very many, each sent by the one before: perhaps a
  // loop.
  const { longChain } = instance;
  const isLooping = longChain !== undefined && nowMs - longChain.timeMs < chainPauseMs;
  if (messageCount + failedCount + timers.count === 0 && !isLooping) return health;
  const name = shownName(source, '');
  const [oldest] = store.journal.recordsAfter(0, 'message');
  const delayMs = Math.max(0, nowMs - (oldest?.timeMs ?? nowMs));
  const findings: MachineFinding[] = [...(health?.findings ?? [])];
  const isBlocking = isOutboxFull(store, version);
  if (oldest !== undefined && (isBlocking || delayMs >= thresholds.messageDelayMs)) {
    const { command } = JSON.parse(oldest.data) as Message;
    const receiver = shownName(source, oldest.name);
    const isKnown = serviceNamed(source, oldest.name) !== undefined;
    findings.push({
      cause: 'messages-waiting',
      severity: isBlocking ? 'critical' : 'warning',
      summary: `messages of ${name} do not arrive${isBlocking ? ', so the commands that send them are refused' : ''}`,
      evidence: [
        `${messageCount} unsent; the oldest, ${command} of ${receiver}, has waited for ${durationText(delayMs)}`,
      ],
      nextStep: isKnown
        ? "See the findings of the receiver, and the event messages-delayed in the log of this partition's leader. Nothing is lost."
        : `Add ${receiver} to the option machines of every node that has ${name}. Nothing is lost.`,
    });
  }
  if (failedCount > 0)
    findings.push({
      cause: 'messages-failed',
      severity: 'warning',
      summary: `${name} has messages that have failed without an answer`,
      evidence: [`${failedCount} kept`],
      nextStep: `\`kommander messages list ${name}\` lists them, and the log event message-failed has the error of a command that threw. Correct the cause and retry them, or remove them. Those with the code ${lostInRecovery} have no cause to correct, but a retry also repeats the messages that they had sent: see the plan of the recovery.`,
    });
  const isFull = dropsFailedTimers(store, version);
  if (timers.count > 0)
    findings.push({
      cause: 'messages-failed',
      severity: isFull ? 'critical' : 'warning',
      summary: `${name} has timers that have failed${isFull ? ', and no room to keep more' : ''}`,
      evidence: [`${timers.count} kept`],
      nextStep: `\`kommander messages list ${name}\` has the timers and their errors. Correct the cause, and retry them with \`kommander messages retry ${name} --all\`, or remove them.`,
    });
  if (isLooping)
    findings.push({
      cause: 'messages-looping',
      severity: 'warning',
      summary: `${name} gets messages that may be going round without end`,
      evidence: [
        `${longChain.command} ran for a message that had ${longChain.hops} before it, each sent by the one before`,
      ],
      nextStep:
        'If the chain is not meant to be so long, deploy a version of the command that ends it. To repeat something for ever, use a timer.',
    });
  const gauges: Health['gauges'] = [
    ...(health?.gauges ?? []),
    ['messages', messageCount, 'unsent'],
    ['messages', failedCount + timers.count, 'failed'],
    ['message.delay', delayMs / 1_000],
  ];
  return { findings, gauges };
}

/**
 * The name under which operators know a service: its key in the option `machines`. Only the recipes
 * have a key that differs from their name.
 * @param name empty for the service itself
 */
function shownName({ instance, versions }: OutboxSource, name: string): string {
  const wanted = name || versions.newest.definition.name;
  for (const [key, machine] of instance.machines ?? []) {
    const { definition } = Object(machine) as { readonly definition?: AnyDefinition };
    if (key !== '' && (name ? definition?.name === name : machine === instance.machine)) return key;
  }
  return wanted === '_recipes' ? 'recipeMachine' : (wanted ?? 'stateMachine');
}
