// Runs a user's state machine with its state on a simulated disk of its own (`appliedIndex`). The
// machine starts from the stored state, writes after every batch or every entry, syncs at random,
// and may delete its state before it restores another. These choices are random, so that across
// runs every behaviour that the `StateMachine` interface allows is exercised.

import { must } from '../../../base/assert.ts';
import type { Random } from '../../../base/random.ts';
import type { CommittedEntry, StateMachine } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../snapshot-bytes.ts';
import { oneOf } from '../plan/options.ts';
import {
  deletedState,
  type MachineStore,
  presentState,
  type StoredState,
  syncStates,
  writeState,
} from './machine-store.ts';

/** The operations of a machine in which a fault can strike. */
export type MachineWork = 'apply' | 'restore' | 'snapshot' | 'appliedIndex';

export interface MachineOnDisk {
  readonly apply: (entries: readonly CommittedEntry[]) => Promise<readonly unknown[] | undefined>;
  readonly appliedIndex: () => Promise<LogIndex>;
  readonly restoreRange: NonNullable<StateMachine['restoreRange']>;
  /** `read` is called when the machine is ready for the state. */
  readonly restore: (
    read: () => Promise<{ readonly index: LogIndex; readonly bytes: Uint8Array }>,
  ) => Promise<void>;
}

/** The randomly drawn behaviour of a machine in one process. */
interface Behaviour {
  /** Whether it writes its state after every entry, rather than after every batch. */
  readonly writesEntries: boolean;
  /** One write in this many is synced. */
  readonly syncOneIn: number;
  /** Whether it syncs when it is asked for its index. */
  readonly syncsWhenAsked: boolean;
  /** Whether the machine deletes its state before it reads the snapshot to restore. */
  readonly deletesStateFirst: boolean;
}

export function machineOnDisk(options: {
  readonly inner: StateMachine;
  readonly store: MachineStore;
  readonly random: Random;
  /** Nothing reaches the disk after the process has died. */
  readonly isDead: () => boolean;
  /**
   * A fault injection point, called between two steps of the machine's work. It may throw or never
   * resolve.
   */
  readonly faultPoint: (work: MachineWork) => Promise<void>;
  /** A state has reached the disk. */
  readonly onWritten: (state: StoredState) => void;
}): MachineOnDisk {
  const { inner, store, random, faultPoint } = options;
  const behaviour = drawBehaviour(random);
  let opening: Promise<void> | undefined;

  /** Syncs the state that a crash has left before its index is reported. */
  function open(): Promise<void> {
    opening ??= (async () => {
      syncStates(store);
      const { bytes } = store.synced;
      if (bytes !== undefined) await inner.restore?.(snapshotDataOf(bytes));
    })();
    return opening;
  }

  async function write(index: LogIndex): Promise<void> {
    const source = must(await inner.snapshot?.(), 'a machine on a disk gives its state');
    const bytes = await bytesOfSnapshot(source);
    if (options.isDead()) return;
    const state = { index, bytes };
    writeState(store, state);
    options.onWritten(state);
    if (random.below(behaviour.syncOneIn) === 0) syncStates(store);
  }

  return {
    async apply(entries) {
      await open();
      const results: unknown[] = [];
      const parts = behaviour.writesEntries ? entries.map((entry) => [entry]) : [entries];
      for (const part of parts) {
        await faultPoint('apply');
        results.push(...((await inner.apply(part)) ?? []));
        await write(must(part.at(-1), 'a batch has entries').index);
      }
      // A machine that returns nothing returns nothing for every batch.
      return results.length === 0 ? undefined : results;
    },
    async appliedIndex() {
      await open();
      await faultPoint('appliedIndex');
      if (behaviour.syncsWhenAsked && !options.isDead()) syncStates(store);
      return store.synced.index;
    },
    async restoreRange(range, data, sourceIndex) {
      await open();
      await faultPoint('restore');
      await inner.restoreRange?.(range, data, sourceIndex);
      await write(presentState(store).index);
    },
    async restore(read) {
      await open();
      if (behaviour.deletesStateFirst && !options.isDead()) {
        writeState(store, deletedState);
        if (random.below(2) === 0) syncStates(store);
      }
      await faultPoint('restore');
      const { index, bytes } = await read();
      await inner.restore?.(snapshotDataOf(bytes));
      await write(index);
    },
  };
}

function drawBehaviour(random: Random): Behaviour {
  return {
    writesEntries: random.below(2) === 0,
    syncOneIn: oneOf(random, [1, 3, 1_000]),
    syncsWhenAsked: random.below(2) === 0,
    deletesStateFirst: random.below(2) === 0,
  };
}
