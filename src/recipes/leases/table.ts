// The replicated table of leases, and its commands. A lease holds a lock or a place in its queue of
// waiters, one job (`item`), the jobs of a worker (`batch`), or a run of a schedule. Its id is its
// fencing token.
//
// A lease ends only by a log entry. A replica proposes that entry when it has seen no new renewal
// for `leaseMs` on its monotonic clock, and the entry does nothing if another renewal came first.
// No wall clock is read, so a wrong one cannot end a lease early or late. The holder's side is
// `lease.ts`.

import * as v from 'valibot';
import { type Context, ignoreFailure, send } from '../calls/context.ts';
import { queueScopeOf, restoreItem, returnItem } from '../jobs/store.ts';
import { KommanderError, type ReadOptions } from '../library.ts';
import {
  aName,
  aNumber,
  type Log,
  type Operation,
  type Operations,
  operation,
} from '../operation.ts';
import { limits, type State, type StoredLease, stateFull } from '../state.ts';

export type LeaseRequest = Pick<StoredLease, 'name' | 'nodeId' | 'leaseMs'>;

export const aLeaseRequest: {
  readonly [Key in keyof LeaseRequest]: v.GenericSchema<LeaseRequest[Key]>;
} = {
  name: aName,
  nodeId: aName,
  leaseMs: aNumber(100, 86_400_000),
};

/**
 * Returns the token of the new lease. Must come before any other change of a command.
 * @throws STATE_FULL
 */
export function addLease(state: State, lease: Omit<StoredLease, 'renewalCount'>): number {
  checkLeaseLimit(state);
  state.lastToken += 1;
  state.leases.set(state.lastToken, { ...lease, renewalCount: 0 });
  return state.lastToken;
}

/** @throws STATE_FULL */
export function checkLeaseLimit(state: State): void {
  if (state.leases.size >= limits.leasesMax) throw stateFull('leasesMax');
}

/** Identifies a lease. Stored commands may have no name; the HTTP server requires it. */
export interface LeaseId {
  readonly name?: string | undefined;
  readonly token: number;
}

export const aLeaseId: {
  readonly name: v.OptionalSchema<typeof aName, undefined>;
  readonly token: v.GenericSchema<number>;
} = { name: v.optional(aName), token: aNumber() };

/** Permissions go by name and tokens can be guessed, so a lease of another name is not found. */
export function leaseOf(state: State, { name, token }: LeaseId): StoredLease | undefined {
  const lease = state.leases.get(token);
  return name === undefined || name === lease?.name ? lease : undefined;
}

/** The result is whether the lease still exists. */
export const renew: Operation<LeaseId, boolean> = operation(
  'lease.renew',
  aLeaseId,
  (state, id) => {
    const lease = leaseOf(state, id);
    if (lease !== undefined)
      state.leases.set(id.token, { ...lease, renewalCount: lease.renewalCount + 1 });
    return lease !== undefined;
  },
);

/** `isUnused`: the lease has reached no code of the application. */
export const release: Operation<LeaseId & { isUnused?: boolean | undefined }, void> = operation(
  'lease.release',
  { ...aLeaseId, isUnused: v.optional(v.boolean()) },
  (state, id, log) => leaseOf(state, id) && endLease(state, id, log),
);

/** Ends a lease unless it was renewed since `renewalCount` was seen. */
export const expire: Operation<{ token: number; renewalCount: number }, void> = operation(
  'lease.expire',
  { token: aNumber(), renewalCount: aNumber() },
  (state, { token, renewalCount }, log) => {
    if (state.leases.get(token)?.renewalCount === renewalCount) endLease(state, { token }, log);
  },
);

export const leaseOperations: Operations = {
  commands: [renew, release, expire],
  freeing: [renew, release, expire],
  queries: [],
  internal: [expire],
};

/**
 * A lock goes to the next lease that waits for it. A job goes to the end of its queue, where it
 * holds up no other job.
 */
function endLease(
  state: State,
  { token, isUnused }: { readonly token: number; readonly isUnused?: boolean | undefined },
  log: Log | undefined,
): void {
  const lease = state.leases.get(token);
  if (lease === undefined) return;
  state.leases.delete(token);
  const scope = queueScopeOf(state, lease.name, log);
  const items = lease.batch?.items.values() ?? (lease.item && [lease.item]);
  if (items !== undefined && scope !== undefined) {
    for (const item of items) {
      // `lostCount` lets workers detect a job that keeps crashing them (`queues/suspects.ts`).
      const lost = lease.batch && { lostCount: (item.lostCount ?? 0) + 1 };
      if (isUnused) restoreItem(scope, item);
      else returnItem(scope, { ...item, ...lost }, lease.batch?.attempts);
    }
    return;
  }
  const lockTokens = state.locks.get(lease.name)?.filter((each) => each !== token) ?? [];
  if (lockTokens.length > 0) state.locks.set(lease.name, lockTokens);
  else state.locks.delete(lease.name);
}

/**
 * Ends the leases that this replica has seen unchanged for their whole time. A replica sees a
 * renewal only after the holder has sent it, so this is safe on any replica, however far behind.
 * @param seenAtMs when each renewal was first seen; the caller keeps it between the calls. A
 * renewal replaces the lease's object, so it appears here as a new key.
 */
export async function expireLeases(
  context: Context & {
    readonly partition: { read(look: (state: State) => void, options: ReadOptions): Promise<void> };
  },
  seenAtMs: WeakMap<StoredLease, number>,
): Promise<void> {
  const due: { token: number; renewalCount: number }[] = [];
  const collect = (state: State): void => {
    const nowMs = context.clock.monotonicMs();
    for (const [token, lease] of state.leases) {
      const sinceMs = seenAtMs.get(lease);
      if (sinceMs === undefined) seenAtMs.set(lease, nowMs);
      else if (nowMs - sinceMs >= lease.leaseMs)
        due.push({ token, renewalCount: lease.renewalCount });
    }
  };
  await context.partition.read(collect, { consistency: 'local' });
  await Promise.all(due.map((seen) => send(context, expire, seen).catch(ignoreFailure)));
}

export function leaseLost(token: number, why: string): KommanderError {
  return new KommanderError(
    `the lease with token ${token} has ended, because ${why}; stop the work that it protected`,
    {
      code: 'LEASE_LOST',
      details: { reason: why },
    },
  );
}
