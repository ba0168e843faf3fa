// DNS as a registry: SRV records, or A and AAAA records with a port from the options. Nodes do not
// write to it. It works with headless services of Kubernetes, whose SRV records name the pods.

import { Resolver } from 'node:dns/promises';
import { formatEndpoint } from '../base/endpoint.ts';
import type { Clock } from '../ports/clock.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import {
  machineSearchRules,
  type SearchRules,
  searchedNames,
  withoutClosingDot,
} from '../ports/search-names.ts';
import { type Ask, newLookups } from './dns/lookups.ts';
import {
  checkedDnsOptions,
  type DnsDiscoveryOptions,
  type DnsSettings,
  servicePrefix,
} from './dns/options.ts';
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
    // The lookups have a timeout of their own, after which they still return what they have found.
    timeoutMs: 2 * settings.timeoutMs,
    connect: async ({ clock }) => dnsRegistry(clock, settings),
  });
}

const noSearchRules: SearchRules = { domains: [], dotsMin: 1 };

function dnsRegistry(clock: Clock, parts: Omit<DnsSettings, 'holdMs'>): Registry {
  const { name, port, servers, pollMs, timeoutMs } = parts;
  /** The resolver is reused, because it remembers which name servers do not answer. */
  let resolver = resolverOf(servers, timeoutMs);
  const lookups = newLookups();
  let whyIncomplete: string | undefined;
  return {
    name: `dns name ${name}`,
    pauseMs: pollMs,
    async list(signal) {
      // Replace the resolver only if the host's name servers have changed.
      const freshResolver = resolverOf(servers, timeoutMs);
      if (`${freshResolver.getServers()}` !== `${resolver.getServers()}`) resolver = freshResolver;
      const currentResolver = resolver;
      try {
        const rules = servers === undefined ? await machineSearchRules() : noSearchRules;
        const { found, problems } = await lookups.search(
          searchedNames(name, rules),
          { clock, timeoutMs, signal },
          (each, ask) =>
            port === undefined
              ? servicesOf({ resolver: currentResolver, ask }, each)
              : addressesOf({ resolver: currentResolver, ask }, each, port),
        );
        const text = `${problems.join(', ')} (${describeServers(currentResolver, rules)})`;
        // Without any record the last answer stays valid.
        if (found === undefined) throw new Error(text);
        whyIncomplete = problems.length === 0 ? undefined : text;
        return found;
      } finally {
        currentResolver.cancel();
      }
    },
    whyIncomplete: () => whyIncomplete,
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

interface Asker {
  readonly resolver: Resolver;
  readonly ask: Ask;
}

/**
 * For targets directly below the service's domain, the first label is the node id, as with the pods
 * of a Kubernetes StatefulSet. If two records have the same id, the one with the lower priority
 * value wins, and then the one with more weight.
 */
async function servicesOf(asker: Asker, name: string): Promise<DiscoveredNode[]> {
  const answer = await asker.ask('Srv', name, () => asker.resolver.resolveSrv(name));
  if (answer.length === 0) return [];
  const records = answer.map((record) => ({ ...record, name: withoutClosingDot(record.name) }));
  const isBelow = (target: string, domain: string): boolean =>
    target.slice(target.indexOf('.') + 1).toLowerCase() === domain;
  let domain = domainOf(name);
  if (!records.some((record) => isBelow(record.name, domain))) {
    domain = domainOf(await realNameOf(asker, name));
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
async function realNameOf({ resolver, ask }: Asker, name: string): Promise<string> {
  let real = name;
  for (let count = 0; count < aliasesMax; count += 1) {
    const [target] = await ask('Cname', real, () => resolver.resolveCname(real));
    if (target === undefined) break;
    real = target;
  }
  return real;
}

async function addressesOf(
  { resolver, ask }: Asker,
  name: string,
  port: number,
): Promise<DiscoveredNode[]> {
  const families = await Promise.all([
    ask('A', name, () => resolver.resolve4(name)),
    ask('Aaaa', name, () => resolver.resolve6(name)),
  ]);
  return families
    .flat()
    .map((host) => ({ nodeId: undefined, endpoint: formatEndpoint({ host, port }) }));
}
