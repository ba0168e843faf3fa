// The two ways to the addresses of a host name. `host-names.ts` chooses between them.

import type { LookupAddress } from 'node:dns';
import { lookup, Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import { errorCodeOf } from '../../base/thrown.ts';
import { machineSearchRules, searchedNames } from '../../ports/search-names.ts';

export interface Resolvers {
  /** The system's resolver, which runs in Node.js's thread pool. */
  askSystem(host: string): Promise<readonly LookupAddress[]>;
  /** @returns no address if the name is unknown; undefined if no name server answers */
  askNameServers(host: string): Promise<readonly LookupAddress[] | undefined>;
}

/** Milliseconds that each name server has to answer. */
const answerMsMax = 1_000;

export const systemResolvers: Resolvers = {
  askSystem: (host) => lookup(host, { all: true }),
  async askNameServers(host) {
    const resolver = new Resolver({ timeout: answerMsMax, tries: 1 });
    for (const name of searchedNames(host, await machineSearchRules())) {
      const answers = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)]);
      const addresses = answers.flatMap((each) => (each.status === 'fulfilled' ? each.value : []));
      if (addresses.length > 0)
        return addresses.map((address) => ({ address, family: isIP(address) }));
      if (
        answers.some(
          (each) => each.status === 'rejected' && errorCodeOf(each.reason) === 'ETIMEOUT',
        )
      )
        return undefined;
    }
    return [];
  },
};
