// DNS as a registry: SRV records, or A and AAAA records with a port from the options. Nodes do not
// write to it. It works with headless services of Kubernetes, whose SRV records name the pods.

import { Resolver } from 'node:dns/promises';
import { formatEndpoint } from '../base/endpoint.ts';
import { errorCodeOf, messageOf } from '../base/thrown.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import {
  checkedDnsOptions,
  type DnsDiscoveryOptions,
  type DnsSettings,
  servicePrefix,
} from './dns/options.ts';
import {
  machineSearchRules,
  type SearchRules,
  searchedNames,
  withoutClosingDot,
} from './dns/search-names.ts';
import { type Registry, registryDiscovery } from './registry/registry.ts';

export type { DnsDiscoveryOptions };

/**
 * Finds nodes by name. The last answer stays valid when the name servers do not answer or no longer
 * know the name.
 *
 * @throws INVALID_OPTION
 */
export function dnsDiscovery(options: DnsDiscoveryOptions): Discovery {
  const { holdMs, ...settings } = checkedDnsOptions(options);
  return registryDiscovery({
    ttlMs: holdMs,
    timeoutMs: settings.timeoutMs,
    connect: async () => dnsRegistry(settings),
  });
}

const noSearchRules: SearchRules = { domains: [], dotsMin: 1 };

function dnsRegistry(parts: Omit<DnsSettings, 'holdMs'>): Registry {
  const { name, port, servers, pollMs, timeoutMs } = parts;
  /** The resolver is reused, because it remembers which name servers do not answer. */
  let resolver = resolverOf(servers, timeoutMs);
  return {
    name: `dns name ${name}`,
    pauseMs: pollMs,
    async list(signal) {
      // Replace the resolver only if the host's name servers have changed.
      const freshResolver = resolverOf(servers, timeoutMs);
      if (`${freshResolver.getServers()}` !== `${resolver.getServers()}`) resolver = freshResolver;
      const currentResolver = resolver;
      const cancel = (): void => currentResolver.cancel();
      signal.addEventListener('abort', cancel);
      try {
        const rules = servers === undefined ? await machineSearchRules() : noSearchRules;
        return await firstFound(
          searchedNames(name, rules),
          describeServers(currentResolver, rules),
          (each) =>
            port === undefined
              ? servicesOf(currentResolver, each)
              : addressesOf(currentResolver, each, port),
        );
      } finally {
        signal.removeEventListener('abort', cancel);
      }
    },
    close: () => {},
  };
}

/** The name servers, for messages. */
function describeServers(resolver: Resolver, { zonedServer }: SearchRules): string {
  const asked = `asked ${resolver.getServers().join(', ')}`;
  if (zonedServer === undefined) return asked;
  return `${asked}, not ${zonedServer}: Node.js asks none with a zone`;
}

/** Divides `timeoutMs` so that there is time to ask every name server, and the first ones twice. */
function resolverOf(servers: readonly string[] | undefined, timeoutMs: number): Resolver {
  const count = (servers ?? new Resolver().getServers()).length;
  const resolver = new Resolver({ timeout: Math.ceil(timeoutMs / (count + 1)), tries: 2 });
  if (servers !== undefined) resolver.setServers(servers);
  return resolver;
}

/**
 * Like the system's resolver: continues with the next name when one does not exist or its domain
 * fails.
 */
async function firstFound<Result>(
  names: readonly string[],
  asked: string,
  lookUp: (name: string) => Promise<Result>,
): Promise<Result> {
  const problems: string[] = [];
  for (const name of names) {
    try {
      return await lookUp(name);
    } catch (error) {
      problems.push(messageOf(error));
      if (!hasCode(error, ['ENOTFOUND', 'ENODATA', 'ESERVFAIL'])) break;
    }
  }
  throw new Error(`${problems.join(', ')} (${asked})`);
}

/**
 * For targets directly below the service's domain, the first label is the node id, as with the pods
 * of a Kubernetes StatefulSet. If two records have the same id, the one with the lower priority
 * value wins, and then the one with more weight.
 */
async function servicesOf(resolver: Resolver, name: string): Promise<DiscoveredNode[]> {
  const records = (await resolver.resolveSrv(name)).map((record) => ({
    ...record,
    name: withoutClosingDot(record.name),
  }));
  const isBelow = (target: string, domain: string): boolean =>
    target.slice(target.indexOf('.') + 1).toLowerCase() === domain;
  let domain = domainOf(name);
  if (!records.some((record) => isBelow(record.name, domain))) {
    domain = domainOf(await realNameOf(resolver, name));
  }
  return records
    .sort((a, b) => a.priority - b.priority || b.weight - a.weight || (a.name < b.name ? -1 : 1))
    .map((record) => ({
      nodeId: isBelow(record.name, domain) ? record.name.split('.', 1)[0] : undefined,
      endpoint: formatEndpoint({ host: record.name, port: record.port }),
    }));
}

function domainOf(service: string): string {
  return withoutClosingDot(service).replace(servicePrefix, '').toLowerCase();
}

/** The longest chain of aliases that is followed. */
const aliasesMax = 8;

/** The name that `name` is an alias of (CNAME), or `name` itself. */
async function realNameOf(resolver: Resolver, name: string): Promise<string> {
  let real = name;
  for (let count = 0; count < aliasesMax; count += 1) {
    try {
      [real = real] = await resolver.resolveCname(real);
    } catch (error) {
      // A later lookup may succeed; until then the last answer stays valid.
      if (hasCode(error, ['ETIMEOUT', 'ECONNREFUSED', 'ECANCELLED'])) throw error;
      break;
    }
  }
  return real;
}

async function addressesOf(
  resolver: Resolver,
  name: string,
  port: number,
): Promise<DiscoveredNode[]> {
  const [v4, v6] = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)]);
  const hosts: string[] = [];
  for (const outcome of [v4, v6]) {
    if (outcome.status === 'fulfilled') hosts.push(...outcome.value);
    // The name may have records of the other type.
    else if (!hasCode(outcome.reason, ['ENODATA'])) throw outcome.reason;
  }
  // Without any address the last answer stays valid.
  if (hosts.length === 0 && v4.status === 'rejected') throw v4.reason;
  return hosts.map((host) => ({ nodeId: undefined, endpoint: formatEndpoint({ host, port }) }));
}

function hasCode(error: unknown, codes: readonly string[]): boolean {
  return codes.includes(errorCodeOf(error) ?? '');
}
