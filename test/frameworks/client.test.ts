// The client on the server of a framework.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { createClient, createServiceClient } from '../../src/client/with-recipes.ts';
import { command, defineMachine, query } from '../../src/index.ts';

const machine = defineMachine({
  initial: () => ({}),
  commands: { add: command({ public: true }, () => {}) },
  queries: { all: query({ public: true }, () => 1) },
});
type Notes = typeof machine;

const urls = ['http://127.0.0.1:7101'];

test('during server-side rendering, a client with a path has stores without answers, and no calls', async () => {
  const notes = createServiceClient({ urls: ['/kommander'] }).service<Notes>('notes');
  const store = notes.all.follow();
  const first = store.getSnapshot();
  const end = store.subscribe(() => {});
  const refusal = { code: 'INVALID_OPTION', message: /only in a web page/ };
  await assert.rejects(notes.add(), refusal);
  await assert.rejects(notes.all.live().next(), refusal);
  await assert.rejects(createClient({ urls: ['/kommander'] }).get('a'), refusal);
  assert.equal(store.getSnapshot(), first);
  end();
  assert.throws(() => createClient({ urls: ['/kommander?a'] }), { code: 'INVALID_OPTION' });
});

test("no request may be cached, and Next.js's end of a prerendering passes at once", async () => {
  const modes: unknown[] = [];
  const digest = 'DYNAMIC_SERVER_USAGE';
  const fetch = async (_: string, init: object): Promise<Response> => {
    modes.push(Reflect.get(init, 'cache'));
    throw Object.assign(new Error('this page is dynamic'), { digest });
  };
  const client = createClient({ urls, fetch, timeoutMs: 500 });
  await assert.rejects(client.service<Notes>('notes').all(), { digest, mayHaveCommitted: false });
  await assert.rejects(client.get('a'), { digest });
  assert.deepEqual(modes, ['no-store', 'no-store']);
});

test('a handle seems to have none of the hooks that frameworks look for', () => {
  const notes = createServiceClient({ urls }).service<Notes>('notes');
  const hooks = ['onModuleInit', 'onApplicationShutdown', 'ngOnDestroy', 'asymmetricMatch'];
  assert.deepEqual(
    hooks.filter((name) => Reflect.get(notes, name) !== undefined),
    [],
  );
  assert.equal(typeof Reflect.get(notes, 'onPayment'), 'function');
});

test('a handle can decorate Fastify (slow)', () => {
  const notes = createServiceClient({ urls }).service<Notes>('notes');
  const fastify = createRequire(import.meta.url)('fastify') as () => {
    decorate(name: string, value: unknown): object;
  };
  assert.ok(Reflect.get(fastify().decorate('notes', notes), 'notes') === notes);
});

test('a query that is called getter can still be called', async () => {
  const handle = createServiceClient({ urls }).service('notes') as object as {
    getter(input: unknown, options: object): Promise<unknown>;
  };
  await assert.rejects(handle.getter(undefined, { timeoutMs: -1 }), { code: 'INVALID_OPTION' });
});
