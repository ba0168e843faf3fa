// The holder's side of a lease. The holder counts from the moment at which it sent its last
// confirmed renewal, and gives up after two thirds of `leaseMs`. The replicas count all of
// `leaseMs` from a later moment (`table.ts`). The remaining third lets the work stop, and
// covers clocks of different speed.
//
// The monotonic clock stands still while a host is suspended, so the wall clock counts too. But
// the wall clock may only have been set forward. A lease that is over by the wall clock alone is
// therefore renewed at once, and is lost only if the renewal fails or the holder calls `isHeld`
// meanwhile.

import {
  aborted,
  type Context,
  ignoreFailure,
  pollMs,
  send,
  whileReachable,
} from '../calls/context.ts';
import { checkPatience } from '../calls/state-waits.ts';
import { onAbort, sleep, type Timer, type WaitOptions } from '../library.ts';
import { type ClockReading, elapsedMs, momentOf } from './moments.ts';
import { type LeaseRequest, leaseLost, release, renew } from './table.ts';

/** A right that is renewed until it is released or lost. */
export interface Lease extends AsyncDisposable {
  /** The fencing token: higher than that of every earlier holder. */
  readonly token: number;
  /** Aborted when the lease ends, for whatever reason. Stop the work then. */
  readonly signal: AbortSignal;
  /**
   * Reads the clocks, so it is right even after a pause of the process or a suspend, before
   * `signal` has been aborted.
   */
  isHeld(): boolean;
  /** Milliseconds for which the lease is held without a further renewal; 0 once it has ended. */
  restMs(): number;
  /**
   * Idempotent, and never rejects: if the cluster is not reached within `leaseMs`, the lease
   * expires.
   */
  release(): Promise<void>;
}

/**
 * A lease, the result of the command that made it, and a way to stop renewing it without a write.
 */
export interface HeldLease<Grant> {
  readonly lease: Lease;
  readonly grant: Grant;
  readonly forget: () => void;
}

/**
 * Time limit of the renewal that checks whether a wall-clock jump was a suspend or a clock change.
 */
const clockCheckMsMax = 1_000;

/**
 * Keeps renewing the lease that `write` obtains, if any. A lease that arrives after `signal` has
 * ended the wait, or the recipes were closed, is given back, which costs its jobs no attempt.
 */
export async function obtain<Grant extends { readonly token: number }>(
  context: Context,
  { name, leaseMs, options = {} }: LeaseRequest & { readonly options: WaitOptions | undefined },
  write: (limits: WaitOptions) => Promise<Grant | undefined>,
): Promise<HeldLease<Grant> | undefined> {
  // This rejects `idempotencyKey`, with which two callers could get the same lease.
  checkPatience(options);
  const { signal, ...limits } = options;
  if (signal?.aborted) throw aborted(signal);
  const returnUnused = (token: number): void =>
    void send(context, release, { name, token, isUnused: true }, { timeoutMs: leaseMs }).catch(
      ignoreFailure,
    );
  let sentAt = momentOf(context.clock);
  const obtaining = write(limits).then(async (grant) => {
    if (grant === undefined) return undefined;
    const { token } = grant;
    try {
      // The write was slow, as during an election, so much of the lease may be gone. Renew it
      // first.
      if (elapsedMs(context.clock, sentAt) > leaseMs / 4) {
        sentAt = momentOf(context.clock);
        if (!(await send(context, renew, { name, token }, { timeoutMs: leaseMs })))
          return undefined;
      }
      context.closeSignal.throwIfAborted();
    } catch (error) {
      returnUnused(token);
      throw error;
    }
    return { grant, ...hold(context, { name, token, leaseMs }, sentAt) };
  });
  const { promise: abortion, reject } = Promise.withResolvers<never>();
  const stopListening = onAbort(signal, () => reject(aborted(signal)));
  try {
    return await Promise.race([obtaining, abortion]);
  } catch (error) {
    void obtaining.then((lateLease) => {
      lateLease?.forget();
      if (lateLease !== undefined) returnUnused(lateLease.grant.token);
    }, ignoreFailure);
    throw error;
  } finally {
    stopListening();
  }
}

function hold(
  context: Context,
  { name, token, leaseMs }: Omit<LeaseRequest, 'nodeId'> & { readonly token: number },
  sentAt: ClockReading,
): Omit<HeldLease<never>, 'grant'> {
  const { clock } = context;
  const ending = new AbortController();
  const { signal } = ending;
  const end = (why: string): void => ending.abort(leaseLost(token, why));
  const heldMs = (leaseMs * 2) / 3;
  let lastConfirmed = sentAt;
  /** When the wall clock was first seen to have passed the end, on the monotonic clock. */
  let wallExpirySeenMs: number | undefined;
  let timer: Timer | undefined;
  let releasing: Promise<void> | undefined;

  const isOver = (): boolean => elapsedMs(clock, lastConfirmed) >= heldMs;
  const restMs = (): number =>
    signal.aborted ? 0 : Math.max(0, heldMs - elapsedMs(clock, lastConfirmed));

  function isHeld(): boolean {
    if (!signal.aborted && isOver()) end('it could not be renewed in time');
    return !signal.aborted;
  }

  /** Polls, because no timer fires when a suspended host resumes. */
  function watchTime(): void {
    const nowMs = clock.monotonicMs();
    if (!isOver()) wallExpirySeenMs = undefined;
    else if (wallExpirySeenMs === undefined) {
      wallExpirySeenMs = nowMs;
      if (nowMs < lastConfirmed.monotonicMs + heldMs) void tryRenew();
    }
    const endMs = Math.min(
      lastConfirmed.monotonicMs + heldMs,
      (wallExpirySeenMs ?? Infinity) + Math.min(clockCheckMsMax, leaseMs / 4),
    );
    if (nowMs >= endMs) end('it could not be renewed in time');
    if (!signal.aborted)
      timer = clock.setTimer(Math.max(1, Math.min(pollMs, endMs - nowMs)), watchTime);
  }

  /** @returns whether the cluster has answered */
  async function tryRenew(): Promise<boolean> {
    const renewalSent = momentOf(clock);
    const exists = await send(context, renew, { name, token }, { timeoutMs: leaseMs }).catch(
      ignoreFailure,
    );
    if (exists === false) end('it has expired');
    if (exists === true && renewalSent.monotonicMs >= lastConfirmed.monotonicMs)
      lastConfirmed = renewalSent;
    return exists !== undefined;
  }

  async function keepRenewing(): Promise<void> {
    for (let dueMs = sentAt.monotonicMs + leaseMs / 4; ;) {
      await sleep(clock, dueMs - clock.monotonicMs(), signal);
      const askedMs = clock.monotonicMs();
      if (signal.aborted || (askedMs >= lastConfirmed.monotonicMs + heldMs && !isHeld())) return;
      dueMs = askedMs + leaseMs / ((await tryRenew()) ? 4 : 16);
    }
  }

  function giveBack(): Promise<void> {
    end('it was released');
    releasing ??= sendRelease();
    return releasing;
  }

  async function sendRelease(): Promise<void> {
    const sending = send(context, release, { name, token }, { timeoutMs: leaseMs });
    await whileReachable(context, sending.catch(ignoreFailure));
  }

  const stopListening = onAbort(context.closeSignal, () => end('the recipes were closed'));
  onAbort(signal, () => {
    stopListening();
    timer?.cancel();
  });
  watchTime();
  void keepRenewing();
  return {
    lease: { token, signal, isHeld, restMs, release: giveBack, [Symbol.asyncDispose]: giveBack },
    forget() {
      releasing ??= Promise.resolve();
      end('its work is over');
    },
  };
}
