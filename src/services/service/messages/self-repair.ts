// A service may repair itself after a recovery (`recovered-messages.ts`), instead of leaving that
// to an administrator. Its lost messages then run at once, and afterwards its *repair command* runs
// for each of its keys. Only the service of the workflows does this.

import { encodeValue } from '../formats.ts';
import type { LostMessage, RecoveryStep } from '../message-formats.ts';
import type { Version } from '../versions.ts';
import type { Arrival } from './delivery.ts';

/** The state of such a service, which must be keyed and in memory. */
type KeyedState = ReadonlyMap<string, unknown>;

/** Under this key, the definition of such a service has the name of its repair command. */
const afterRecoveryKey = Symbol.for('kommander.afterRecovery');

/** Undefined if the service does not repair itself. */
export function repairCommandOf({ definition }: Version): string | undefined {
  return Reflect.get(definition, afterRecoveryKey) as string | undefined;
}

/**
 * A command's input schema runs on the leader that sends the message, never while an entry is
 * applied. So a message that needs a schema cannot run here. It is kept as failed, for an
 * administrator to retry.
 */
export function canRunUnparsed(
  { version }: Arrival,
  { command: commandName, refusal }: LostMessage,
): boolean {
  const operation = version.commands.get(commandName);
  return operation !== undefined && (refusal !== undefined || !operation.options?.input);
}

/**
 * Runs the repair command for each key, with `{ key, hasLostWrites, isRestore? }`. Does nothing
 * before the last step of the recovery, or if the partition's version lacks the command.
 */
export function repairEachKey(arrival: Arrival, commandName: string, step: RecoveryStep): void {
  const { store, version, entry } = arrival;
  const { hasLostWrites, isRestore } = step;
  const isLastStep = hasLostWrites !== undefined;
  if (!isLastStep || !version.commands.has(commandName)) return;
  const { timeMs } = store.header;
  // The order of a map's keys depends on the partition's splits and merges, so they are sorted.
  const keys = [...(store.state as KeyedState).keys()].sort();
  for (const [at, key] of keys.entries()) {
    const input = encodeValue({ key, hasLostWrites, ...(isRestore && { isRestore }) });
    arrival.run(
      { version, entry, ordinal: step.messages.length + at, key, timeMs },
      { key, id: commandName, dueMs: timeMs, command: commandName, input },
    );
  }
}
