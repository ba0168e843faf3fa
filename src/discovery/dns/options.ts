// The options of the discovery by DNS.

import { Resolver } from 'node:dns/promises';
import { endpointProblem } from '../../base/endpoint.ts';
import { invalidOption } from '../../base/errors.ts';
import { type OptionTable, settingsOf, type WithDefaults } from '../../base/option-table.ts';
import { messageOf } from '../../base/thrown.ts';
import { withoutClosingDot } from '../../ports/search-names.ts';

/** Which name `dnsDiscovery` looks up, where, and how often. */
export interface DnsDiscoveryOptions {
  /**
   * `_port._tcp.service.example` is looked up as SRV; any other name as A and AAAA, together with
   * `port`. With the host's own name servers its search domains apply too, unless the name ends
   * with a dot.
   */
  readonly name: string;
  /**
   * The port of the nodes: required for A and AAAA records, refused with SRV. Range: 1 to 65,535.
   */
  readonly port?: number;
  /** The name servers, as `address[:port]`. Default: those of the host. */
  readonly servers?: readonly string[];
  /** Milliseconds between two lookups. Range: 100 to 3,600,000. Default: 5,000. */
  readonly pollMs?: number;
  /**
   * Milliseconds for which a node stays known after it has disappeared from the answers. Range:
   * 1,000 to 3,600,000. Default: 15,000.
   */
  readonly holdMs?: number;
  /** Milliseconds after which a lookup has failed. Range: 10 to 60,000. Default: 3,000. */
  readonly timeoutMs?: number;
}

export type DnsSettings = WithDefaults<DnsDiscoveryOptions, 'port' | 'servers'>;

/** The port and the protocol of a service, in front of its domain. */
export const servicePrefix: RegExp = /^_[^.]+\._[^.]+\./;
const serversMax = 16;

export const dnsOptionTable: OptionTable<DnsSettings> = {
  name: {
    expected: 'a host name, or _port._tcp.name for SRV records',
    accepts: isDnsName,
    isRequired: true,
  },
  port: { min: 1, max: 65_535 },
  servers: { expected: `the IP addresses of 1 to ${serversMax} name servers`, accepts: areServers },
  pollMs: { min: 100, max: 3_600_000, byDefault: 5_000 },
  holdMs: { min: 1_000, max: 3_600_000, byDefault: 15_000 },
  timeoutMs: { min: 10, max: 60_000, byDefault: 3_000 },
};

/** @throws INVALID_OPTION */
export function checkedDnsOptions(options: DnsDiscoveryOptions): DnsSettings {
  const settings = settingsOf(dnsOptionTable, options);
  const isService = servicePrefix.test(settings.name);
  if (isService && settings.port !== undefined)
    throw invalidOption('port', 'is not needed: SRV records say where nodes listen');
  if (!isService && settings.port === undefined)
    throw invalidOption('port', 'is missing: A and AAAA records do not say where nodes listen');
  return settings;
}

function isDnsName(name: unknown): boolean {
  if (typeof name !== 'string') return false;
  const domain = withoutClosingDot(name.replace(servicePrefix, ''));
  return endpointProblem(`${domain}:1`) === undefined && !domain.startsWith('_');
}

/** @throws INVALID_OPTION for a list with a bad address */
function areServers(servers: unknown): boolean {
  if (!Array.isArray(servers) || servers.length === 0 || servers.length > serversMax) return false;
  const zoned = servers.map(String).find((server) => /^\[?fe[89ab].*%/i.test(server));
  if (zoned !== undefined) {
    const why = 'Node.js asks no name server by an address with a zone';
    throw invalidOption('servers', `names ${zoned.slice(0, 64)}: ${why}`);
  }
  try {
    new Resolver().setServers(servers);
    return true;
  } catch (error) {
    throw invalidOption('servers', `is not valid: ${messageOf(error)}`);
  }
}
