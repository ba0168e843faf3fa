// The order in which one lane tries the IP addresses of a peer's host name. The name is resolved
// for every connection (`host-names.ts`), and after a failure the next address is tried first.

import type { LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';
import { callbackify } from 'node:util';
import { type HostNames, hostNames, type Patience } from './host-names.ts';

export class PeerAddresses {
  readonly #names: Pick<HostNames, 'addressesOf'>;
  /** Failed attempts to connect. */
  #failureCount = 0;

  constructor(names: Pick<HostNames, 'addressesOf'> = hostNames) {
    this.#names = names;
  }

  /**
   * For `connect` of `node:net` and `node:tls` with `autoSelectFamily`, which tries one address
   * after the other.
   */
  lookupWith(patience: Patience): LookupFunction {
    return (host, _options, callback) => {
      callbackify(async () => this.#rotated(await this.#names.addressesOf(host, patience)))(
        callback,
      );
    };
  }

  /**
   * The next attempt begins with the next address: an address may accept connections without being
   * the peer.
   */
  noteFailure(): void {
    this.#failureCount += 1;
  }

  #rotated(addresses: readonly LookupAddress[]): LookupAddress[] {
    const first = this.#failureCount % addresses.length;
    return [...addresses.slice(first), ...addresses.slice(0, first)];
  }
}
