// What the models of backups share: clients that write a new key each time, faults that are aimed
// at cuts, and the check of what a restore would read against the times at which these writes began
// and took effect.

import type { Objects } from '../../../../src/backup/objects.ts';
import { must } from '../../../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../../../src/base/bytes.ts';
import { rangeStepIn } from '../../../../src/node/replica/range-versions.ts';
import {
  sessionEntryIn,
  visitCommands,
} from '../../../../src/node/shared/formats/session-entries.ts';
import { positionsTopic } from '../../../../src/node-backup/positions.ts';
import { checkedContents, type RestoreSource } from '../../../../src/offline/backup/source.ts';
import {
  type KeyValueMachine,
  keyValueMachine,
} from '../../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import { virtualClock } from '../../../../src/testing/virtual-clock.ts';
import { memoryStore } from '../../../support/memory-store.ts';
import type { ModelParts, ModelRun } from './model.ts';

type Run = ModelRun<never>;

/** Times are true ones, of `run.nowMs`. */
export interface Write {
  readonly begunMs: number;
  /** When the first replica applied it: no caller, and no reader, can have known of it earlier. */
  appliedMs: number;
}

/** The objects in a store, by name. */
export type Stored = Map<string, Uint8Array>;

/** A copy of a store as it is now, for a restore. */
export function objectsOf(stored: Stored): Objects {
  return {
    store: memoryStore(undefined, new Map(stored)),
    title: 'the model',
    clock: virtualClock(),
    timeoutMs: 1,
    signal: new AbortController().signal,
    mayRetry: () => false,
  };
}

/** The parts of a model that fill `writes`. The position of a write is its id. */
export function writing(run: Run, writes: Write[]): ModelParts<KeyValueMachine> {
  return {
    stateMachine: keyValueMachine,
    delayOf: aimAtCuts(run),
    keyOf: ({ data }) => commandIn(data).key,
    applied({ data }) {
      must(writes[commandIn(data).id], 'a client wrote it').appliedMs = run.nowMs();
    },
    async client(client) {
      // A write right after another one shows a cut that is off by little.
      for (let count = 0; count < 24 && !run.isOver; count++) {
        const id = writes.push({ begunMs: run.nowMs(), appliedMs: Infinity }) - 1;
        const key = run.key(id);
        const data = utf8Bytes(JSON.stringify({ id, key, value: `<${id}>` }));
        const options = { retry: id % 3 === 0, timeoutMs: 1_000 };
        await client.call(({ node }) => node.route(key).replicate('put', data, options));
      }
    },
  };
}

/**
 * Some nodes are asked late for their positions, so that writes, splits and merges fall between the
 * answers. And a leader that hands over may hear no more of its partition, and go on believing that
 * it leads.
 */
function aimAtCuts(run: Run): NonNullable<ModelParts<never>['delayOf']> {
  const { random, settings } = run;
  const deafUntilMs = new Map<string, number>();
  return (item, from, to) => {
    if (item.kind === 'call' && item.topic === positionsTopic.name && random.below(4) === 0)
      return random.below(oneOf(random, [5, 20, 80]));
    if (item.kind !== 'raft') return 0;
    const [sender, receiver] = [`${item.partitionId} ${from}`, `${item.partitionId} ${to}`];
    if (item.message.type === 'timeoutNow' && random.below(2) === 0)
      deafUntilMs.set(sender, run.nowMs() + settings.electionMs);
    return run.nowMs() < (deafUntilMs.get(receiver) ?? 0) ? Infinity : 0;
  };
}

function commandIn(data: Uint8Array): { readonly id: number; readonly key: string } {
  return JSON.parse(utf8Text(data)) as { id: number; key: string };
}

/** @param completeMs the source must have every write that was applied before this time */
export async function checkRestore(
  run: Run,
  writes: readonly Write[],
  { source, completeMs }: { readonly source: RestoreSource; readonly completeMs: number },
): Promise<void> {
  const ids = await idsIn(run, source);
  const restored = new Set(ids);
  run.check(
    restored.size === ids.length,
    'A backup has no write twice',
    () => `it has write ${ids.find((id, at) => ids.indexOf(id) < at)} twice`,
  );
  const lastBegunMs = Math.max(0, ...ids.map((id) => writes[id]?.begunMs ?? Infinity));
  for (const [id, { appliedMs }] of writes.entries()) {
    if (restored.has(id)) continue;
    const lacked = (ms: number): string => `it lacks write ${id}, applied at ${appliedMs} < ${ms}`;
    run.check(
      appliedMs >= lastBegunMs,
      'A backup that has a write has all that took effect before that one began',
      () => lacked(lastBegunMs),
    );
    run.check(
      appliedMs >= completeMs,
      'A backup has all writes that took effect before its time',
      () => lacked(completeMs),
    );
  }
}

async function idsIn(run: Run, source: RestoreSource): Promise<number[]> {
  const ids: number[] = [];
  for await (const content of checkedContents(source)) {
    if ('entries' in content) {
      const { partitionId } = content.copy;
      const { rangeVersion = 0 } = source.map.entries.get(partitionId) ?? {};
      for (const entry of content.entries) {
        const step = rangeStepIn(entry);
        run.check(
          step === undefined || step.kind === 'seal' || step.version <= rangeVersion,
          'No log of a backup has a split or merge that its map lacks',
          () => `entry ${entry.index} is ${JSON.stringify(step)}, the map has ${rangeVersion}`,
          partitionId,
        );
        visitCommands(entry, sessionEntryIn(entry), (_index, _timestamp, { data }) => {
          ids.push(commandIn(data).id);
        });
      }
      continue;
    }
    const pieces: Uint8Array[] = [];
    for await (const piece of content.pieces ?? []) pieces.push(piece);
    // The simulator wraps the machine's snapshot in a format of its own.
    const state = Buffer.concat(pieces).toString('latin1');
    for (const [, id] of state.matchAll(/"<(\d+)>"/g)) ids.push(Number(id));
  }
  return ids;
}
