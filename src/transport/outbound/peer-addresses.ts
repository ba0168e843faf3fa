// The IP addresses of a peer's host name. The name is resolved for every connection, and after a
// failure the next address is tried first. When name servers are slow or unreachable, the last
// result is used: whoever listens at an outdated address still has to authenticate as the peer.

import type { LookupAddress } from 'node:dns';
import { lookup } from 'node:dns/promises';
import type { LookupFunction } from 'node:net';
import { callbackify } from 'node:util';

type Resolve = (host: string) => Promise<readonly LookupAddress[]>;

/** The addresses of one host name, for the connections of one lane. */
export class PeerAddresses {
  readonly #resolve: Resolve;
  /** The last result with an address. */
  #lastAddresses: readonly LookupAddress[] | undefined;
  /**
   * There is at most one lookup at a time: a lookup cannot be cancelled, and without an answer it
   * takes longer than an attempt to connect.
   */
  #pendingLookup: Promise<readonly LookupAddress[]> | undefined;
  /** Failed attempts to connect. */
  #failureCount = 0;

  /**
   * @param resolve all addresses of a host, the preferred ones first (default: the system's
   *   resolver)
   */
  constructor(resolve: Resolve = (host) => lookup(host, { all: true })) {
    this.#resolve = resolve;
  }

  /**
   * For `connect` of `node:net` and `node:tls` with `autoSelectFamily`, which tries one address
   * after the other.
   */
  readonly lookup: LookupFunction = (host, _options, callback) => {
    callbackify(async () => this.#rotated(await this.#addressesOf(host)))(callback);
  };

  /**
   * The next attempt begins with the next address: an address may accept connections without being
   * the peer.
   */
  noteFailure(): void {
    this.#failureCount += 1;
  }

  async #addressesOf(host: string): Promise<readonly LookupAddress[]> {
    // A lookup that is still running was too slow for the previous attempt.
    const isSlow = this.#pendingLookup !== undefined;
    if (isSlow && this.#lastAddresses !== undefined) return this.#lastAddresses;
    this.#pendingLookup ??= this.#lookUpHost(host);
    return this.#pendingLookup;
  }

  async #lookUpHost(host: string): Promise<readonly LookupAddress[]> {
    try {
      this.#lastAddresses = await this.#resolve(host);
      return this.#lastAddresses;
    } catch (error) {
      if (this.#lastAddresses === undefined) throw error;
      return this.#lastAddresses;
    } finally {
      this.#pendingLookup = undefined;
    }
  }

  #rotated(addresses: readonly LookupAddress[]): LookupAddress[] {
    const first = this.#failureCount % addresses.length;
    return [...addresses.slice(first), ...addresses.slice(0, first)];
  }
}
