// During a deployment, delays a node's first calls to a service until their partition has switched
// (migrated) to the node's newest version of that service, unless something blocks that switch.
// Each partition is waited for once: after that its calls go ahead, in whichever version it has, so
// a rolling deployment does not slow them down.
//
// A service with builds (code bundled by `kommander freeze`, which the cluster numbers as versions)
// waits in `hasWaited`. One whose versions are numbered in its source uses `isHeld` and
// `afterWait`. An `EarlyCall` names the waiting call and the version that its partition is to
// leave.

import type { PartitionId } from '../../../../ports/wal.ts';
import type { Versions } from '../../../../services/service/versions.ts';
import { type EarlyCall, versionRefusal } from '../../../replica/index.ts';
import type { Route, WaitOptions } from '../../../shared/index.ts';
import { CallTime } from './call-time.ts';
import type { MachineKeys } from './machine-keys.ts';
import type { Owner } from './typed-handles.ts';

export class FirstCalls {
  readonly #owner: Owner;
  readonly #keys: MachineKeys;
  readonly #versions: Versions;
  readonly #waits = new Map<PartitionId, Promise<void>>();
  /**
   * For a service without builds: the partitions that have been waited for; undefined if no call
   * needs to wait any more.
   */
  #waitedWithoutBuilds: Set<PartitionId> | undefined;
  /** With builds, the partitions whose wait is over. */
  readonly #waitedWithBuilds = new Set<PartitionId>();

  constructor(owner: Owner, keys: MachineKeys, versions: Versions) {
    this.#owner = owner;
    this.#keys = keys;
    this.#versions = versions;
    if (versions.builds !== undefined || versions.newest.definition.switchOnDemand) return;
    if (versions.all.length > 1) this.#waitedWithoutBuilds = new Set();
  }

  /**
   * The wait for a service with builds (bundled versions), whose calls are prepared for a version
   * only after this wait. A call waits for at most half of its time, and then goes ahead with the
   * build that runs.
   *
   * @returns whether the partition's version may have changed
   * @throws ABORTED, NODE_CLOSED
   */
  async hasWaited(earlyCall: EarlyCall, time: CallTime<WaitOptions>): Promise<boolean> {
    const { partitionId, version } = earlyCall;
    const { number, definition } = this.#versions.newest;
    const shouldWait = version > 0 && version < number && definition.switchOnDemand !== true;
    if (!shouldWait || this.#waitedWithBuilds.has(partitionId)) return false;
    const { clock, attemptMs } = this.#owner.timing;
    const halfTimeout = Promise.withResolvers<void>();
    const timer = clock.setTimer(
      Math.max(0, Math.min(time.restMs, attemptMs) / 2),
      halfTimeout.resolve,
    );
    try {
      const waiting = Promise.race([this.#waitFor(earlyCall), halfTimeout.promise]);
      await time.waitFor(waiting, () => versionRefusal(earlyCall, []));
    } finally {
      timer.cancel();
    }
    this.#waitedWithBuilds.add(partitionId);
    this.#waits.delete(partitionId);
    return true;
  }

  /** Whether calls to the partition must still go through `afterWait`. Never true with builds. */
  isHeld(route: Pick<Route, 'partitionId'>): boolean {
    return (
      this.#waitedWithoutBuilds !== undefined && !this.#waitedWithoutBuilds.has(route.partitionId)
    );
  }

  /**
   * Makes a call after the wait, with what is left of its timeout. Calls keep their order.
   *
   * @throws MACHINE_VERSION the timeout has run out first; ABORTED, NODE_CLOSED
   */
  async afterWait<Options extends WaitOptions, Result>(
    { partitionId }: Route,
    command: string,
    options: Options,
    call: (rest: Options) => Promise<Result>,
  ): Promise<Result> {
    const time = new CallTime(this.#owner.timing, options);
    const earlyCall = { partitionId, version: this.#versions.newest.number - 1, command };
    await time.waitFor(this.#waitFor(earlyCall), () => versionRefusal(earlyCall, []));
    this.#markWaitedFor(partitionId);
    return call(time.remainingOptions());
  }

  #waitFor(earlyCall: EarlyCall): Promise<void> {
    const { partitionId } = earlyCall;
    const pendingWait = this.#waits.get(partitionId);
    if (pendingWait !== undefined) return pendingWait;
    const waiting = this.#owner.awaitSwitch({ ...earlyCall, isOptional: true }, {});
    this.#waits.set(partitionId, waiting);
    // Do not cache a failure, because it may be temporary: a node that waits for its readmission
    // serves again afterwards.
    waiting.catch(() => this.#waits.delete(partitionId));
    return waiting;
  }

  #markWaitedFor(partitionId: PartitionId): void {
    const passed = this.#waitedWithoutBuilds;
    if (passed === undefined || passed.has(partitionId)) return;
    passed.add(partitionId);
    this.#waits.delete(partitionId);
    // Once all present partitions have been waited for, no call needs to wait again: a partition
    // that a later split or merge creates inherits its version from one of them.
    if (this.#keys.ranges().every((range) => passed.has(range.partitionId)))
      this.#waitedWithoutBuilds = undefined;
  }
}
