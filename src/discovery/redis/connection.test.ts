// What a failed connection to Redis says.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RedisBinding } from './client.ts';
import { redisConnection } from './connection.ts';

test('a closed socket gets advice about TLS only until the server has answered', async () => {
  let isClosing = true;
  const client = {
    on() {},
    async connect() {},
    async sendCommand() {
      if (isClosing) throw new Error('Socket closed unexpectedly');
    },
  };
  const binding = { createClient: () => client } as unknown as RedisBinding;
  const servers = { urls: [new URL('redis://127.0.0.1:1')], timeoutMs: 1_000, aclRules: '' };
  const connection = redisConnection(binding, servers);
  const ping = () => connection.sendCommand(['PING'], new AbortController().signal);
  await assert.rejects(ping(), /where it speaks TLS/);
  isClosing = false;
  await ping();
  isClosing = true;
  await assert.rejects(ping(), /Socket closed unexpectedly$/);
});
