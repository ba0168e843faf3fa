// Who the caller of a service is: ids in tokens, signed tokens, and the id on its way to a command.

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, test } from 'node:test';
import { signedLimits } from '../../../src/client/protocol/signed-tokens.ts';
import { createToken, type TokenOptions } from '../../../src/client/with-recipes.ts';
import { parseTokens } from '../../../src/http/token-lines.ts';
import { command, defineMachine } from '../../../src/index.ts';
import { assertError } from '../../server/http/support.ts';
import { shop } from './shop.ts';
import { fullToken, namedToken, openPorts, prefixToken } from './support.ts';

const guests = defineMachine({
  initial: () => ({ count: 0 }),
  commands: {
    enter: command({ public: true }, (state, _, { caller }) => `${caller} ${++state.count}`),
  },
  authorize: ({ caller }) => caller !== 'mallory',
});
const ports = await openPorts({ machines: { shop, guests } });
after(() => ports.close());
const denied = { code: 'PERMISSION_DENIED' };

async function signed(options: Partial<TokenOptions>): Promise<{ readonly token: string }> {
  return { token: await createToken({ signWith: fullToken, service: 'shop', ...options }) };
}

/** As a library of another language would make it. */
function jwt(claims: object, key = fullToken): string {
  const parts = [{ typ: 'JWT', alg: 'HS256' }, claims].map((part) =>
    Buffer.from(JSON.stringify(part)).toString('base64url'),
  );
  return `${parts.join('.')}.${createHmac('sha256', key).update(parts.join('.')).digest('base64url')}`;
}

test('a signed token reaches its keys of its service, and nothing else', async () => {
  const options = await signed({ read: ['hamlet'], write: ['lear'] });
  const client = ports.client(options);
  const service = client.service<typeof shop>('shop');
  assert.equal(await service.offer({ show: 'lear', seats: 1 }), 1);
  assert.deepEqual(await Promise.all([service.free('hamlet'), service.free('lear')]), [0, 1]);
  await assert.rejects(service.free('hamlet2'), denied);
  await assert.rejects(service.offer({ show: 'hamlet', seats: 1 }), denied);
  await assert.rejects(service.total(), denied);
  await assert.rejects(client.service<typeof guests>('guests').enter(), denied);
  await assert.rejects(client.status(), { ...denied, details: { reason: 'service-only' } });
});

test('a signed token is refused with a wrong key, wrong claims, or after its time', async () => {
  const nowSeconds = Date.now() / 1_000;
  const claims = { service: 'shop', read: '*', exp: nowSeconds + 3_600, iat: nowSeconds };
  const post = (token: string): Promise<Response> =>
    ports.post('/v1/services/shop/free', '"a"', { authorization: `Bearer ${token}` });
  assert.equal(await (await post(jwt(claims))).json(), 0);
  for (const [token, reason] of [
    [jwt(claims, prefixToken), 'wrong-token'],
    [jwt(claims, jwt(claims)), 'wrong-token'],
    [jwt(claims).replace(/[^.]+$/, ''), 'wrong-token'],
    [jwt({ ...claims, exp: nowSeconds - 1 }), 'expired-token'],
    [jwt({ ...claims, exp: undefined }), 'wrong-claims'],
    [jwt({ ...claims, exp: nowSeconds + signedLimits.ttlMsMax / 500 }), 'wrong-claims'],
    [jwt({ ...claims, nbf: claims.exp }), 'wrong-claims'],
    [jwt({ ...claims, read: 'a' }), 'wrong-claims'],
    [jwt({ ...claims, read: Array(signedLimits.keysMax + 1).fill('a') }), 'wrong-claims'],
  ] as const) {
    const response = await post(token);
    assert.match(response.headers.get('www-authenticate') ?? '', /invalid_token/);
    assert.deepEqual((await assertError(response, 401, 'NOT_AUTHENTICATED')).details, { reason });
  }
});

test('createToken refuses what could only be a mistake', async () => {
  const read = ['a'];
  for (const options of [{}, { read: 'a' }, { read, signWith: 'short' }, { read, ttl: 1 }])
    await assert.rejects(signed(options as object), { code: 'INVALID_OPTION' });
  await assert.rejects(signed({ read: ['*'] }), { code: 'INVALID_OPTION', message: /read: '\*'/ });
  const lesser = ports.client(await signed({ read, signWith: prefixToken }));
  await assert.rejects(lesser.service<typeof shop>('shop').free('a'), /signer .* full access/);
});

test('the id in a token reaches the hook and the command, also in a group', async () => {
  const as = async (id?: string) =>
    ports
      .client(await signed({ service: 'guests', write: '*', id }))
      .service<typeof guests>('guests');
  const [ann, bob] = [await as('ann'), await as('bob')];
  const once = { idempotencyKey: 'k' };
  assert.deepEqual(
    [
      await ann.enter(undefined, once),
      await bob.enter(undefined, once),
      await ann.enter(undefined, once),
    ],
    ['ann 1', 'bob 2', 'ann 1'],
  );
  assert.deepEqual(
    await Promise.all([ann.enter(), ann.enter(), ann.enter()]).then((all) => all.sort()),
    ['ann 3', 'ann 4', 'ann 5'],
  );
  await assert.rejects((await as('mallory')).enter(), denied);
  assert.equal(await (await as()).enter(), 'undefined 6');
  const named = ports.client({ token: namedToken }).service<typeof guests>('guests');
  assert.equal(await named.enter(), 'back office 7');
  const local = ports.nodes[0]?.service(guests);
  assert.equal(await local?.enter(undefined, { caller: 'eve' }), 'eve 8');
  await assert.rejects(async () => local?.enter(undefined, { caller: '' }), {
    code: 'INVALID_ARGUMENT',
  });
  assert.equal(ports.events.filter(({ name }) => name === 'option-unknown').length, 0);
});

test('a line of tokens has at most one id, which is not empty', () => {
  for (const lines of ['T id=', 'T id=a id=b', 'T id=a\nT id=b'])
    assert.throws(() => parseTokens(lines.replaceAll('T', fullToken), 'file'), {
      code: 'INVALID_OPTION',
    });
});

test('the function for the token may be asynchronous, within the limits of its call', async () => {
  const { token } = await signed({ write: '*' });
  const of = (token: () => Promise<string>) => ports.client({ token }).service<typeof shop>('shop');
  const { offer, free } = of(async () => token);
  const one = () => offer({ show: 'async', seats: 1 });
  await one();
  await Promise.all([one(), one(), one()]);
  assert.equal(await free('async'), 4);
  const unsent = { code: 'TRANSPORT_FAILED', mayHaveCommitted: false };
  await assert.rejects(of(() => Promise.reject(new Error('offline'))).free('a'), unsent);
  await assert.rejects(of(async () => 'a b').free('a'), { code: 'INVALID_OPTION' });
  const silent = of(() => new Promise(() => {}));
  await assert.rejects(silent.free('a', { timeoutMs: 1 }), unsent);
  await assert.rejects(silent.free('a', { signal: AbortSignal.abort() }), { code: 'ABORTED' });
});

test('a live query goes on with a new token when the old one expires', async (t) => {
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
  let count = 0;
  const token = async (): Promise<string> => {
    if (++count === 2) throw new Error('offline');
    return (await signed({ read: ['renewed'], ttlMs: 1_000 })).token;
  };
  const live = ports.client({ token }).service<typeof shop>('shop').free.live('renewed');
  t.after(() => live.return());
  assert.equal((await live.next()).value, 0);
  t.mock.timers.tick(2_001);
  await ports.nodes[0]?.service(shop).offer({ show: 'renewed', seats: 1 });
  assert.equal((await live.next()).value, 1);
  assert.ok(count >= 3);
});
