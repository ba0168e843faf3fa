// During a deployment, delays a node's first calls to a service until their partition has switched
// (migrated) to the node's newest version of that service, unless something blocks that switch.
// Each partition is waited for once: after that its calls go ahead, in whichever version it has, so
// a rolling deployment does not slow them down.
//
// A service whose versions are numbered in its source waits in `FirstCalls`, after its call is
// prepared. One with builds (code bundled by `kommander freeze`, which the cluster numbers as
// versions) waits in a `WaitForBuild`, before that. An `EarlyCall` names the waiting call and the
// version that its partition is to leave.

import { waitAtMost } from '../../base/wait-unless.ts';
import { type EarlyCall, versionRefusal } from '../../node/replica/index.ts';
import type { Route, WaitOptions } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Versions } from '../../services/service/versions.ts';
import { CallTime } from './call-time.ts';
import type { MachineKeys } from './machine-keys.ts';
import type { Owner } from './typed-handles.ts';

/** The waits that have begun, each of which all calls to its partition share. */
type SwitchWaits = Map<PartitionId, Promise<void>>;

/** The wait of a service without builds. With builds, it holds no call. */
export class FirstCalls {
  readonly #owner: Owner;
  readonly #keys: MachineKeys;
  readonly #versions: Versions;
  readonly #waits: SwitchWaits = new Map();
  /** The partitions that have been waited for; undefined if no call needs to wait any more. */
  #passedIds: Set<PartitionId> | undefined;

  constructor(owner: Owner, keys: MachineKeys, versions: Versions) {
    this.#owner = owner;
    this.#keys = keys;
    this.#versions = versions;
    if (versions.builds !== undefined || versions.newest.definition.switchOnDemand) return;
    if (versions.all.length > 1) this.#passedIds = new Set();
  }

  /** Whether calls to the partition must still go through `afterWait`. */
  isHeld(route: Pick<Route, 'partitionId'>): boolean {
    return this.#passedIds !== undefined && !this.#passedIds.has(route.partitionId);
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
    const switching = sharedWait(this.#owner, this.#waits, earlyCall);
    await time.waitFor(switching, () => versionRefusal(earlyCall, []));
    this.#markWaitedFor(partitionId);
    return call(time.remainingOptions());
  }

  #markWaitedFor(partitionId: PartitionId): void {
    const passedIds = this.#passedIds;
    if (passedIds === undefined || passedIds.has(partitionId)) return;
    passedIds.add(partitionId);
    this.#waits.delete(partitionId);
    // Once all present partitions have been waited for, no call needs to wait again: a partition
    // that a later split or merge creates inherits its version from one of them.
    if (this.#keys.ranges().every((range) => passedIds.has(range.partitionId)))
      this.#passedIds = undefined;
  }
}

/**
 * The wait of a service with builds. A call waits for at most half of its time, and then goes ahead
 * with the build that runs.
 *
 * @returns whether it has waited, so that the partition's version may have changed
 * @throws ABORTED, NODE_CLOSED
 */
export type WaitForBuild = (earlyCall: EarlyCall, time: CallTime<WaitOptions>) => Promise<boolean>;

export function newWaitForBuild(owner: Owner, versions: Versions): WaitForBuild {
  const waits: SwitchWaits = new Map();
  const passedIds = new Set<PartitionId>();
  return async (earlyCall, time) => {
    const { partitionId, version } = earlyCall;
    const { number, definition } = versions.newest;
    const shouldWait = version > 0 && version < number && definition.switchOnDemand !== true;
    if (!shouldWait || passedIds.has(partitionId)) return false;
    const { clock, attemptMs } = owner.timing;
    const halfMs = Math.max(0, Math.min(time.restMs, attemptMs) / 2);
    const waiting = waitAtMost(clock, halfMs, sharedWait(owner, waits, earlyCall));
    await time.waitFor(waiting, () => versionRefusal(earlyCall, []));
    passedIds.add(partitionId);
    waits.delete(partitionId);
    return true;
  };
}

function sharedWait(owner: Owner, waits: SwitchWaits, earlyCall: EarlyCall): Promise<void> {
  const { partitionId } = earlyCall;
  const pendingWait = waits.get(partitionId);
  if (pendingWait !== undefined) return pendingWait;
  const waiting = owner.awaitSwitch({ ...earlyCall, isOptional: true }, {});
  waits.set(partitionId, waiting);
  // Do not cache a failure, because it may be temporary: a node that waits for its readmission
  // serves again afterwards.
  waiting.catch(() => waits.delete(partitionId));
  return waiting;
}
