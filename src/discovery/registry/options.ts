// Declares and validates the options of discovery through a service registry (Redis, etcd or
// Consul), and parses the URLs of the registry's servers.

import { encodingRule } from '../../base/endpoint.ts';
import { invalidOption } from '../../base/errors.ts';
import {
  aName,
  type OptionTable,
  type TestRule,
  type WithDefaults,
} from '../../base/option-table.ts';

/** Options of the registries in which nodes announce themselves. */
export interface RegistryOptions {
  /** Nodes with another cluster name are ignored. Default: `'kommander'`. */
  readonly cluster?: string;
  /**
   * Milliseconds after which a node's entry expires unless it is renewed. When an entry disappears,
   * the other nodes keep using its endpoint for the same time. A node renews its entry three times
   * in that time; etcd and Consul use whole seconds. Range: 1,000 to 3,600,000. Default: 15,000.
   */
  readonly ttlMs?: number;
  /** Milliseconds after which a request has failed. Range: 10 to 60,000. Default: 3,000. */
  readonly timeoutMs?: number;
}

/** The Redis servers at which `redisDiscovery` announces its node and finds the others. */
export interface RedisDiscoveryOptions extends RegistryOptions {
  /**
   * `redis://[[user]:password@]host:port[/database]`, or a list of the servers of one Redis
   * cluster, or of a master and its replicas. When one server fails, the next is asked.
   */
  readonly url: string | readonly string[];
  /** Milliseconds between two reads. Range: 100 to 600,000. Default: 2,000. */
  readonly pollMs?: number;
}

/** The etcd cluster at which `etcdDiscovery` announces its node and finds the others. */
export interface EtcdDiscoveryOptions extends RegistryOptions {
  /**
   * `http://[user:password@]host:port`, or a list of members of one etcd cluster. When one member
   * fails, the next is asked.
   */
  readonly url: string | readonly string[];
}

/** The Consul agent at which `consulDiscovery` registers its node and finds the others. */
export interface ConsulDiscoveryOptions extends RegistryOptions {
  /**
   * The agent of this host, or a list of agents. When one agent fails, the next is asked.
   * `user:password@` is for a proxy in front of the agent.
   */
  readonly url: string | readonly string[];
  /** An ACL token with `service:write` for the service and `node:read` for all nodes. */
  readonly token?: string;
}

export type RegistrySettings = WithDefaults<RegistryOptions>;

/** The highest number of URLs for one registry. */
const urlsMax = 16;

const registryOptionTable: OptionTable<RegistrySettings> = {
  cluster: { ...aName, byDefault: 'kommander' },
  ttlMs: { min: 1_000, max: 3_600_000, byDefault: 15_000 },
  timeoutMs: { min: 10, max: 60_000, byDefault: 3_000 },
};

export const redisOptionTable: OptionTable<WithDefaults<RedisDiscoveryOptions>> = {
  url: urlOptionRule(['redis', 'rediss']),
  ...registryOptionTable,
  pollMs: { min: 100, max: 600_000, byDefault: 2_000 },
};

export const etcdOptionTable: OptionTable<WithDefaults<EtcdDiscoveryOptions>> = {
  url: urlOptionRule(['http', 'https']),
  ...registryOptionTable,
};

export const consulOptionTable: OptionTable<WithDefaults<ConsulDiscoveryOptions, 'token'>> = {
  ...etcdOptionTable,
  token: {
    expected: 'printable ASCII without spaces',
    accepts: (token) => typeof token === 'string' && /^[!-~]+$/.test(token),
    isSecret: true,
  },
};

/** The checked option `url` as a list. */
export function urlsOf(texts: string | readonly string[]): readonly URL[] {
  return [texts].flat().map((text) => new URL(text));
}

/**
 * The validation rule for the option `url`. Its errors never quote the URL, which may contain a
 * password.
 */
function urlOptionRule(
  protocols: readonly string[],
): TestRule & { isRequired: true; isSecret: true } {
  const form = protocols.map((protocol) => `${protocol}://host:port`).join(' or ');
  function accepts(value: unknown): boolean {
    const texts: readonly unknown[] = [value].flat();
    for (const text of texts) {
      const url = typeof text === 'string' ? URL.parse(text) : null;
      if (url === null || url.hostname === '' || !protocols.includes(url.protocol.slice(0, -1))) {
        const hint = String(text).includes('@') ? `; ${encodingRule}` : '';
        throw invalidOption('url', `is not valid: write it as ${form}${hint}`);
      }
      userOf(url);
    }
    if (texts.length > 0 && texts.length <= urlsMax) return true;
    throw invalidOption(
      'url',
      `names ${texts.length} URLs: name at least one, and at most ${urlsMax}`,
    );
  }
  return { expected: `1 to ${urlsMax} of ${form}`, accepts, isRequired: true, isSecret: true };
}

/** The user in a URL. */
export interface RegistryUser {
  /** Empty where only a password is needed. */
  readonly name: string;
  readonly password: string;
}

/** @returns undefined when the URL has no user. @throws INVALID_OPTION */
function userOf({ username, password }: URL): RegistryUser | undefined {
  if (username === '' && password === '') return undefined;
  try {
    return { name: decodeURIComponent(username), password: decodeURIComponent(password) };
  } catch {
    throw invalidOption('url', `is not valid: ${encodingRule}`);
  }
}

/** The first user in the URLs, which is used for all servers. */
export function firstUserOf(urls: readonly URL[]): RegistryUser | undefined {
  return urls.map(userOf).find((user) => user !== undefined);
}

/** The passwords in the URLs, which no message may show. */
export function passwordsOf(urls: readonly URL[]): readonly string[] {
  return urls.flatMap((url) => userOf(url)?.password ?? []);
}
