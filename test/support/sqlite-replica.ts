// One replica of a service with its state in SQLite, without a node.

import { encode } from '../../src/base/codec.ts';
import { type CommittedEntry, command, query, type StateMachine } from '../../src/index.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { encodeRequest } from '../../src/services/service/formats.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import type { Database } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { timestampAt } from '../../src/time/timestamp.ts';

const replicaTimeMs: number = Date.UTC(2030, 0, 2, 3, 4, 5, 678);

interface Definition {
  (): StateMachine;
  encode(command: never): { readonly type: string; readonly data: Uint8Array };
}

type Work = (db: Database, input: never) => unknown;

/** The functions that `commands` and `queries` run, because an entry cannot carry them. */
const works: Work[] = [];
const runWork = (db: Database, { at }: { readonly at: number; readonly key: string }): unknown =>
  works[at]?.(db, undefined as never);

/** Commands and queries that run any function. */
export const anything = {
  commands: { write: command({ key: ({ key }: { at: number; key: string }) => key }, runWork) },
  queries: { read: query({ key: ({ key }: { at: number; key: string }) => key }, runWork) },
};

export interface SqliteReplica extends AsyncDisposable {
  readonly machine: Required<StateMachine>;
  /** The next entry, which runs `work` as a command. */
  readonly entry: (work: Work, key?: string) => CommittedEntry;
  readonly write: (work: Work, key?: string) => Promise<unknown>;
  readonly read: (work: Work) => Promise<unknown>;
  readonly switchTo: (version: number) => Promise<unknown>;
  readonly fireTimers: () => Promise<unknown>;
  /** Applies the step `transact`. */
  readonly transact: () => Promise<unknown>;
  /** Applies the step `check`. */
  readonly check: () => Promise<unknown>;
  readonly digest: () => Promise<string>;
}

/** With a directory, the replica keeps its file, and uses other threads as on a real node. */
export function sqliteReplica(
  definition: Definition,
  directory?: string,
  clock: Clock = systemClock,
): SqliteReplica {
  const machine = definition() as Required<StateMachine>;
  const instance = instanceOf(machine) ?? {};
  const home = {
    directory,
    clock,
    isRealTime: true,
    logIds: ['log'],
    stores: new Set(),
  };
  Object.assign(instance, { partitionId: 1, home });
  let index = 0;
  const next = (input: { readonly type: string; readonly data: Uint8Array }): CommittedEntry => ({
    ...input,
    partitionId: 1,
    index: ++index,
    term: 1,
    timestamp: timestampAt(replicaTimeMs),
    restored: false,
  });
  const apply = async (entry: CommittedEntry): Promise<unknown> =>
    resultOf((await machine.apply([entry]))?.[0]);
  const begin = (kind: 'transact' | 'check'): Promise<unknown> => {
    const data = encode(serviceStepCodec, { kind, version: 1, secret: '0'.repeat(64) });
    return apply(next({ type: serviceStepType, data }));
  };
  const entry: SqliteReplica['entry'] = (work, key = '') =>
    next(definition.encode({ name: 'write', input: { at: works.push(work) - 1, key } } as never));
  return {
    machine,
    entry,
    write: (work, key) => apply(entry(work, key)),
    async read(work) {
      const inputs = [{ at: works.push(work) - 1 }];
      const call = { name: 'read', key: '', firstVersion: 1, lastVersion: 9, inputs };
      // On a busy host any query may count as slow, and then pauses on timers that do not keep the
      // process alive. A node would do that itself.
      const alive = systemClock.keepAlive?.();
      try {
        const answer = await machine.query(encodeRequest(call, replicaTimeMs + 1_000));
        return (dataCodec.decode(answer) as unknown[])[1];
      } finally {
        alive?.cancel();
      }
    },
    switchTo: (version) =>
      apply(
        next({
          type: serviceStepType,
          data: encode(serviceStepCodec, { kind: 'switch', version }),
        }),
      ),
    fireTimers: () =>
      apply(next({ type: serviceStepType, data: encode(serviceStepCodec, { kind: 'fire' }) })),
    transact: () => begin('transact'),
    check: () => begin('check'),
    digest: async () =>
      Buffer.from(await bytesOfSnapshot((await machine.stateDigest()) ?? [])).toString('hex'),
    [Symbol.asyncDispose]: async () => instanceOf(machine)?.store?.close(),
  };
}
