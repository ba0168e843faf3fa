// A call that no key could permit is refused before its schema runs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as v from 'valibot';
import { createToken } from '../../../src/client/with-recipes.ts';
import { command, defineMachine, openNode, query } from '../../../src/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

test('a schema runs only for a token that some key would admit (slow)', async (t) => {
  let hasRun = false;
  const input = v.pipe(
    v.string(),
    v.check(() => (hasRun = true)),
  );
  const keyed = { input, key: (key: string) => key, public: true };
  const shop = defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: { put: command(keyed, () => 1) },
    queries: { get: query(keyed, () => 1) },
  });
  const whole = defineMachine({
    initial: () => ({}),
    commands: { put: command({ input, public: true }, () => 1) },
  });
  const signWith = '5f0c1d7e9a3b48c6a2e4d8f1b7c903655f0c1d7e';
  await using node = await openNode({
    data: temporaryDirectory(t),
    machines: { shop, whole },
    http: { listen: '127.0.0.1:0', tokens: [signWith] },
    logger() {},
  });
  for (const [path, claims, expected] of [
    ['shop/put', { service: 'shop', write: ['k'] }, [200, true]],
    ['shop/get', { service: 'shop', write: ['k'] }, [200, true]],
    ['shop/get', { service: 'shop', read: ['k'] }, [200, true]],
    ['whole/put', { service: 'whole', write: '*' }, [200, true]],
    ['shop/put', { service: 'shop', write: ['other'] }, [403, true]],
    ['shop/put', { service: 'shop', read: '*' }, [403, false]],
    ['shop/put', { service: 'whole', write: '*' }, [403, false]],
    ['whole/put', { service: 'whole', write: ['k'] }, [403, false]],
  ] as const) {
    hasRun = false;
    const authorization = `Bearer ${await createToken({ signWith, ...claims })}`;
    const headers = { authorization, 'content-type': 'application/json' };
    const answer = await fetch(`${node.http?.url}/v1/services/${path}`, {
      method: 'POST',
      headers,
      body: '"k"',
    });
    assert.deepEqual([answer.status, hasRun], expected, `${path}: ${await answer.text()}`);
  }
});
