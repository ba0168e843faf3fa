// etcd as a registry, over the JSON gateway of its version 3 API. Every node has one key with its
// endpoint, bound to a lease that it keeps alive. A watch reports changes.

import { settingsOf } from '../base/option-table.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import type { Endpoint } from '../ports/transport.ts';
import {
  fieldOf,
  type HttpCall,
  type HttpCaller,
  httpCaller,
  listOf,
  textOf,
} from './registry/http-caller.ts';
import { entriesMax } from './registry/known-nodes.ts';
import {
  type EtcdDiscoveryOptions,
  etcdOptionTable,
  firstUserOf,
  type RegistryUser,
  urlsOf,
} from './registry/options.ts';
import type { Advice } from './registry/refusals.ts';
import type { RegistryParts } from './registry/registry.ts';
import { type Registry, registryDiscovery } from './registry/registry.ts';

export type { EtcdDiscoveryOptions };

/**
 * Finds nodes through etcd (3.4 or newer).
 *
 * @throws INVALID_OPTION
 */
export function etcdDiscovery(options: EtcdDiscoveryOptions): Discovery {
  const { url, ...settings } = settingsOf(etcdOptionTable, options);
  const urls = urlsOf(url);
  return registryDiscovery({
    ...settings,
    connect: async (context) => etcdRegistry({ urls, settings, context }),
  });
}

/** Combines changes that follow each other quickly. */
const pauseMs = 200;

/** Advice for the errors of etcd. */
const advice: readonly Advice[] = [
  // This comes with 404 too.
  [/requested lease not found/, 'the lease has expired, and another one is requested'],
  [
    /^404/,
    'its JSON gateway is off: write "enable-grpc-gateway: true" into its configuration file, where etcd 3.4 needs it, or take the URL of its client port',
  ],
  [/user name is empty/, 'it requires a user: write the URL as http://USER:PASSWORD@HOST:PORT'],
  [/authentication failed/, 'the user or the password of the URL is wrong'],
  [/invalid auth token/, 'it is asked for another one'],
  [/permission denied/, 'the user needs a role with readwrite on the keys of the cluster'],
  [/not supported for learner/, 'this member is a learner: name members that vote'],
  [/no leader/, 'more than half of its members must run and reach each other'],
  [/database space exceeded/, 'it is full: compact and defragment it, then "etcdctl alarm disarm"'],
];

function etcdRegistry({ urls, settings, context }: RegistryParts): Registry {
  const { nodeId, endpoint } = context.self;
  const http = httpCaller({ urls, advice });
  const name = `etcd at ${http.hosts}`;
  const ask = authenticated(http, firstUserOf(urls));
  const prefix = `kommander/${settings.cluster}/`;
  const key = base64(`${prefix}${nodeId}`);
  // The first key after all those with the prefix: "0" follows "/".
  const range = { key: base64(prefix), range_end: base64(`kommander/${settings.cluster}0`) };
  let leaseId: string | undefined;
  /** The revision of the last list, after which the watch begins. */
  let revision = 0;

  /** Keeps the lease alive, or requests a new one when it has expired. */
  async function lease(signal: AbortSignal): Promise<string> {
    if (leaseId !== undefined) {
      const keepAliveAnswer = await ask({
        path: '/v3/lease/keepalive',
        body: { ID: leaseId },
        signal,
        lines: 1,
      });
      if (numberOf(fieldOf(keepAliveAnswer, 'result', 'TTL')) > 0) return leaseId;
      leaseId = undefined;
    }
    const body = { TTL: String(Math.ceil(settings.ttlMs / 1_000)) };
    const granted = textOf(fieldOf(await ask({ path: '/v3/lease/grant', body, signal }), 'ID'));
    if (granted === '') throw new Error(`${name} granted no lease`);
    leaseId = granted;
    return granted;
  }

  async function announce(signal: AbortSignal): Promise<Endpoint> {
    const ownLeaseId = await lease(signal);
    const [entry] = listOf(
      fieldOf(await ask({ path: '/v3/kv/range', body: { key }, signal }), 'kvs'),
    );
    const registeredEndpoint = textFrom(fieldOf(entry, 'value'));
    if (entry !== undefined && registeredEndpoint !== endpoint) return registeredEndpoint;
    if (fieldOf(entry, 'lease') === ownLeaseId) return endpoint;
    // Write only if the key is unchanged since it was read. A missing key has revision 0.
    const written = await ask({
      path: '/v3/kv/txn',
      body: {
        compare: [
          {
            key,
            target: 'MOD',
            result: 'EQUAL',
            mod_revision: textOf(fieldOf(entry, 'mod_revision')) || '0',
          },
        ],
        success: [{ request_put: { key, value: base64(endpoint), lease: ownLeaseId } }],
      },
      signal,
    });
    if (fieldOf(written, 'succeeded') === true) return endpoint;
    throw new Error(`${name}: the entry of ${nodeId} was changed at the same time`);
  }

  return {
    name,
    pauseMs,
    announcer: {
      announce,
      async withdraw(signal) {
        if (leaseId === undefined) return;
        // Revoking the lease removes exactly this node's key.
        await ask({
          path: '/v3/lease/revoke',
          body: { ID: leaseId },
          signal,
          // A lease that has expired has taken the key with it.
          isAnswer: ({ text }) => text.includes('requested lease not found'),
        });
      },
    },
    async list(signal) {
      const body = { ...range, limit: String(entriesMax + 1) };
      const answer = await ask({ path: '/v3/kv/range', body, signal });
      revision = numberOf(fieldOf(answer, 'header', 'revision'));
      return listOf(fieldOf(answer, 'kvs')).map(
        (entry): DiscoveredNode => ({
          nodeId: textFrom(fieldOf(entry, 'key')).slice(prefix.length),
          endpoint: textFrom(fieldOf(entry, 'value')),
        }),
      );
    },
    async awaitChange(signal) {
      // The first line confirms the watch. The second one reports a change or the end of the watch.
      const create = { ...range, start_revision: String(revision + 1) };
      await ask({
        path: '/v3/watch',
        body: { create_request: create },
        signal,
        lines: 2,
        isWatch: true,
      });
    },
    close: () => http.close(),
  };
}

interface EtcdCall extends Pick<HttpCall<unknown>, 'isAnswer'> {
  readonly path: string;
  readonly body: unknown;
  readonly signal: AbortSignal;
  /** For a streamed answer: the number of lines to read. The last one is used. */
  readonly lines?: number;
  readonly isWatch?: boolean;
}

/**
 * Errors after which a new token is needed: it has expired, the users have changed, or
 * authentication was enabled.
 */
const staleToken = /invalid auth token|revision of auth store is old|user name is empty/;

/**
 * Makes calls with a token when the URL has a user, and requests a new token when it is rejected.
 */
function authenticated(
  http: HttpCaller,
  user: RegistryUser | undefined,
): (call: EtcdCall) => Promise<unknown> {
  /** The token is empty if etcd has authentication switched off. */
  let token: string | undefined;

  function post({ lines, ...call }: EtcdCall) {
    return http.call({
      ...call,
      method: 'POST',
      // With this header etcd fails at once when it has no leader, instead of after 7 seconds.
      headers: { 'grpc-metadata-hasleader': 'true', ...(token && { authorization: token }) },
      ...(lines !== undefined && { isComplete: (text) => text.split('\n').length > lines }),
      read: ({ text }): unknown => JSON.parse(text.split('\n')[(lines ?? 1) - 1] ?? ''),
    });
  }

  async function call(request: EtcdCall, isRetry = false): Promise<unknown> {
    if (user !== undefined && token === undefined) {
      const granted = await post({
        path: '/v3/auth/authenticate',
        body: user,
        signal: request.signal,
        isAnswer: ({ text }) => text.includes('authentication is not enabled'),
      });
      token = textOf(fieldOf(granted, 'token'));
    }
    try {
      return await post(request);
    } catch (error) {
      if (user === undefined || !staleToken.test(String(error))) throw error;
      token = undefined;
      if (isRetry) throw error;
      return call(request, true);
    }
  }

  return (request) => call(request);
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64');
}

/** The text of a base64 field, cut to the longest text that an entry can have. */
function textFrom(field: unknown): string {
  return Buffer.from(textOf(field).slice(0, 1_024), 'base64').toString();
}

/** The gateway writes 64-bit numbers as text, and omits zeros. */
function numberOf(field: unknown): number {
  return Number(textOf(field) || 0);
}
