// The store of a service that sends and receives messages, without a node. Its commands are not
// run: a test says what each returns.

import type { CommittedEntry } from '../../src/ports/state-machine.ts';
import { command } from '../../src/services/commands/operations.ts';
import type { AnyDefinition } from '../../src/services/definition.ts';
import type { Instance } from '../../src/services/instance.ts';
import { MemoryStore } from '../../src/services/memory/memory-store.ts';
import type { Invocation } from '../../src/services/service/context.ts';
import { encodeValue } from '../../src/services/service/formats.ts';
import { upgradeMarks } from '../../src/services/service/journal-watermarks.ts';
import type { Relayed } from '../../src/services/service/message-formats.ts';
import type { Arrival } from '../../src/services/service/messages/delivery.ts';
import type { Timer } from '../../src/services/service/store.ts';
import { type Versions, versionsOf } from '../../src/services/service/versions.ts';
import { timestampAt } from '../../src/time/timestamp.ts';

export interface MessageStore extends Arrival {
  readonly versions: Versions;
  /** The commands that were run. */
  readonly runs: (Invocation & Timer)[];
  readonly logged: unknown[];
  /** What a command returns, by its encoded input. */
  readonly outcomes: Map<string, unknown>;
  /** The data of the records of one kind. */
  recorded(kind: 'message' | 'failed'): Record<string, unknown>[];
}

export const timestamp = timestampAt(Date.UTC(2030, 0, 1));

/** The service "bank", with the keyed command `pay` and the command `note`. */
export function messageStore(more: object = {}): MessageStore {
  const commands = { pay: command({ key: () => 'bob' }, () => {}), note: () => {} };
  const definition = { name: 'bank', initial: () => new Map(), commands, ...more };
  const versions = versionsOf(definition as unknown as AnyDefinition);
  const store = new MemoryStore(versions);
  upgradeMarks(store.header.marks);
  const [runs, logged] = [[] as MessageStore['runs'], [] as unknown[]];
  const outcomes = new Map<string, unknown>();
  return {
    ...{ store, versions, runs, logged, outcomes, version: versions.newest },
    entry: { partitionId: 1, index: 1, timestamp } as CommittedEntry,
    instance: { observe: (event: unknown) => logged.push(event) } as unknown as Instance<object>,
    run(occasion, cause) {
      runs.push({ ...cause, ...occasion });
      return outcomes.get(cause.input);
    },
    recorded: (kind) =>
      Array.from(
        store.journal.recordsAfter(0, kind),
        ({ data }) => JSON.parse(data) as Record<string, unknown>,
      ),
  };
}

/** A payment from "ann" to "bob", whose input is its position. */
export function relayed(position: number, more: Partial<Relayed> = {}): Relayed {
  const keys = { from: 'ann', fromHash: 10, key: 'bob', hash: 20 };
  const input = encodeValue(position);
  return { command: 'pay', input, position, timestamp, firstVersion: 1, ...keys, ...more };
}
