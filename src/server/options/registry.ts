// `--discovery` for registries: the meaning of their URLs. A password is a part of the URL, as in
// the registries' own tools, and is never shown. Where others can read the command line, use
// KOMMANDER_DISCOVERY or the options file.

import type { KommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import { consulDiscovery } from '../../discovery/consul.ts';
import { dnsDiscovery } from '../../discovery/dns.ts';
import { etcdDiscovery } from '../../discovery/etcd.ts';
import { redisDiscovery } from '../../discovery/redis.ts';
import type { Discovery } from '../../index.ts';

/** @param secretOf reads a file with one secret */
type MakeRegistry = (url: URL, secretOf: (path: string) => string) => Discovery;

/** By scheme; one that ends in `s` is the same over TLS. */
export const registrySchemes: Readonly<
  Record<string, { readonly syntax: string; readonly make: MakeRegistry }>
> = {
  redis: {
    syntax: 'redis://[USER:PASSWORD@]HOST[:PORT][/DB][?cluster=NAME&member=HOST:PORT]',
    make: makeRedis,
  },
  rediss: { syntax: 'rediss://…', make: makeRedis },
  etcd: {
    syntax: 'etcd://[USER:PASSWORD@]HOST[:PORT][?cluster=NAME&member=HOST:PORT]',
    make: makeEtcd,
  },
  etcds: { syntax: 'etcds://…', make: makeEtcd },
  consul: {
    syntax: 'consul://HOST[:PORT][?cluster=NAME&member=HOST:PORT&token-file=PATH]',
    make: makeConsul,
  },
  consuls: { syntax: 'consuls://…', make: makeConsul },
  dns: { syntax: 'dns://_PORT._tcp.NAME[?server=ADDRESS[:PORT]]', make: makeDns },
};

function makeRedis(url: URL): Discovery {
  const parameters = parametersOf(url, ['cluster', 'member']);
  return redisDiscovery({
    url: urlsOf(url, { protocol: url.protocol, port: 6_379 }),
    ...clusterOf(parameters),
  });
}

function makeEtcd(url: URL): Discovery {
  const parameters = parametersOf(url, ['cluster', 'member']);
  return etcdDiscovery({
    url: urlsOf(url, { protocol: webProtocol(url), port: 2_379 }),
    ...clusterOf(parameters),
  });
}

function makeConsul(url: URL, secretOf: (path: string) => string): Discovery {
  const parameters = parametersOf(url, ['cluster', 'member', 'token-file']);
  const tokenFile = parameters.get('token-file');
  return consulDiscovery({
    url: urlsOf(url, { protocol: webProtocol(url), port: 8_500 }),
    ...(tokenFile === null ? {} : { token: secretOf(tokenFile) }),
    ...clusterOf(parameters),
  });
}

function makeDns(url: URL): Discovery {
  const servers = parametersOf(url, ['server']).getAll('server');
  // A and AAAA records have no node ids, and a node needs them to connect.
  if (!url.hostname.startsWith('_') || url.port !== '') {
    throw invalid(
      'it needs the name of SRV records, _PORT._tcp.NAME, which map node ids to addresses',
    );
  }
  return dnsDiscovery({
    name: url.hostname,
    ...(servers.length === 0 ? {} : { servers }),
  });
}

/**
 * @throws INVALID_OPTION the host is missing, a parameter is unknown, or there is a path where none
 *   is allowed
 */
function parametersOf(url: URL, names: readonly string[]): URLSearchParams {
  const { searchParams, pathname, hostname } = url;
  if (hostname === '') throw invalid('it needs a host');
  for (const name of searchParams.keys()) {
    if (names.includes(name)) continue;
    throw invalid(`there is no parameter "${name}"; there are ${names.join(', ')}`);
  }
  if (!url.protocol.startsWith('redis') && pathname !== '' && pathname !== '/') {
    throw invalid('it takes no path');
  }
  return searchParams;
}

/** The URL itself and one for each `member`, which differs in host and port alone. */
function urlsOf(
  url: URL,
  { protocol, port }: { readonly protocol: string; readonly port: number },
): readonly string[] {
  const { username, password, pathname, searchParams, host } = url;
  const user = `${username}${password && `:${password}`}`;
  return [host, ...searchParams.getAll('member')].map(
    (each) => `${protocol}//${user && `${user}@`}${withPort(each, port)}${pathname}`,
  );
}

function clusterOf(parameters: URLSearchParams): { readonly cluster?: string } {
  const cluster = parameters.get('cluster');
  return cluster === null ? {} : { cluster };
}

/** `etcd:` uses HTTP, `etcds:` HTTPS. */
function webProtocol({ protocol }: URL): string {
  return protocol.endsWith('s:') ? 'https:' : 'http:';
}

function withPort(host: string, port: number): string {
  return /:\d+$/.test(host) ? host : `${host}:${port}`;
}

function invalid(problem: string): KommanderError {
  return usageError(problem, { option: 'discovery' });
}
