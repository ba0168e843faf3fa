// Redis as a registry. Every node has one key with its endpoint and a time to live. A set of the
// node ids avoids a search through all keys. Each step is one script, which Redis runs atomically.

import { invalidOption } from '../base/errors.ts';
import { settingsOf } from '../base/option-table.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import { importRedis, type RedisBinding } from './redis/client.ts';
import { redisConnection } from './redis/connection.ts';
import { entriesMax } from './registry/known-nodes.ts';
import { type RedisDiscoveryOptions, redisOptionTable, urlsOf } from './registry/options.ts';
import type { RegistryParts } from './registry/registry.ts';
import { type Registry, registryDiscovery } from './registry/registry.ts';

export type { RedisDiscoveryOptions };

/**
 * Finds nodes through Redis (6 or newer) with the package `redis`.
 *
 * @throws INVALID_OPTION at once; MISSING_DEPENDENCY at `open`, when the package is not installed
 */
export function redisDiscovery(options: RedisDiscoveryOptions): Discovery {
  const { url, pollMs, ...settings } = settingsOf(redisOptionTable, options);
  const urls = urlsOf(url);
  if (!urls.every(({ pathname }) => /^(?:\/\d*)?$/.test(pathname))) {
    throw invalidOption('url', 'is not valid: the path is the number of a database');
  }
  return registryDiscovery({
    ...settings,
    async connect(context) {
      return redisRegistry(await importRedis(), { urls, settings, context }, pollMs);
    },
  });
}

/** The commands that the node's user needs. */
const redisCommands = '+eval +get +set +del +sadd +srem +srandmember +getrange';

/** The longest text that is read from the registry, in bytes. */
const textBytesMax = 512;

/** Does not change an entry with another endpoint. Returns the endpoint in the entry. */
const announceScript = `
local holder = redis.call('get', KEYS[2])
if holder and holder ~= ARGV[2] then return string.sub(holder, 1, ${textBytesMax}) end
redis.call('set', KEYS[2], ARGV[2], 'PX', ARGV[3])
redis.call('sadd', KEYS[1], ARGV[1])
return ARGV[2]`;

const withdrawScript = `
if redis.call('get', KEYS[2]) ~= ARGV[2] then return 0 end
redis.call('del', KEYS[2])
return redis.call('srem', KEYS[1], ARGV[1])`;

/**
 * Returns ids and endpoints alternately. Removes ids with expired keys from the set, if Redis
 * accepts writes.
 */
const listScript = `
local found = {}
for _, id in ipairs(redis.call('srandmember', KEYS[1], ARGV[2])) do
  local endpoint = redis.pcall('getrange', ARGV[1] .. id, 0, ${textBytesMax - 1})
  if endpoint == '' then
    redis.pcall('srem', KEYS[1], id)
  else
    found[#found + 1] = string.sub(id, 1, ${textBytesMax})
    found[#found + 1] = type(endpoint) == 'string' and endpoint or ''
  end
end
return found`;

function redisRegistry(binding: RedisBinding, parts: RegistryParts, pollMs: number): Registry {
  const { urls, settings, context } = parts;
  const { nodeId, endpoint } = context.self;
  // The braces keep all our keys on one server of a Redis cluster.
  const prefix = `kommander:{${settings.cluster}}:`;
  const keys = [`${prefix}nodes`, `${prefix}node:${nodeId}`];
  const connection = redisConnection(binding, {
    urls,
    timeoutMs: settings.timeoutMs,
    aclRules: `${redisCommands} ~${prefix}*`,
  });

  return {
    name: `redis at ${connection.hosts}`,
    pauseMs: pollMs,
    announcer: {
      async announce(signal) {
        const values = [nodeId, endpoint, String(settings.ttlMs)];
        return String(
          await connection.sendCommand(['EVAL', announceScript, '2', ...keys, ...values], signal),
        );
      },
      async withdraw(signal) {
        await connection.sendCommand(
          ['EVAL', withdrawScript, '2', ...keys, nodeId, endpoint],
          signal,
        );
      },
    },
    async list(signal) {
      const values = [`${prefix}node:`, String(entriesMax + 1)];
      return nodesOf(
        await connection.sendCommand(
          ['EVAL', listScript, '1', `${prefix}nodes`, ...values],
          signal,
        ),
      );
    },
    close: () => connection.close(),
  };
}

function nodesOf(reply: unknown): DiscoveredNode[] {
  const texts = Array.isArray(reply) ? reply.map(String) : [];
  const nodes: DiscoveredNode[] = [];
  for (let at = 0; at + 1 < texts.length; at += 2) {
    nodes.push({ nodeId: texts[at] ?? '', endpoint: texts[at + 1] ?? '' });
  }
  return nodes;
}
