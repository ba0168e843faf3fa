// Watches every replica of the model of subscriptions, and adds up the events that each consumer has
// not acknowledged. Only if they exceed the journal may it lose one, or have a command refused. It
// also counts the records that each entry reads.

import type { CommittedEntry, StateMachine } from '../../../../src/ports/state-machine.ts';
import { Failure } from '../../../../src/services/commands/outcome.ts';
import { consumerCall } from '../../../../src/services/service/consumers.ts';
import { callType, decodeCall } from '../../../../src/services/service/formats.ts';
import { sweepLimits } from '../../../../src/services/service/journal-sweep.ts';
import type { ServiceStore } from '../../../../src/services/service/store.ts';
import {
  bytesOf,
  eventsOf,
  readCountOf,
  storeOf,
  unhandledOf,
} from '../../../support/journal-probe.ts';
import type { ModelRun } from './model.ts';

export const retentionCounters = {
  passed: 'batches after which a journal kept an event for a consumer, and had dropped later ones',
} as const;

/** No event of the model has more bytes. */
const eventBytesMax = 80;
/** A step then reads at most 17 events or refusals, so that the model's sweeps need several. */
const lowered = { stepBytes: 1_024, stepPositions: 32 };
/**
 * An entry trims before each record that it adds, and may look up those that have failed. Only its
 * first trim makes a step of each kind, unless the entry adds a quarter of `stepBytes`.
 */
const readsPerEntryMax = 64;
const readsPerRecordMax = 8;

export class Retention {
  readonly #run: ModelRun<keyof typeof retentionCounters>;
  readonly #bytesMax: number;
  readonly #exceeded = new Set<string>();
  readonly #usualLimits = { ...sweepLimits };

  constructor(run: ModelRun<keyof typeof retentionCounters>, bytesMax: number) {
    this.#run = run;
    this.#bytesMax = bytesMax;
    Object.assign(sweepLimits, lowered);
  }

  restoreLimits(): void {
    Object.assign(sweepLimits, this.#usualLimits);
  }

  /** Whether the unhandled events of a consumer have ever exceeded the journal of a partition. */
  hasExceeded(name: string): boolean {
    return this.#exceeded.has(name);
  }

  watch(machine: StateMachine): StateMachine {
    const store = storeOf(machine);
    const apply = machine.apply.bind(machine);
    const restoreRange = machine.restoreRange?.bind(machine);
    /** What each consumer had not handled in the last merge, if it has done nothing since. */
    let inherited = new Map<string, number>();
    machine.restoreRange = async (...given) => {
      await restoreRange?.(...given);
      inherited = given[1] === undefined ? new Map<string, number>() : backlogsOf(store);
    };
    machine.apply = (entries) => {
      if (entries.some(isConsumerStep)) inherited.clear();
      const before = this.#look(store, inherited);
      let outcome: ReturnType<typeof apply>;
      const readCount = readCountOf(store, () => {
        outcome = apply(entries);
      });
      const judge = (results: readonly unknown[] | void) => {
        this.#judge(store, before, { entries, results: results ?? [], readCount });
        return results;
      };
      return outcome instanceof Promise ? outcome.then(judge) : judge(outcome);
    };
    return machine;
  }

  #look(store: ServiceStore, inherited: ReadonlyMap<string, number>): Before {
    const { lastPosition, sweeps } = store.header.marks;
    const roomBytes = new Map<string, number>();
    for (const [name, bytes] of backlogsOf(store)) {
      const merged = inherited.get(name) ?? 0;
      roomBytes.set(name, this.#bytesMax + (merged > this.#bytesMax ? merged : 0) - bytes);
    }
    const journalBytes = store.journal.byteCount;
    return { lastPosition, hasSweeps: sweeps !== undefined, journalBytes, roomBytes };
  }

  #judge(store: ServiceStore, before: Before, batch: Batch): void {
    const { consumers, lastPosition } = store.header.marks;
    const addedCount = lastPosition - before.lastPosition;
    const addedBytes = addedCount * eventBytesMax;
    // The rules of earlier releases hold until the leader has appended its first step.
    const journalRoom = this.#bytesMax - before.journalBytes;
    for (const { name } of consumers) {
      const roomBytes = (before.hasSweeps ? before.roomBytes.get(name) : undefined) ?? journalRoom;
      if (addedBytes > roomBytes) this.#exceeded.add(name);
    }
    const isRefused = batch.results.some(
      (result) => result instanceof Failure && result.error.code === 'STATE_FULL',
    );
    this.#run.check(
      !isRefused || consumers.some(({ name, guarded }) => guarded && this.hasExceeded(name)),
      'Commands are refused only if the unhandled events of a consumer exceed the journal',
      () => JSON.stringify([...before.roomBytes]),
    );
    const readsMax = batch.entries.length * readsPerEntryMax + addedCount * readsPerRecordMax;
    this.#run.check(
      !before.hasSweeps || batch.readCount <= readsMax,
      'An entry reads a bounded number of records',
      () => `${batch.entries.length} entries have read ${batch.readCount}`,
    );
    const dropped = store.header.marks.droppedEvents.map(({ value }) => value);
    const [oldest] = store.journal.recordsAfter(0, 'event');
    if (oldest !== undefined && oldest.position + 16 < Math.max(...dropped))
      this.#run.count('passed');
  }
}

interface Before {
  readonly lastPosition: number;
  readonly hasSweeps: boolean;
  readonly journalBytes: number;
  /** How many more unhandled bytes each consumer may get. */
  readonly roomBytes: ReadonlyMap<string, number>;
}

interface Batch {
  readonly entries: readonly CommittedEntry[];
  readonly results: readonly unknown[];
  readonly readCount: number;
}

function backlogsOf(store: ServiceStore): Map<string, number> {
  const { consumers, sweeps } = store.header.marks;
  const events = sweeps === undefined ? [] : eventsOf(store);
  return new Map(consumers.map(({ name }) => [name, bytesOf(unhandledOf(store, name, events))]));
}

function isConsumerStep({ type, data }: CommittedEntry): boolean {
  return type === callType && decodeCall(data).name === consumerCall;
}
