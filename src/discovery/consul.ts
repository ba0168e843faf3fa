// Consul as a registry, over the HTTP API of the local agent. Every node is a service instance with
// a TTL health check, which the node renews periodically. A blocking query waits for changes.
//
// A Consul session would work too, but a service has the advantage that it appears in Consul's DNS.

import { parseEndpoint } from '../base/endpoint.ts';
import { settingsOf } from '../base/option-table.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import type { Endpoint } from '../ports/transport.ts';
import {
  fieldOf,
  type HttpAnswer,
  type HttpCall,
  httpCaller,
  listOf,
  textOf,
} from './registry/http-caller.ts';
import {
  type ConsulDiscoveryOptions,
  consulOptionTable,
  firstUserOf,
  type RegistryUser,
  urlsOf,
} from './registry/options.ts';
import type { Advice } from './registry/refusals.ts';
import type { RegistryParts } from './registry/registry.ts';
import { type Registry, registryDiscovery } from './registry/registry.ts';

export type { ConsulDiscoveryOptions };

/**
 * Finds nodes through Consul.
 *
 * @throws INVALID_OPTION
 */
export function consulDiscovery(options: ConsulDiscoveryOptions): Discovery {
  const { url, token, ...settings } = settingsOf(consulOptionTable, options);
  const urls = urlsOf(url);
  return registryDiscovery({
    ...settings,
    connect: async (context) => consulRegistry({ urls, settings, context }, token),
  });
}

/** Combines changes that follow each other quickly, and limits the load on Consul. */
const pauseMs = 1_000;

/**
 * Without the permission `node:read`, Consul returns fewer entries or none, instead of an error.
 */
const nodeReadAdvice =
  'the ACL token lacks node:read for the hosts of the nodes: node_prefix "" { policy = "read" }';

/** Advice for the errors of Consul. */
const advice: readonly Advice[] = [
  [/ACL not found/, 'it does not know the token'],
  [
    /^40[13].*(?:denied|lacks permission)/i,
    'the token needs service:write for the service, and node:read for all nodes',
  ],
  [/No cluster leader/i, 'more than half of its servers must run and reach each other'],
];

/** The shortest time after which Consul removes an instance with a failed check. */
const deregisterAfter = '1m';

function consulRegistry({ urls, settings, context }: RegistryParts, token?: string): Registry {
  const { nodeId, endpoint } = context.self;
  const user = firstUserOf(urls);
  const http = httpCaller({ urls, advice, secrets: token === undefined ? [] : [token] });
  const service = `kommander-${settings.cluster}`;
  const serviceId = encodeURIComponent(`${service}:${nodeId}`);
  const headers = {
    ...(token !== undefined && { 'x-consul-token': token }),
    ...(user !== undefined && { authorization: basicOf(user) }),
  };
  /** Consul's index of the last list. With 0, the next query returns at once. */
  let index = 0;
  /**
   * The last list lacks entries that the token may not read. Consul 1.11 and later say so, if there
   * is a token.
   */
  let isFiltered = false;

  /**
   * The endpoint of the instance with this id. Undefined if there is none (status 404), or if it is
   * another node's and fails its check (503).
   */
  function registeredEndpoint(signal: AbortSignal): Promise<Endpoint | undefined> {
    return http.call({
      method: 'GET',
      path: `/v1/agent/health/service/id/${serviceId}`,
      headers,
      signal,
      isAnswer: ({ status }) => [404, 429, 503].includes(status),
      read({ status, text }) {
        if (status === 404) return undefined;
        const found = textOf(fieldOf(JSON.parse(text), 'Service', 'Meta', 'endpoint'));
        return status === 503 && found !== endpoint ? undefined : found;
      },
    });
  }

  /** Sends a PUT to the agent. @returns false when the agent does not know the instance */
  function change(path: string, signal: AbortSignal, body?: unknown): Promise<boolean> {
    return http.call({
      method: 'PUT',
      path,
      body,
      headers,
      signal,
      isAnswer: ({ status }) => status === 404 && body === undefined,
      read: ({ status }) => status === 200,
    });
  }

  async function register(signal: AbortSignal): Promise<void> {
    const { host, port } = parseEndpoint(endpoint, { option: 'advertise' });
    await change('/v1/agent/service/register?replace-existing-checks=true', signal, {
      ID: `${service}:${nodeId}`,
      Name: service,
      Address: host,
      Port: port,
      // Nodes read the endpoint from here. Address and port are for other programs; Consul may
      // change their format.
      Meta: { nodeId, endpoint },
      Check: {
        TTL: `${Math.ceil(settings.ttlMs / 1_000)}s`,
        Status: 'passing',
        DeregisterCriticalServiceAfter: deregisterAfter,
      },
    });
  }

  function queryInstances<Result>(
    call: Pick<HttpCall<Result>, 'read' | 'isWatch' | 'signal'>,
    wait = '',
  ) {
    const path = `/v1/health/service/${service}${wait}`;
    return http.call({ method: 'GET', path, headers, ...call });
  }

  return {
    name: `consul at ${http.hosts}`,
    pauseMs,
    lostEntryAdvice: `unless it was removed on purpose, ${nodeReadAdvice}`,
    whyIncomplete: () => (isFiltered ? nodeReadAdvice : undefined),
    announcer: {
      async announce(signal) {
        const registered = await registeredEndpoint(signal);
        if (registered === undefined) await register(signal);
        else if (registered !== endpoint) return registered;
        else {
          const path = `/v1/agent/check/pass/${encodeURIComponent('service:')}${serviceId}`;
          // The agent may have removed the instance since the last request.
          if (!(await change(path, signal))) await register(signal);
        }
        return endpoint;
      },
      async withdraw(signal) {
        if ((await registeredEndpoint(signal)) !== endpoint) return;
        await change(`/v1/agent/service/deregister/${serviceId}`, signal);
      },
    },
    list: (signal) =>
      queryInstances({
        signal,
        read(answer) {
          index = indexOf(answer);
          isFiltered = answer.headers['x-consul-results-filtered-by-acls'] === 'true';
          return listOf(JSON.parse(answer.text)).filter(isAlive).map(nodeOf).sort(byEndpoint);
        },
      }),
    // At least 1: with 0 every query would return at once.
    awaitChange: (signal) =>
      queryInstances(
        { signal, isWatch: true, read: () => {} },
        `?index=${Math.max(1, index)}&wait=60s`,
      ),
    close: () => http.close(),
  };
}

function basicOf({ name, password }: RegistryUser): string {
  return `Basic ${Buffer.from(`${name}:${password}`).toString('base64')}`;
}

/**
 * Consul's own filter `passing` would also drop an instance for any check of its host, such as one
 * of the disk. Only maintenance counts, and a dead agent, which never lets its TTL checks expire.
 */
const hostChecks: readonly unknown[] = ['_node_maintenance', 'serfHealth'];

function isAlive(instance: unknown): boolean {
  return listOf(fieldOf(instance, 'Checks')).every((check) => {
    const isRelevant =
      fieldOf(check, 'ServiceID') || hostChecks.includes(fieldOf(check, 'CheckID'));
    return !isRelevant || fieldOf(check, 'Status') !== 'critical';
  });
}

function nodeOf(instance: unknown): DiscoveredNode {
  const meta = fieldOf(instance, 'Service', 'Meta');
  return { nodeId: textOf(fieldOf(meta, 'nodeId')), endpoint: textOf(fieldOf(meta, 'endpoint')) };
}

/** Sorts the instances, so that two agents with the same id always come in the same order. */
function byEndpoint(a: DiscoveredNode, b: DiscoveredNode): number {
  if (a.endpoint === b.endpoint) return 0;
  return a.endpoint < b.endpoint ? -1 : 1;
}

function indexOf({ headers }: HttpAnswer): number {
  const index = Number(headers['x-consul-index'] ?? 0);
  return Number.isSafeInteger(index) ? index : 0;
}
