// The table of all commands and queries of the recipes, which the versions of their state machine
// (`machine.ts`) share.

import { separateQueuedSize } from '../jobs/store.ts';
import { leaseOperations } from '../leases/table.ts';
import { lockOperations } from '../locks/lock.ts';
import { mapOperations } from '../maps/table.ts';
import {
  aValue,
  dispatcherOf,
  type Operation,
  type OperationCall,
  operation,
  type Version,
} from '../operation.ts';
import { controlOperations } from '../queues/control.ts';
import { queueOperations } from '../queues/operations.ts';
import { scheduleOperations } from '../schedules/table.ts';
import { sequenceOperations } from '../sequence.ts';
import { emptyState, type State } from '../state.ts';
import { listOperations } from '../watching/overview.ts';

export interface Queries {
  readonly run: (state: State, call: OperationCall) => unknown;
}

const groups = [
  controlOperations,
  leaseOperations,
  listOperations,
  lockOperations,
  mapOperations,
  queueOperations,
  scheduleOperations,
  sequenceOperations,
];
export const commands: readonly Operation[] = groups.flatMap((each) => each.commands);
export const freeingKinds: ReadonlySet<string> = new Set(
  groups.flatMap(({ freeing }) => freeing.map(({ kind }) => kind)),
);
const commandsByKind = new Map(commands.map((each) => [each.kind, each]));

/** The result of a version 3 command if it would be a no-op, which then needs no migration. */
export const idle: Operation<{ call: unknown }, { readonly result: unknown } | undefined> =
  operation('queue.idle', { call: aValue }, (state, { call }) => {
    // `pausedQueues` exists only from version 3 on.
    const command = state.pausedQueues
      ? undefined
      : commandsByKind.get((call as OperationCall)?.kind);
    command?.check(call);
    return command?.noOpResult?.(state, call as never);
  });

export const runQuery: Queries['run'] = dispatcherOf(
  [idle, ...groups.flatMap(({ queries }) => queries)],
  3,
);

/** The version that the partition must have before a command is written. */
export function versionOf({ kind }: OperationCall): Version {
  return commandsByKind.get(kind)?.sinceVersion ?? 1;
}

/** What remote clients may call, by kind. Maps are left out, as are internal operations. */
export const servedOperations: ReadonlyMap<
  string,
  { readonly operation: Operation; readonly isCommand: boolean }
> = new Map(
  groups
    .filter((each) => each !== mapOperations)
    .flatMap((each) =>
      [...each.commands, ...each.queries].filter((one) => !each.internal?.includes(one)),
    )
    .map((operation) => [operation.kind, { operation, isCommand: commands.includes(operation) }]),
);

/** The result of a command that would change nothing in a new partition; otherwise undefined. */
export function noOpResult(call: OperationCall): { readonly result: unknown } | undefined {
  const state = emptyState();
  separateQueuedSize(state);
  const stateSummary = (): string =>
    JSON.stringify(state, (_, value: unknown) =>
      value instanceof Map || value instanceof Set ? value.size : value,
    );
  const before = stateSummary();
  const entry = { index: 0, timestamp: 0 };
  const result = dispatcherOf(commands, 3)(state, call, {
    timeMs: 0,
    entry,
    setTimer() {},
    cancelTimer() {},
  });
  return stateSummary() === before ? { result } : undefined;
}
