// One connection to Redis for all requests: the choice of the server, the change to another one,
// and advice for errors. In a Redis cluster it connects to the server that has our keys, which are
// all in one slot.

import { isIP } from 'node:net';
import { messageOf } from '../../base/thrown.ts';
import { passwordsOf } from '../registry/options.ts';
import {
  type Advice,
  adviceFor,
  connectionProblem,
  withAdvice,
  withoutSecrets,
} from '../registry/refusals.ts';
import type { RedisBinding, RedisClient } from './client.ts';

export interface RedisConnection {
  /** The addresses, for messages. */
  readonly hosts: string;
  /** Rejects with an error that names the server, its answer, and what to do. */
  sendCommand(command: readonly string[], signal: AbortSignal): Promise<unknown>;
  close(): void;
}

export interface RedisServers {
  /** At least one; the next one is tried when one fails or refuses. */
  readonly urls: readonly URL[];
  /** Milliseconds after which a request counts as failed. */
  readonly timeoutMs: number;
  /** The permissions that the user needs, in the format of `ACL SETUSER`. */
  readonly aclRules: string;
}

/**
 * The highest number of connections for one request: keys can move, and other requests can change
 * the server too.
 */
const connectionsPerRequestMax = 5;

interface Connection {
  readonly url: URL;
  readonly client: RedisClient;
  /** Resolves when the connection is ready. */
  readonly ready: Promise<unknown>;
  /**
   * Rejects each pending request, because the client waits for ever if the server is not a Redis.
   * A race against one promise of the connection would retain every answer.
   */
  readonly rejecters: Set<(error: unknown) => void>;
  /** The socket is connected, but the connection is not ready yet. */
  isConnected: boolean;
  /** The connection has ended, for example because Redis closed it. */
  isBroken: boolean;
  /** We have abandoned the connection: it is closed, or will be once it is established. */
  isAbandoned: boolean;
}

/** Does not connect yet. */
export function redisConnection(binding: RedisBinding, servers: RedisServers): RedisConnection {
  const { urls } = servers;
  const secrets = passwordsOf(urls);
  const advice = adviceOf(servers.aclRules);
  let urlIndex = 0;
  const answeredUrls = new WeakSet<URL>();
  let connection: Connection | undefined;

  /** Sends the next request to another server, unless another request has switched already. */
  function switchServer(used: Connection, movedTo?: URL): void {
    if (connection === used) {
      if (movedTo === undefined) urlIndex = (urlIndex + 1) % urls.length;
      connection = movedTo && connect(binding, movedTo, servers.timeoutMs);
    }
    abandonConnection(used);
  }

  function problemOf(error: unknown, { url }: Connection): Error {
    // Redis repeats an unknown command with the beginning of its arguments.
    const rawProblem = connectionProblem(error, answeredUrls.has(url)).replace(
      /,? with args beginning.*/s,
      '',
    );
    const problem = withoutSecrets(rawProblem, secrets);
    const isSilent = url.protocol === 'rediss:' && /timeout/i.test(problem);
    const tlsAdvice = isSilent ? 'where it does not speak TLS, write redis://' : undefined;
    return new Error(
      `${url.host}: ${withAdvice(problem, tlsAdvice ?? adviceFor(advice, problem))}`,
    );
  }

  return {
    hosts: urls.map(({ host }) => host).join(', '),
    async sendCommand(command, signal) {
      for (let count = 1; ; count += 1) {
        if (connection?.isBroken === true) abandonConnection(connection);
        if (connection?.isBroken !== false) {
          connection = connect(binding, urls[urlIndex] as URL, servers.timeoutMs);
        }
        const used = connection;
        const giveUp = (): void => switchServer(used);
        signal.addEventListener('abort', giveUp);
        const { promise: failure, reject } = Promise.withResolvers<never>();
        used.rejecters.add(reject);
        try {
          const answer = await Promise.race([answerOf(used, command), failure]);
          answeredUrls.add(used.url);
          return answer;
        } catch (error) {
          // Retry after a redirect, or if another request has abandoned this shared connection.
          const wasAbandoned = used.isAbandoned && !signal.aborted;
          const movedTo = redirectTargetOf(error, used.url);
          switchServer(used, movedTo);
          const isLastAttempt = count === connectionsPerRequestMax;
          if (isLastAttempt || (movedTo === undefined && !wasAbandoned))
            throw problemOf(error, used);
        } finally {
          used.rejecters.delete(reject);
          signal.removeEventListener('abort', giveUp);
        }
      }
    },
    close() {
      if (connection !== undefined) abandonConnection(connection);
      connection = undefined;
    },
  };
}

async function answerOf({ ready, client }: Connection, command: readonly string[]) {
  await ready;
  return client.sendCommand(command).catch(async (error: unknown) => {
    if (!/unknown command/.test(messageOf(error))) throw error;
    const role = await client.sendCommand(['ROLE']).catch(() => undefined);
    throw Array.isArray(role) && role[0] === 'sentinel' ? new Error('it is a Sentinel') : error;
  });
}

function connect(binding: RedisBinding, url: URL, timeoutMs: number): Connection {
  const host = url.hostname.replace(/^\[(.*)\]$/, '$1');
  const client = binding.createClient({
    url: url.href,
    // The protocol version that proxies support too.
    RESP: 2,
    socket: {
      reconnectStrategy: false,
      // This timeout comes before that of the request, because its error says more.
      connectTimeout: Math.ceil(0.8 * timeoutMs),
      ...(isIP(host) === 0 && { servername: host }),
    },
    disableClientInfo: true,
    disableOfflineQueue: true,
    // The queue holds one announcement, one list, and requests that have timed out.
    commandsQueueMaxLength: 16,
  });
  client.on('error', (error) => {
    connection.isBroken = true;
    for (const reject of connection.rejecters) reject(error);
  });
  const connection: Connection = {
    url,
    client,
    ready: client.connect(),
    rejecters: new Set(),
    isConnected: false,
    isBroken: false,
    isAbandoned: false,
  };
  connection.ready.catch(() => {});
  client.on('connect', () => {
    connection.isConnected = true;
    if (connection.isAbandoned) abandonConnection(connection);
  });
  return connection;
}

/**
 * Closes a connection. If it is not established yet, waits until it is: otherwise the client would
 * leak its socket.
 */
function abandonConnection(connection: Connection): void {
  connection.isAbandoned = true;
  if (connection.isConnected && connection.client.isOpen) connection.client.destroy();
}

/**
 * The server of a Redis cluster that has the keys: `MOVED slot host:port`, where the host is empty
 * if it is that of the answering server.
 */
function redirectTargetOf(error: unknown, from: URL): URL | undefined {
  const [, host = '', port = ''] = /^MOVED \d+ ([^ ]*):(\d+)$/.exec(messageOf(error)) ?? [];
  if (port === '' || host === '?') return undefined;
  const url = new URL(from);
  if (host !== '') url.hostname = isIP(host) === 6 ? `[${host}]` : host;
  url.port = port;
  return url;
}

/** Advice for errors. */
function adviceOf(rights: string): readonly Advice[] {
  return [
    [/^NOAUTH/, 'it wants a password: write the URL as redis://USER:PASSWORD@HOST:PORT'],
    [/^WRONGPASS/, 'the user or the password of the URL is wrong, or the user is off'],
    [/without any password configured/, 'it has no password: take it out of the URL'],
    [
      /^NOPERM|can't run this command|can't access|ACL failure/,
      `the user lacks rights: ACL SETUSER … ${rights}`,
    ],
    [/READONLY/, 'it is a replica, where nodes cannot announce themselves: name the master'],
    [/^LOADING/, 'it still reads its data'],
    [/^MASTERDOWN/, 'it is a replica that has lost its master: name the master'],
    [/MISCONF/, 'it cannot write to its disk, and takes nothing until it can: its log says why'],
    [/OOM/, 'its memory is full: raise maxmemory, or remove what it need not keep'],
    [/NOREPLICAS/, 'too few of its replicas are there'],
    [/^CLUSTERDOWN/, 'a part of the Redis cluster is missing'],
    [/^(?:MOVED|ASK|TRYAGAIN)/, 'the keys are being moved to another server'],
    [/max number of clients/, 'it is full: raise maxclients'],
    [
      /DB index|SELECT is not allowed/,
      'the number behind the host of the URL is no database there',
    ],
    [/^DENIED/, 'it accepts no connections from other hosts until it has a password'],
    [/^WRONGTYPE/, 'another program uses the keys: choose another cluster name'],
    [/is a Sentinel/, 'it stores nothing: list the URLs of the master and its replicas instead'],
    [
      /unknown command .select/i,
      'it has no databases, like a Sentinel or a proxy: name the master',
    ],
    [/unknown command/, 'scripts (EVAL) are switched off there, or it is a proxy without them'],
    [/Unknown RESP type/, 'no Redis answers there'],
  ];
}
