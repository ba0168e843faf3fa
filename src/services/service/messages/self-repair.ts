// What a recovery does for a service that repairs itself (see `recovered-messages.ts`).

import type { AnyDefinition } from '../../definition.ts';
import { encodeValue } from '../formats.ts';
import type { LostMessage, RecoveryStep } from '../message-formats.ts';
import type { Arrival } from './delivery.ts';

/**
 * A service that repairs itself after a recovery names a command under this key of its definition.
 * Its lost messages run at once, and then that command runs for each of its keys, with `{ key,
 * hasLostWrites }`. The service must be keyed and in memory. Only the service of the workflows uses
 * this.
 */
const afterRecoveryKey = Symbol.for('kommander.afterRecovery');

export function afterRecoveryOf(definition: AnyDefinition): string | undefined {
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

export function runForEachKey(arrival: Arrival, commandName: string, step: RecoveryStep): void {
  const { store, version, entry } = arrival;
  if (!version.commands.has(commandName)) return;
  const { timeMs } = store.header;
  const { hasLostWrites, isRestore } = step;
  // The order of a map's keys depends on the partition's splits and merges, so they are sorted.
  const keys = [...(store.state as ReadonlyMap<string, unknown>).keys()].sort();
  for (const [at, key] of keys.entries()) {
    const input = encodeValue({ key, hasLostWrites, ...(isRestore && { isRestore }) });
    arrival.run(
      { version, entry, ordinal: step.messages.length + at, key, timeMs },
      { key, id: commandName, dueMs: timeMs, command: commandName, input },
    );
  }
}
