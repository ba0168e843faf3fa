// A lease of keys in the client: grants it, renews it, and decides when it must count as lost. The
// cluster counts a lease's time from the moment at which a renewal arrives, and the client from the
// moment at which it was sent, so the client gives up first.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { CallOptions, KeyLease, KeyLeaseOptions } from '../api.ts';
import { callRules, checkOptions } from '../core/arguments.ts';
import type { Caller, Request } from '../core/attempts.ts';
import { callServers, pauseMsOf } from '../core/call-attempts.ts';
import { alarm, pause, sleep, stopwatch } from '../core/runtime.ts';
import { fieldsIn } from '../protocol/answers.ts';
import { isLeaseId, leaseTtlMsDefault } from '../protocol/lifetimes.ts';
import { leaseRules } from './options.ts';

/** The share of its time after which a lease is renewed. The rest is for an election. */
const renewalShare = 1 / 3;
/** The share of its time for which a lease is trusted. The rest is for clocks that differ. */
const trustedShare = 0.9;

interface HeldLease {
  readonly caller: Caller;
  readonly id: string;
  readonly ttlMs: number;
  readonly stopController: AbortController;
  /** Milliseconds since the last successful renewal was sent. */
  ageMs: () => number;
}

/** The leases that a client renews. */
export interface Lessee {
  readonly caller: Caller;
  readonly leases: Set<HeldLease>;
  isClosed: boolean;
}

/** Ends all renewals. The leases then run out by themselves. */
export function closeLeases(lessee: Lessee): void {
  lessee.isClosed = true;
  for (const { stopController } of lessee.leases)
    stopController.abort(leaseLost('the client was closed'));
}

/** As `Client.lease`. */
export async function grantLease(lessee: Lessee, options: KeyLeaseOptions): Promise<KeyLease> {
  checkOptions(options, leaseRules);
  const { caller, leases } = lessee;
  const { ttlMs = leaseTtlMsDefault } = options;
  const ageMs = stopwatch();
  const id = await callServers(caller, requestOf('POST', `?ttl-ms=${ttlMs}`), options);
  const held: HeldLease = { caller, id, ttlMs, stopController: new AbortController(), ageMs };
  // A grant that has waited for an election may be much younger than its call.
  if (ageMs() > renewalShare * ttlMs) await renew(held, options);
  if (lessee.isClosed)
    throw new KommanderError('the client is closed', {
      code: 'NODE_CLOSED',
      mayHaveCommitted: false,
    });
  leases.add(held);
  void keepRenewing(held).then(() => leases.delete(held));
  const revoke = async (callOptions: CallOptions = {}): Promise<void> => {
    checkOptions(callOptions, callRules);
    held.stopController.abort(leaseLost('it was revoked'));
    await callServers(caller, requestOf('DELETE', `/${id}`, id), callOptions);
  };
  return {
    id,
    ttlMs,
    signal: held.stopController.signal,
    revoke,
    [Symbol.asyncDispose]: () => revoke(),
  };
}

/** Runs until the lease is revoked or lost, and never rejects. */
async function keepRenewing(held: HeldLease): Promise<void> {
  const { ttlMs, stopController } = held;
  const { signal } = stopController;
  const restMs = (): number => Math.floor(trustedShare * ttlMs) - held.ageMs();
  let cause: unknown;
  const giveUp = (): void =>
    stopController.abort(leaseLost('no renewal has succeeded in time', cause));
  for (let failureCount = 0; !signal.aborted;) {
    const cancel = alarm(restMs(), undefined, giveUp);
    await (failureCount === 0
      ? sleep(Math.max(0, renewalShare * ttlMs - held.ageMs()), signal)
      : pause(pauseMsOf(failureCount), signal));
    try {
      // Timers do not count a suspension of the host.
      if (restMs() <= 0) giveUp();
      if (!signal.aborted) await renew(held, { signal, timeoutMs: restMs() });
      failureCount = 0;
    } catch (error) {
      cause = error;
      failureCount += 1;
      if (isKommanderError(error, 'LEASE_NOT_FOUND'))
        stopController.abort(leaseLost('the cluster has ended it', error));
    } finally {
      cancel();
    }
  }
}

async function renew(held: HeldLease, options: CallOptions): Promise<void> {
  const ageMs = stopwatch();
  await callServers(held.caller, requestOf('POST', `/${held.id}/renew`, held.id), options);
  held.ageMs = ageMs;
}

/** Each of these requests may be repeated. Its result is the id of the lease. */
function requestOf(method: 'POST' | 'DELETE', path: string, id?: string): Request<string> {
  return {
    method,
    path: () => `/v1/leases${path}`,
    key: id,
    async take(reply) {
      const { lease } = fieldsIn(await reply.text());
      return isLeaseId(lease) ? lease : undefined;
    },
  };
}

function leaseLost(reason: string, cause?: unknown): KommanderError {
  const message = `the lease is lost, and its keys are or will be deleted: ${reason}`;
  return new KommanderError(message, { code: 'LEASE_LOST', details: { reason }, cause });
}
