// The fixtures for the tests ("rules") of the state machine contract: machines under test, and
// entries that are drawn from a seed.

import assert from 'node:assert/strict';
import { must } from '../../../base/assert.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import type { CommittedEntry, SnapshotBytes, StateMachine } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { jsonCodec } from '../../../services/data/json-codec.ts';
import { instanceOf, type Machine as TypedMachine } from '../../../services/machine.ts';
import type { Specimen } from '../../determinism/differences.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../snapshot-bytes.ts';
import type { StoreDirectories } from './store-directories.ts';

/** What a proposer would write: the type and the data of an entry. */
export interface SampleCommand {
  readonly type: string;
  readonly data: Uint8Array;
}

/** A kind of state machine to try out. */
export interface StateMachineSubject<Machine extends StateMachine = StateMachine> {
  /** A machine in its first state. Called often: the rules compare machines with each other. */
  machine(): Machine;
  /**
   * Draws the next valid command from `random`. Commands should interact: they should overwrite
   * each other, delete present and absent keys, and have empty data if that is valid.
   *
   * @param index the index that the entry will have; indexes ascend with gaps
   */
  command(random: Random, index: LogIndex): SampleCommand;
  /**
   * The state as a value that `deepStrictEqual` can compare and that shares nothing with the
   * machine. By default, states are compared by the bytes of their snapshots, which must then be
   * equal for equal states.
   */
  state?(machine: Machine): unknown;
  /**
   * The next query for machines that have `query`. Default: bytes that mean nothing, or a typed
   * machine's queries without an argument.
   */
  query?(random: Random): Uint8Array;
  /**
   * For a machine with `appliedIndex`: closes its store, and returns a new machine on that store.
   * With `openReplicaStore`, the suite does this by itself.
   */
  reopen?(machine: Machine): Machine | Promise<Machine>;
  /**
   * For a machine with `appliedIndex`: runs `work`, and returns a new machine for each state in
   * which a power loss meanwhile could leave the store. These are the state that was synced before
   * `work` began, and the state after each later transaction. `machine` itself goes on.
   *
   * @param newMachine makes a machine with an open, empty store, to copy such a state into. The
   *   suite reopens the returned machines if it can
   */
  losePower?(
    machine: Machine,
    work: () => Promise<void>,
    newMachine: () => Promise<Machine>,
  ): Promise<readonly Machine[]>;
  /** Frees what the factory made. Called once, after the test. */
  dispose?(): Promise<void>;
}

/** Defines one test for each seed. */
export type Rule = (name: string, body: (bench: Bench) => Promise<void>) => void;

/** A machine under test, and what it has answered. */
export interface MachineUnderTest {
  readonly machine: StateMachine;
  /** Applies one batch; the results are checked to be one per entry, or none at all. */
  apply(entries: readonly CommittedEntry[]): Promise<void>;
  /** The result of every entry that was applied so far, in order. */
  readonly results: unknown[];
  state(): Promise<unknown>;
  /** Opens the same machine in an empty directory, if it has `openReplicaStore`. */
  replaceStore(): Promise<void>;
  /** The hooks of the subject; undefined if it lacks them. */
  readonly reopen: (() => Promise<MachineUnderTest>) | undefined;
  readonly losePower: ((work: () => Promise<void>) => Promise<MachineUnderTest[]>) | undefined;
}

/** The machines, entries and random numbers of one seed, with which a rule works. */
export interface Bench {
  readonly specimen: Specimen;
  /** A fresh machine under test, in its initial state. */
  newMachine(): Promise<MachineUnderTest>;
  /** The commands of this seed as committed entries, in fresh objects and buffers. */
  entries(placing?: EntryOptions): CommittedEntry[];
  /** Other valid commands, at later indexes of the log. */
  otherEntries(): CommittedEntry[];
  /** A fresh stream of random numbers for the rule's own choices. */
  random(): Random;
  query(random: Random, machine: StateMachine): Uint8Array;
}

interface EntryOptions {
  /** Kind of view in which the data comes (default bytes). */
  readonly kind?: 'bytes' | 'buffer';
  readonly restored?: boolean;
}

/** First index of `otherEntries`, beyond those of any seed. */
export const otherFirstIndex = 1_000_000;

/** The machines, entries and random numbers of one seed, with which a rule works. */
export function benchOf<Machine extends StateMachine>(
  subject: StateMachineSubject<Machine>,
  stores: StoreDirectories,
  options: { readonly seed: number; readonly commandCount: number },
): Bench {
  const { seed, commandCount } = options;
  const draw = (from: number, firstIndex: number, entryOptions: EntryOptions): CommittedEntry[] =>
    drawEntries(subject, { seed: from, commandCount, firstIndex, entryOptions });
  const state = async (machine: Machine): Promise<unknown> => {
    // The machines of the specimen are made synchronously, and first asked for their state.
    await stores.open(machine);
    return subject.state === undefined
      ? new Uint8Array(await snapshotOf(machine))
      : await subject.state(machine);
  };
  const newMachine = (path?: string): Promise<Machine> => stores.open(subject.machine(), path);
  const underTest = (machine: Machine): MachineUnderTest => {
    const results: unknown[] = [];
    const isManaged = machine.openReplicaStore !== undefined;
    const reopen = async (): Promise<MachineUnderTest> =>
      underTest(
        await (isManaged
          ? newMachine(await stores.close(machine))
          : must(subject.reopen?.(machine), 'reopen returns a machine')),
      );
    const losePower = async (work: () => Promise<void>): Promise<MachineUnderTest[]> => {
      const survivors = ((await subject.losePower?.(machine, work, () => newMachine())) ?? []).map(
        underTest,
      );
      assert.ok(survivors.length > 0, 'losePower returns at least the state that was synced');
      return Promise.all(survivors.map(async (each) => each.reopen?.() ?? each));
    };
    return {
      machine,
      results,
      async apply(entries) {
        const answer: readonly unknown[] | void = await machine.apply(entries);
        if (answer === undefined) return;
        assert.equal(Array.isArray(answer), true, 'apply returns an array, or nothing');
        assert.equal(answer.length, entries.length, 'apply returns one result per entry');
        results.push(...answer);
      },
      state: () => state(machine),
      async replaceStore() {
        await stores.close(machine);
        await stores.open(machine);
      },
      reopen: isManaged || subject.reopen !== undefined ? reopen : undefined,
      losePower: subject.losePower && losePower,
    };
  };
  return {
    specimen: { machine: () => subject.machine(), state },
    newMachine: async () => underTest(await newMachine()),
    entries: (placing = {}) => draw(seed, 1, placing),
    otherEntries: () => draw(seed + 1_000, otherFirstIndex, {}),
    random: () => seededRandom(seed),
    query: (random, machine) => subject.query?.(random) ?? anyQuery(random, machine),
  };
}

function anyQuery(random: Random, machine: StateMachine): Uint8Array {
  const typed = instanceOf(machine)?.machine as TypedMachine<never, never, never> | undefined;
  const names = Object.keys(typed?.definition.queries ?? {});
  if (names.length > 0) return jsonCodec.encode({ name: names[random.below(names.length)] });
  return Uint8Array.from({ length: random.below(20) }, () => random.below(256));
}

/**
 * Draws entries as a partition would deliver them. Indexes ascend with gaps, where the library's
 * own entries would be. Terms never fall. The data lies in the middle of a larger buffer.
 */
function drawEntries(
  subject: Pick<StateMachineSubject, 'command'>,
  options: {
    readonly seed: number;
    readonly commandCount: number;
    readonly firstIndex: number;
    readonly entryOptions: EntryOptions;
  },
): CommittedEntry[] {
  const { seed, commandCount, firstIndex, entryOptions } = options;
  const random = seededRandom(seed);
  let index = firstIndex - 1;
  let term = 1;
  return Array.from({ length: commandCount }, () => {
    index += 1 + (random.below(8) === 0 ? random.below(3) : 0);
    if (random.below(20) === 0) term += 1 + random.below(2);
    const { type, data } = subject.command(random, index);
    const start = random.below(16);
    const buffer = new ArrayBuffer(start + data.byteLength + random.below(16));
    new Uint8Array(buffer).fill(0x5a).set(data, start);
    return {
      partitionId: 1,
      index,
      term,
      timestamp: index * 4_096,
      type,
      data:
        entryOptions.kind === 'buffer'
          ? Buffer.from(buffer, start, data.byteLength)
          : new Uint8Array(buffer, start, data.byteLength),
      restored: entryOptions.restored ?? false,
    };
  });
}

/** A fresh machine that was given `batches`. */
export async function applied(
  bench: Bench,
  batches: readonly (readonly CommittedEntry[])[],
): Promise<MachineUnderTest> {
  const trial = await bench.newMachine();
  for (const batch of batches) await trial.apply(batch);
  return trial;
}

/** The machine's snapshot in one buffer. */
export async function snapshotOf(machine: StateMachine): Promise<Uint8Array> {
  const bytes = await bytesOfSnapshot(await sourceOf(machine));
  assert.ok(bytes instanceof Uint8Array, 'a snapshot is a Uint8Array, or pieces that are');
  return bytes;
}

/** The machine's snapshot as it gives it. */
export async function sourceOf(machine: StateMachine): Promise<SnapshotBytes> {
  assert.ok(machine.snapshot !== undefined, 'the machine has snapshot(), or its subject state()');
  return await machine.snapshot();
}

/** Restores `data`, in pieces of `pieceBytes`. */
export async function restoreOf(
  machine: StateMachine,
  data: Uint8Array,
  pieceBytes?: number,
): Promise<void> {
  assert.ok(machine.restore !== undefined, 'a machine with snapshot() has restore()');
  await machine.restore(snapshotDataOf(data, pieceBytes));
}
