// Looks up the host names of peers, once for all connections of the process.
//
// The system's resolver cannot be cancelled, waits 10 s or more for a silent name server, and
// Node.js runs only two of its lookups at a time. So peers use one of these two slots, and leave
// the other to the application. A name that finds the slot taken, or was slow the last time, is
// asked of the name servers directly, which needs no slot.
//
// While there is no answer, the last addresses are used: whoever listens at an outdated address
// still has to authenticate as the peer.

import type { LookupAddress } from 'node:dns';
import { isLoopbackHost } from '../../base/endpoint.ts';
import { waitAtMost } from '../../base/wait-unless.ts';
import type { Clock } from '../../ports/clock.ts';
import { type Resolvers, systemResolvers } from './resolvers.ts';

type Addresses = readonly LookupAddress[];

export const nameLimits = {
  /** Names that are remembered; the one that was used longest ago goes first. */
  namesMax: 1_024,
  /** A lookup that takes this long makes its name a slow one. */
  slowMs: 1_000,
  /** Every so many searches for a slow name try the slot: its source may be no name server. */
  searchesPerRetry: 4,
  /** Slow names leave the slot alone for this long after another name has needed it in vain. */
  reservedMs: 10_000,
} as const;

/** How long a caller waits for the slot, and for an answer if earlier addresses are known. */
export interface Patience {
  readonly clock: Clock;
  readonly waitMs: number;
}

interface Name {
  readonly host: string;
  lastAddresses?: Addresses;
  search?: Promise<Addresses> | undefined;
  searchCount: number;
  isSlow: boolean;
}

export class HostNames {
  readonly #resolvers: Resolvers;
  readonly #names: Map<string, Name> = new Map();
  /** The lookup that has the slot. */
  #running: Promise<unknown> | undefined;
  #reservedUntilMs = 0;

  constructor(resolvers: Resolvers) {
    this.#resolvers = resolvers;
  }

  /** All addresses of a host, the preferred ones first. */
  async addressesOf(host: string, patience: Patience): Promise<Addresses> {
    const name = this.#nameOf(host);
    name.search ??= this.#search(name, patience)
      .then((addresses) => (name.lastAddresses = addresses))
      .finally(() => (name.search = undefined));
    if (name.lastAddresses === undefined) return await name.search;
    await waitAtMost(patience.clock, patience.waitMs, Promise.allSettled([name.search]));
    return name.lastAddresses;
  }

  #nameOf(host: string): Name {
    const name = this.#names.get(host) ?? { host, searchCount: 0, isSlow: false };
    this.#names.delete(host);
    this.#names.set(host, name);
    const [oldest = host] = this.#names.keys();
    if (this.#names.size > nameLimits.namesMax) this.#names.delete(oldest);
    return name;
  }

  async #search(name: Name, { clock, waitMs }: Patience): Promise<Addresses> {
    const { host, isSlow } = name;
    if (isLoopbackHost(host)) return await this.#lookUp(name, clock);
    name.searchCount += 1;
    const isRetryDue = name.searchCount % nameLimits.searchesPerRetry === 0;
    if (!isSlow || (isRetryDue && clock.monotonicMs() >= this.#reservedUntilMs)) {
      const endMs = clock.monotonicMs() + waitMs;
      while (this.#running !== undefined && clock.monotonicMs() < endMs)
        await waitAtMost(clock, endMs - clock.monotonicMs(), Promise.allSettled([this.#running]));
      if (this.#running === undefined) return await this.#lookUpInSlot(name, clock);
    }
    const addresses = await this.#resolvers.askNameServers(host);
    // The name servers answer, so the system will be quick, and it also knows /etc/hosts.
    if (addresses !== undefined && !isSlow) return await this.#lookUp(name, clock);
    if (addresses !== undefined && addresses.length > 0) return addresses;
    if (!isSlow) this.#reservedUntilMs = clock.monotonicMs() + nameLimits.reservedMs;
    const code = addresses === undefined ? 'EAI_AGAIN' : 'ENOTFOUND';
    throw Object.assign(new Error(`no name server gives an address of ${host}: ${code}`), { code });
  }

  #lookUpInSlot(name: Name, clock: Clock): Promise<Addresses> {
    const lookup = this.#lookUp(name, clock).finally(() => (this.#running = undefined));
    this.#running = lookup;
    return lookup;
  }

  async #lookUp(name: Name, clock: Clock): Promise<Addresses> {
    const startMs = clock.monotonicMs();
    try {
      return await this.#resolvers.askSystem(name.host);
    } finally {
      name.isSlow = clock.monotonicMs() - startMs >= nameLimits.slowMs;
    }
  }
}

/** Shared by all nodes of a thread, because they share the slots too. */
export const hostNames: HostNames = new HostNames(systemResolvers);
