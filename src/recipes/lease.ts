// The holder's side of a lease. It counts from the moment at which it sent its last confirmed renewal, and gives up after two
// thirds of `leaseMs`. The others count all of `leaseMs` from a later moment (`lease-table.ts`). The third between is for
// the work to stop, and for clocks of different speed.

import { KommanderError, type Timer, type WaitOptions } from '../index.ts';
import { aLeaseRequest, type LeaseRequest, release, renew } from './lease-table.ts';
import { aborted, ignoreFailure, type Link, onAbort, send, sleep } from './link.ts';
import { anOption, optionsCheck } from './operation.ts';
import { checkPatience } from './waiting.ts';

export interface LeaseOptions {
  /** How long the others wait for a holder that has fallen silent: 100 … 86_400_000 milliseconds (default 10_000). */
  readonly leaseMs?: number;
}

/** A right that is renewed until it is released or lost. */
export interface Lease extends AsyncDisposable {
  /** The fencing token: higher than that of every earlier holder. */
  readonly token: number;
  /** Aborted when the lease ends, for whatever reason. Stop the work then. */
  readonly signal: AbortSignal;
  /** Asks the clock, so it is right even after a pause of the process, before `signal` has been aborted. */
  isHeld(): boolean;
  /** Idempotent, and never rejects: if the cluster is not reached within `leaseMs`, the lease expires. */
  release(): Promise<void>;
}

/** A lease, the result of the command that made it, and a way to stop renewing it without a write. */
export interface Holding<Grant> {
  readonly lease: Lease;
  readonly grant: Grant;
  readonly forget: () => void;
}

const checkRequest = optionsCheck(aLeaseRequest);
const checkOptions = optionsCheck({ leaseMs: anOption });

/** @throws INVALID_ARGUMENT */
export function leaseRequest(link: Link, name: string, options?: LeaseOptions): LeaseRequest {
  checkOptions(options);
  const request = { name, nodeId: link.node.nodeId, leaseMs: options?.leaseMs ?? 10_000 };
  checkRequest(request);
  return request;
}

/** Holds the lease that `write` obtains, if any. One that arrives after `signal` has ended the wait is released. */
export async function obtain<Grant extends { readonly token: number }>(
  link: Link,
  {
    leaseMs,
    options = {},
  }: { readonly leaseMs: number; readonly options: WaitOptions | undefined },
  write: (limits: WaitOptions) => Promise<Grant | undefined>,
): Promise<Holding<Grant> | undefined> {
  // With an idempotency key, two callers would get one lease.
  checkPatience(options);
  const { signal, ...limits } = options;
  if (signal?.aborted) throw aborted(signal);
  let sentMs = link.clock.monotonicMs();
  const obtaining = write(limits).then(async (grant) => {
    if (grant === undefined) return undefined;
    // The write has waited, for a leader perhaps, and too little of the lease is certain.
    if (link.clock.monotonicMs() - sentMs > leaseMs / 4) {
      sentMs = link.clock.monotonicMs();
      if (!(await send(link, renew, { token: grant.token }, { timeoutMs: leaseMs })))
        return undefined;
    }
    return { grant, ...hold(link, { token: grant.token, leaseMs, sentMs }) };
  });
  const { promise: abortion, reject } = Promise.withResolvers<never>();
  const stopListening = onAbort(signal, () => reject(aborted(signal)));
  try {
    return await Promise.race([obtaining, abortion]);
  } catch (error) {
    void obtaining.then((late) => late?.lease.release(), ignoreFailure);
    throw error;
  } finally {
    stopListening();
  }
}

function hold(
  link: Link,
  { token, leaseMs, sentMs }: Readonly<Record<'token' | 'leaseMs' | 'sentMs', number>>,
): Omit<Holding<never>, 'grant'> {
  const { clock } = link;
  const ending = new AbortController();
  const { signal } = ending;
  const end = (why: string): void => ending.abort(leaseLost(token, why));
  let confirmedMs = sentMs;
  let timer: Timer | undefined;
  let releasing: Promise<void> | undefined;

  const restMs = (): number => confirmedMs + (leaseMs * 2) / 3 - clock.monotonicMs();

  function isHeld(): boolean {
    if (!signal.aborted && restMs() <= 0) end('it could not be renewed in time');
    return !signal.aborted;
  }

  function watchTime(): void {
    if (isHeld()) timer = clock.setTimer(Math.max(1, restMs()), watchTime);
  }

  async function keepRenewing(): Promise<void> {
    for (let dueMs = sentMs + leaseMs / 4; ; ) {
      await sleep(clock, dueMs - clock.monotonicMs(), signal);
      if (!isHeld()) return;
      const askedMs = clock.monotonicMs();
      const exists = await send(link, renew, { token }, { timeoutMs: leaseMs }).catch(
        ignoreFailure,
      );
      if (exists === false) end('it has expired');
      if (exists === true) confirmedMs = askedMs;
      dueMs = askedMs + leaseMs / (exists === undefined ? 16 : 4);
    }
  }

  function giveBack(): Promise<void> {
    end('it was released');
    releasing ??= send(link, release, { token }, { timeoutMs: leaseMs }).catch(ignoreFailure);
    return releasing;
  }

  const stopListening = onAbort(link.closed, () => end('the recipes were closed'));
  onAbort(signal, () => {
    stopListening();
    timer?.cancel();
  });
  watchTime();
  void keepRenewing();
  return {
    lease: { token, signal, isHeld, release: giveBack, [Symbol.asyncDispose]: giveBack },
    forget() {
      releasing ??= Promise.resolve();
      end('its work is over');
    },
  };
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
