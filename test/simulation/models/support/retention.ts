// Watches every replica of the model of subscriptions, and adds up the events that each consumer
// has not acknowledged. Only if they exceed the journal may it lose one, or have a command refused.
// It also counts the records that each entry reads.

import type { CommittedEntry, StateMachine } from '../../../../src/ports/state-machine.ts';
import { Failure } from '../../../../src/services/commands/outcome.ts';
import { consumerCall } from '../../../../src/services/service/consumers.ts';
import { callType, decodeCall } from '../../../../src/services/service/formats.ts';
import { asReader } from '../../../../src/services/service/journal-readers.ts';
import { sweepLimits } from '../../../../src/services/service/journal-sweep.ts';
import type { ServiceStore } from '../../../../src/services/service/store.ts';
import {
  bytesOf,
  eventsOf,
  storeOf,
  unhandledOf,
  walksOf,
} from '../../../support/journal-probe.ts';
import type { ModelRun } from './model.ts';

export const retentionCounters = {
  passed: 'batches after which a journal kept an event for a consumer, and had dropped later ones',
} as const;

/** No event of the model has more bytes. */
const eventBytesMax = 80;
/** A step then reads at most 17 events or refusals, so that the model's sweeps need several. */
const lowered = { stepBytes: 1_024, stepPositions: 32 };
/** A step also reads all records of its last position, of which merges make several. */
const walkLengthMax = 32;
/** An entry makes one step for each kind, and more if it adds a quarter of `stepBytes`. */
const readsPerEntryMax = 64;
const readsPerRecordMax = 8;

/** What is known of one replica. */
interface Watched {
  readonly store: ServiceStore;
  /** What each consumer had not handled in the last merge, if it has done nothing since. */
  inherited: Map<string, number>;
  /** The consumers that have exceeded the limit since the last sweep that found them within it. */
  readonly exceeding: Set<string>;
  /** False after a restore, whose sweep may have counted anything, until that sweep has ended. */
  isKnown: boolean;
}

interface Before {
  readonly lastPosition: number;
  readonly hasSweeps: boolean;
  /** How many more bytes the journal may get, and how many more unhandled ones each consumer. */
  readonly journalRoom: number;
  readonly rooms: ReadonlyMap<string, number>;
}

export class Retention {
  readonly #run: ModelRun<keyof typeof retentionCounters>;
  readonly #bytesMax: number;
  readonly #overtaken = new Set<string>();
  readonly #usualLimits = { ...sweepLimits };

  constructor(run: ModelRun<keyof typeof retentionCounters>, bytesMax: number) {
    this.#run = run;
    this.#bytesMax = bytesMax;
    Object.assign(sweepLimits, lowered);
  }

  restoreLimits(): void {
    Object.assign(sweepLimits, this.#usualLimits);
  }

  /** Whether a consumer has lost events because its unhandled ones exceeded a journal. */
  isOvertaken(name: string): boolean {
    return this.#overtaken.has(name);
  }

  watch(machine: StateMachine): StateMachine {
    const store = storeOf(machine);
    const watched: Watched = { store, inherited: new Map(), exceeding: new Set(), isKnown: false };
    const apply = machine.apply.bind(machine);
    const restore = machine.restore?.bind(machine);
    const restoreRange = machine.restoreRange?.bind(machine);
    machine.restore = (data) => {
      Object.assign(watched, { inherited: new Map(), isKnown: false });
      return restore?.(data);
    };
    machine.restoreRange = async (...given) => {
      await restoreRange?.(...given);
      watched.inherited = given[1] === undefined ? new Map<string, number>() : backlogsOf(store);
    };
    machine.apply = (entries) => {
      if (entries.some(isConsumerStep)) watched.inherited.clear();
      const before = this.#look(watched);
      const outcomes: ReturnType<typeof apply>[] = [];
      const walks = walksOf(store, () => outcomes.push(apply(entries)));
      const [outcome] = outcomes;
      const judge = (results: readonly unknown[] | void) => {
        const addedCount = store.header.marks.lastPosition - before.lastPosition;
        this.#judgeLosses(watched, before, addedCount * eventBytesMax, results ?? []);
        const readsMax = entries.length * readsPerEntryMax + addedCount * readsPerRecordMax;
        if (before.hasSweeps) this.#judgeReads(walks, readsMax);
        return results;
      };
      return outcome instanceof Promise ? outcome.then(judge) : judge(outcome);
    };
    return machine;
  }

  #look(watched: Watched): Before {
    const { store, inherited, exceeding } = watched;
    const { lastPosition, sweeps } = store.header.marks;
    if (sweeps?.event.sweep == null && (sweeps?.event.excess.length ?? 0) === 0) {
      watched.isKnown = true;
      exceeding.clear();
    }
    const rooms = new Map<string, number>();
    for (const [name, bytes] of backlogsOf(store)) {
      const merged = inherited.get(name) ?? 0;
      rooms.set(name, this.#bytesMax + (merged > this.#bytesMax ? merged : 0) - bytes);
    }
    const journalRoom = this.#bytesMax - store.journal.byteCount;
    return { lastPosition, hasSweeps: sweeps !== undefined, journalRoom, rooms };
  }

  #judgeLosses(
    { store, exceeding, isKnown }: Watched,
    before: Before,
    addedBytes: number,
    results: readonly unknown[],
  ): void {
    const { marks } = store.header;
    const mayLose = (name: string): boolean => !isKnown || exceeding.has(name);
    const rooms = (): string => `their room was ${JSON.stringify([...before.rooms])}`;
    for (const consumer of marks.consumers) {
      const { name } = consumer;
      // Before its first sweep, a journal has the rules of earlier releases, and `rooms` is empty.
      if (addedBytes > (before.rooms.get(name) ?? before.journalRoom)) exceeding.add(name);
      if (this.isOvertaken(name) || !asReader(marks, consumer, 'event').isOvertaken) continue;
      const rule = 'A consumer loses an event only if its unhandled events exceed the journal';
      this.#run.check(mayLose(name), rule, () => `${name} has lost one; ${rooms()}`);
      this.#overtaken.add(name);
    }
    const isRefused = results.some(
      (result) => result instanceof Failure && result.error.code === 'STATE_FULL',
    );
    this.#run.check(
      !isRefused || marks.consumers.some(({ name, guarded }) => guarded && mayLose(name)),
      'Commands are refused only if the unhandled events of a consumer exceed the journal',
      rooms,
    );
    const [oldest] = store.journal.recordsAfter(0, 'event');
    const lastDropped = Math.max(...marks.droppedEvents.map(({ value }) => value));
    if (oldest !== undefined && oldest.position + 16 < lastDropped) this.#run.count('passed');
  }

  #judgeReads(walks: readonly number[], readsMax: number): void {
    const readCount = walks.reduce((sum, length) => sum + length, 0);
    this.#run.check(
      readCount <= readsMax && walks.every((length) => length <= walkLengthMax),
      'An entry reads a bounded number of records',
      () => `a batch has read ${walks.join(' + ')}`,
    );
  }
}

function backlogsOf(store: ServiceStore): Map<string, number> {
  const { consumers, sweeps } = store.header.marks;
  if (sweeps === undefined) return new Map();
  const events = eventsOf(store);
  return new Map(consumers.map(({ name }) => [name, bytesOf(unhandledOf(store, name, events))]));
}

function isConsumerStep({ type, data }: CommittedEntry): boolean {
  return type === callType && decodeCall(data).name === consumerCall;
}
