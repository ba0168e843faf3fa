// Refuses one state machine that a factory returns for several partitions. Each snapshot would have
// the entries of all of them, and each `restore` would replace them all, so a restart would lose or
// repeat acknowledged writes.

import { invalidOption } from '../base/errors.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';

interface Claim {
  readonly partitionId: PartitionId;
}

/** Lives in the thread of the machines, where their identities can be compared. */
export class SharedMachines {
  readonly #claimsByMachine = new WeakMap<StateMachine, Claim>();
  /** A machine that was only made for inspection loses its claim if another takes its id. */
  readonly #claims = new Map<PartitionId, Claim>();
  readonly #isInUse: (partitionId: PartitionId) => boolean;

  /** @param isInUse false once a partition is gone, so that its machine may serve another */
  constructor(isInUse: (partitionId: PartitionId) => boolean) {
    this.#isInUse = isInUse;
  }

  /**
   * Called with everything that a factory returns.
   * @throws INVALID_OPTION another partition has this machine
   */
  claim(
    partitionId: PartitionId,
    machine: StateMachine | undefined,
    option: string,
    name?: string,
  ): void {
    this.#claims.delete(partitionId);
    // Without snapshots, one object may serve all partitions, because each entry names its own.
    if (machine?.snapshot === undefined) return;
    const earlier = this.#claimsByMachine.get(machine);
    const isCurrent = earlier !== undefined && this.#claims.get(earlier.partitionId) === earlier;
    if (isCurrent && this.#isInUse(earlier.partitionId))
      throw invalidOption(
        option,
        `returned the same object with snapshot() for partitions ${earlier.partitionId} and ${partitionId}${name === undefined ? '' : ` of "${name}"`}, so a restart would lose or repeat writes. Let it make a new object, with a state of its own, at every call. No data was changed. If the program has run like this before, its snapshots mix the partitions: to read and save the state as it was, copy the data directory, and start once with () => new Proxy(machine, {})`,
      );
    const claim = { partitionId };
    this.#claims.set(partitionId, claim);
    this.#claimsByMachine.set(machine, claim);
  }
}
