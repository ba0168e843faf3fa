// Notices one state machine that a factory returns for several partitions. Each snapshot then has
// the entries of all of them, and each `restore` replaces them all, so a restart loses or repeats
// acknowledged writes. It is not refused, because the state may lie outside the object.

import type { Observer } from '../ports/observer.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import { sharedMachineAdvice } from './api/index.ts';

interface Claim {
  readonly partitionId: PartitionId;
}

/** Lives in the thread of the machines, where their identities can be compared. */
export class SharedMachines {
  readonly #claimsByMachine = new WeakMap<StateMachine, Claim>();
  /** A machine that was only made for inspection loses its claim if another takes its id. */
  readonly #claims = new Map<PartitionId, Claim>();
  readonly #logger: Observer;
  readonly #onShared: (partitionIds: readonly PartitionId[]) => void;
  #hasLogged = false;

  constructor(logger: Observer, onShared: (partitionIds: readonly PartitionId[]) => void) {
    this.#logger = logger;
    this.#onShared = onShared;
  }

  /** Called with everything that a factory returns. */
  note(partitionId: PartitionId, machine: StateMachine | undefined): void {
    this.#claims.delete(partitionId);
    // Without snapshots, one object may serve all partitions, because each entry names its own.
    if (machine?.snapshot === undefined) return;
    const earlier = this.#claimsByMachine.get(machine);
    const claim = { partitionId };
    const isShared = earlier !== undefined && this.#claims.get(earlier.partitionId) === earlier;
    this.#claims.set(partitionId, claim);
    if (!isShared) return void this.#claimsByMachine.set(machine, claim);
    const partitionIds = [earlier.partitionId, partitionId];
    this.#onShared(partitionIds);
    if (this.#hasLogged) return;
    this.#hasLogged = true;
    const reason = 'these partitions have got the same object as their state machine';
    const fields = { partitionIds, reason, advice: sharedMachineAdvice };
    this.#logger({ level: 'error', name: 'machine-shared', fields });
  }
}
