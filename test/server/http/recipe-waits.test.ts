// Waits for jobs and locks in virtual time: how many requests they cost a client, and what becomes
// of a place in a line. The routes of a real node are called without a socket.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { createClient } from '../../../src/client/with-recipes.ts';
import { runBatch } from '../../../src/http/batch.ts';
import { fullCaller } from '../../../src/http/caller.ts';
import type { HttpContext } from '../../../src/http/group.ts';
import { openNode, systemClock } from '../../../src/index.ts';
import { callAlone, recipeOperations } from '../../../src/recipe-routes/calls.ts';
import { acquireLock } from '../../../src/recipe-routes/leases.ts';
import type { RecipeRequest, RecipeService } from '../../../src/recipe-routes/request.ts';
import { send } from '../../../src/recipes/calls/context.ts';
import { recipeMachine } from '../../../src/recipes/index.ts';
import { release } from '../../../src/recipes/leases/table.ts';
import { serveRecipes } from '../../../src/recipes/node/remote-recipes.ts';
import { wakeLimits } from '../../../src/recipes/node/waking.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { lowerLimits } from '../../support/lower-limits.ts';

/** Milliseconds for which the client asks a node to hold a query. */
const heldMs = 4_000;

test('a client that waits sends nothing until something changes, and its waits share requests (slow)', async (t) => {
  await using stage = await openStage(t);
  const { service, pass, finish } = stage;
  let requestCount = 0;
  const client = createClient({
    urls: ['http://a.invalid'],
    batch: true,
    fetch(url, init) {
      requestCount += 1;
      return answerOf(service, url, init);
    },
  });
  await using _closing = { [Symbol.asyncDispose]: () => finish(client.close()) };
  await finish(client.sequence('makes the partition ready').next());
  requestCount = 0;
  const names = Array.from({ length: 50 }, (_, at) => `idle ${at}`);
  const taking = Promise.allSettled(names.map((name) => client.queue<string>(name).take()));
  await pass(heldMs - 100);
  assert.equal(requestCount, 2, 'one request looks at all queues, and one waits for them');
  await pass(heldMs);
  assert.equal(requestCount, 3, 'one request renews all waits');

  await finish(Promise.all(names.map((name) => client.queue(name).push(name))));
  const jobs = names.map((value) => ({ status: 'fulfilled', value: { value } }));
  assert.partialDeepStrictEqual(await finish(taking), jobs);
});

test('a request that waits for a lock keeps its place past its lease (slow)', async (t) => {
  // Nothing but the time of its renewal wakes the request.
  lowerLimits(t, wakeLimits, { sweepMs: Infinity });
  await using stage = await openStage(t);
  const { service, finish } = stage;
  const first = await finish(acquire(service, { 'lease-ms': '3000' }));
  const once = { idempotencyKey: 'stays' };
  const next = await finish(acquire(service, { 'lease-ms': '1000', 'wait-ms': '60000' }, once));
  assert.equal(next.token, first.token + 1);
});

test('a request whose place in the line has ended is not told that it holds the lock (slow)', async (t) => {
  await using stage = await openStage(t);
  const { service, pass, finish } = stage;
  const { token } = await finish(acquire(service, {}));
  // No renewal is due during the wait, which would take a new place.
  const waiting = acquire(service, { 'lease-ms': '600000', 'wait-ms': '500' });
  await pass(100);
  await finish(send(service.recipes.context(), release, { name: 'lock', token: token + 1 }));
  await assert.rejects(finish(waiting), { code: 'LEASE_LOST' });
});

async function openStage(t: TestContext) {
  const { pass, finish } = steppedTime(t);
  const node = await finish(
    openNode({
      nodeId: 'a',
      listen: 'a:1',
      members: { a: 'a:1' },
      wal: memoryWal(),
      transport: memoryNetwork().transport(),
      machines: { recipes: recipeMachine },
      logger() {},
    }),
  );
  const recipes = serveRecipes(node, systemClock);
  const operations = new Map();
  const service = {
    node,
    recipes,
    sessionMs: 300_000,
    dates: { admit: () => 0 },
    waits: new Map(),
    operations,
  } as object as RecipeService;
  operations.set('recipe', recipeOperations(service));
  const close = () => finish(recipes.close().then(() => node.close()));
  return { service, pass, finish, [Symbol.asyncDispose]: close };
}

/** Time goes on in steps, with enough turns of the event loop between them for all that is due. */
function steppedTime(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'], now: Date.UTC(2027, 0) });
  const startMs = Date.now();
  t.mock.method(performance, 'now', () => Date.now() - startMs);
  async function pass(ms: number): Promise<void> {
    for (const endMs = Date.now() + ms; Date.now() < endMs; t.mock.timers.tick(20))
      for (let turn = 0; turn < 10; turn++) await nextTurn();
  }
  async function finish<Result>(call: Promise<Result>): Promise<Result> {
    const ended = Promise.allSettled([call]);
    while (!(await Promise.race([ended, nextTurn(false)]))) await pass(1);
    return await call;
  }
  return { pass, finish };
}

function contextOf({ body, signal }: RequestInit): HttpContext {
  const context: Partial<HttpContext> = {
    headers: {},
    caller: fullCaller,
    authorize: () => fullCaller,
    address: () => 'client',
    readBody: async () => Buffer.from(body as Uint8Array),
    signal: signal ?? new AbortController().signal,
    parts: { begin() {}, end() {} },
  };
  return context as HttpContext;
}

/** As `POST /v1/locks/lock/acquire`. */
function acquire(
  service: RecipeService,
  parameters: RecipeRequest['parameters'],
  once: RecipeRequest['once'] = {},
) {
  const [context, recipes] = [contextOf({}), service.recipes.context()];
  const request = { service, context, recipes, name: 'lock', parameters, once, read: {} };
  return acquireLock(request, 'owner');
}

async function answerOf(service: RecipeService, url: string, init: RequestInit) {
  const route = url.endsWith('/v1/kv') ? runBatch : callAlone;
  const answer = await route(service, contextOf(init));
  return new Response(
    'body' in answer ? (answer.body as string) : ReadableStream.from(answer.stream),
  );
}
