// The roles of EKS and ECS, through Amazon's providers. STS, the agent of the container and the
// instance metadata service are one mock on loopback, and the home directory is empty.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import http, { type IncomingMessage, type ServerResponse } from 'node:http';
import https from 'node:https';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';
import { pipeline } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { openStore } from '../../src/backup/stores/open.ts';
import { s3Store } from '../../src/backup/stores/s3.ts';
import { addressOf } from '../../src/backup/stores/s3-address.ts';
import { deadlinesMs, type Providers, roleOf } from '../../src/backup/stores/s3-roles.ts';
import { openNode } from '../../src/index.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { inCredentialsThread } from '../../src/ports/thread-pool.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { testCertificates } from '../support/certificates.ts';
import { runCommand } from '../support/command-line.ts';
import { faultyProxy, s3Bucket, serveHttp, simpleS3 } from '../support/s3-servers.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const bucket = `s3://${s3Bucket}/shop`;
const call = { signal: new AbortController().signal };

/** Replaces the variables of this process until the end of the test. */
async function mockedAmazon(t: TestContext) {
  const home = temporaryDirectory(t);
  const tokenFile = join(home, 'token');
  writeFileSync(tokenFile, 'pod-token');
  const amazon = {
    asked: [] as string[],
    signers: new Set<string>(),
    isRefusing: false,
    /** Takes the next request instead of the usual answer. */
    stall: undefined as ((response: ServerResponse) => void) | undefined,
  };
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<unknown> => {
    const form = new URLSearchParams(Buffer.concat(await request.toArray()).toString());
    const token = form.get('WebIdentityToken') ?? request.headers.authorization;
    amazon.asked.push(`${request.url} ${token}`);
    const { stall } = amazon;
    amazon.stall = undefined;
    if (stall !== undefined) return stall(response);
    const Expiration = new Date(systemClock.wallMs() + 3_600_000).toISOString();
    const keys = { AccessKeyId: 'role-id', SecretAccessKey: 'hush', Expiration };
    if (amazon.isRefusing)
      return response
        .writeHead(403)
        .end(
          '<ErrorResponse><Error><Code>AccessDenied</Code><Message>Not authorized</Message></Error></ErrorResponse>',
        );
    if (request.url === '/agent') return response.end(JSON.stringify({ ...keys, Token: 'psst' }));
    const fields = Object.entries({ ...keys, SessionToken: 'psst' })
      .map(([name, value]) => `<${name}>${value}</${name}>`)
      .join('');
    const action = 'AssumeRoleWithWebIdentity';
    return response.end(
      `<${action}Response><${action}Result><Credentials>${fields}</Credentials></${action}Result></${action}Response>`,
    );
  };
  const mock = await serveHttp((request, response) => void answer(request, response));
  const s3 = await simpleS3();
  const proxy = await faultyProxy(s3, ({ headers }) => {
    const id = /=([\w-]+)\//.exec(headers.authorization ?? '')?.[1];
    amazon.signers.add(`${id} ${String(headers['x-amz-security-token'])}`);
    return undefined;
  });
  const { env } = process;
  process.env = {
    HOME: home,
    AWS_CONFIG_FILE: join(home, 'config'),
    AWS_SHARED_CREDENTIALS_FILE: join(home, 'credentials'),
    AWS_EC2_METADATA_DISABLED: 'true',
    AWS_EC2_METADATA_SERVICE_ENDPOINT: mock.endpoint,
    AWS_ENDPOINT_URL: mock.endpoint,
    AWS_ENDPOINT_URL_STS: `${mock.endpoint}/sts`,
    AWS_ENDPOINT_URL_S3: proxy.endpoint,
  };
  t.after(async () => {
    process.env = env;
    for (const served of [mock, proxy, s3]) await served[Symbol.asyncDispose]();
  });
  const agent = { AWS_CONTAINER_CREDENTIALS_FULL_URI: `${mock.endpoint}/agent` };
  const roles = {
    'a service account of EKS': {
      AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile,
      AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/backup',
    },
    'EKS Pod Identity': { ...agent, AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: tokenFile },
    'a container agent': { ...agent, AWS_CONTAINER_AUTHORIZATION_TOKEN: 'pod-token' },
  };
  return Object.assign(amazon, { roles, home, tokenFile, answer });
}

async function readOnce(): Promise<unknown> {
  const opening = { location: bucket, access: {}, option: 'to', clock: systemClock };
  return (await openStore(opening)).store.get('a', call);
}

for (const kind of ['a service account of EKS', 'EKS Pod Identity', 'a container agent'] as const)
  test(`a node and the commands take the role of ${kind} (slow)`, async (t) => {
    const amazon = await mockedAmazon(t);
    Object.assign(process.env, amazon.roles[kind]);
    {
      const data = join(amazon.home, 'data');
      await using node = await openNode({ data, backup: { to: bucket }, logger() {} });
      await until(() => node.status().backup?.newestCutMs !== undefined, 50);
    }
    const restore = ['restore', '--data', join(amazon.home, 'then')];
    for (const words of [['backup', 'list'], ['backup', 'check'], restore]) {
      const { code, stderr } = await runCommand([...words, '--from', bucket]);
      assert.equal(code, 0, stderr);
    }
    const request = `${kind === 'a service account of EKS' ? '/sts/' : '/agent'} pod-token`;
    assert.deepEqual(amazon.asked, Array(4).fill(request), 'each asks once');
    assert.deepEqual([...amazon.signers], ['role-id psst']);
  });

test('no other source stands in for a role that is absent or refused (slow)', async (t) => {
  const amazon = await mockedAmazon(t);
  // Amazon's default chain would now read this profile, or ask the mock for the host's role.
  Object.assign(process.env, { AWS_EC2_METADATA_DISABLED: '', AWS_DEFAULTS_MODE: 'auto' });
  await assert.rejects(readOnce(), { code: 'INVALID_OPTION', message: /role of EKS or ECS/ });
  const profile = '[default]\naws_access_key_id=other\naws_secret_access_key=other\n';
  writeFileSync(join(amazon.home, 'credentials'), profile);
  amazon.isRefusing = true;
  Object.assign(process.env, ...Object.values(amazon.roles));
  await assert.rejects(readOnce(), {
    code: 'BACKUP_STORE_FAILED',
    message: /the provider of the role has failed: Not authorized/,
  });
  assert.deepEqual([amazon.asked, amazon.signers.size], [['/sts/ pod-token'], 0]);
});

test('keys come before a role, also if they are incomplete', async (t) => {
  const amazon = await mockedAmazon(t);
  Object.assign(process.env, amazon.roles['EKS Pod Identity'], { AWS_ACCESS_KEY_ID: 'own' });
  await assert.rejects(readOnce(), { message: /keys are missing or not valid/ });
  process.env.AWS_SECRET_ACCESS_KEY = 'hush';
  await readOnce();
  assert.deepEqual([amazon.asked, [...amazon.signers]], [[], ['own undefined']]);
});

// The address of ECS's agent is fixed, so these tests have a stand-in for the package.
const task = { AWS_CONTAINER_CREDENTIALS_RELATIVE_URI: '/v2/credentials/1' };
const given = { option: 'to', clock: systemClock, region: 'r' };

test('a role without the package, or without its ARN, is refused with advice', async () => {
  const absent = () => Promise.reject(new Error('not found'));
  await assert.rejects(roleOf(given, task, absent), {
    code: 'MISSING_DEPENDENCY',
    message: /RELATIVE_URI needs .*: npm install @aws-sdk\/credential-providers\./,
  });
  await assert.rejects(
    roleOf(given, task, async () => ({}) as Providers),
    { code: 'MISSING_DEPENDENCY', message: /a later version/ },
  );
  await assert.rejects(roleOf(given, { AWS_WEB_IDENTITY_TOKEN_FILE: 'token' }, absent), {
    message: /without AWS_ROLE_ARN/,
  });
  assert.equal(await roleOf(given, {}, absent), undefined);
});

test('the keys of a role are renewed before they expire, and outlast a failing agent', async () => {
  const clock = virtualClock();
  let [count, isAway] = [0, false];
  const fromHttp: Providers['fromHttp'] = (options) => async () => {
    assert.ok(Object.values(options).includes(task.AWS_CONTAINER_CREDENTIALS_RELATIVE_URI));
    count += 1;
    if (isAway) throw new Error('it is away');
    const expiration = new Date(clock.wallMs() + 3_600_000);
    return { accessKeyId: `key-${count}`, secretAccessKey: 'hush', expiration };
  };
  const load = async () => ({ fromHttp, fromWebToken: () => assert.fail() });
  const role = (await roleOf({ ...given, clock }, task, load)) ?? assert.fail();
  const keyAfter = async (minutes: number): Promise<[string, number]> => {
    await clock.run(minutes * 60_000);
    const [{ accessKeyId }] = await Promise.all([role.keys(), role.keys()]);
    await turn();
    return [accessKeyId, count];
  };
  assert.deepEqual(await keyAfter(0), ['key-1', 1]);
  assert.deepEqual(await keyAfter(54), ['key-1', 1]);
  assert.deepEqual(await keyAfter(2), ['key-1', 2]);
  assert.deepEqual(await keyAfter(0), ['key-2', 2]);
  isAway = true;
  assert.deepEqual(await keyAfter(56), ['key-2', 3]);
  assert.deepEqual(await keyAfter(0.25), ['key-2', 3]);
  await assert.rejects(keyAfter(4), /it is away/);
});

async function roleOnVirtualClock() {
  const clock = virtualClock();
  const role = await roleOf({ ...given, clock, region: 'eu-west-1' }, process.env);
  return { clock, role: role ?? assert.fail() };
}

const sources = [
  ['a service account of EKS', deadlinesMs.sts],
  ['EKS Pod Identity', deadlinesMs.agent],
] as const;

for (const [kind, deadlineMs] of sources) {
  for (const when of ['before', 'after'])
    test(`a call for the keys of ${kind} that stalls ${when} the head is closed at its deadline (slow)`, async (t) => {
      const amazon = await mockedAmazon(t);
      Object.assign(process.env, amazon.roles[kind]);
      const { clock, role } = await roleOnVirtualClock();
      const stalled = Promise.withResolvers<ServerResponse>();
      amazon.stall = (response) =>
        when === 'before'
          ? stalled.resolve(response)
          : response.write(' ', () => stalled.resolve(response));
      const failure = assert.rejects(role.keys(), /has not answered within \d+ ms; check/);
      const closed = once(await stalled.promise, 'close');
      // The application asks the same server meanwhile.
      const held = Promise.withResolvers<ServerResponse>();
      amazon.stall = held.resolve;
      const own = once(http.get(String(process.env.AWS_ENDPOINT_URL)), 'response');
      const ownResponse = await held.promise;
      clock.advance(deadlineMs);
      await Promise.all([failure, closed]);
      ownResponse.end();
      await own;
      assert.equal((await role.keys()).accessKeyId, 'role-id');
    });

  test(`a token of ${kind} on a volume that hangs is given up, and read later (slow)`, async (t) => {
    const amazon = await mockedAmazon(t);
    Object.assign(process.env, amazon.roles[kind]);
    const { clock, role } = await roleOnVirtualClock();
    const volume = Promise.withResolvers<void>();
    t.after(() => volume.resolve());
    void inCredentialsThread(() => volume.promise);
    const failure = assert.rejects(role.keys(), /token was not read within/);
    clock.advance(deadlineMs);
    await failure;
    volume.resolve();
    await role.keys();
    assert.equal(amazon.asked.length, 1);
  });

  const skip = process.platform === 'win32';
  test(`a token of ${kind} in a pipe takes no thread while it waits (slow)`, {
    skip,
  }, async (t) => {
    const amazon = await mockedAmazon(t);
    Object.assign(process.env, amazon.roles[kind]);
    const { clock, role } = await roleOnVirtualClock();
    rmSync(amazon.tokenFile);
    execFileSync('mkfifo', [amazon.tokenFile]);
    const failure = assert.rejects(role.keys(), /token was not read within/);
    for (const _ of ['found', 'opened']) await inCredentialsThread(() => turn());
    clock.advance(deadlineMs);
    await failure;
    await Promise.all([role.keys(), writeFile(amazon.tokenFile, 'piped')]);
    assert.match(amazon.asked.join(), /^\S+ piped$/);
  });
}

/** A role whose agent is `provide`. */
async function roleWith(provide: ReturnType<Providers['fromHttp']>) {
  const clock = virtualClock();
  const load = async () => ({ fromHttp: () => provide, fromWebToken: () => assert.fail() });
  return { clock, role: (await roleOf({ ...given, clock }, task, load)) ?? assert.fail() };
}

const lastingKeys = (accessKeyId: string) => ({
  ...{ accessKeyId, secretAccessKey: 'hush' },
  expiration: new Date('2100-01-01'),
});

test('keys that come after their deadline do not replace newer ones', async () => {
  const late = Promise.withResolvers<ReturnType<typeof lastingKeys>>();
  const answers = [late.promise, lastingKeys('new')];
  const { clock, role } = await roleWith(async () => answers.shift() ?? assert.fail());
  const failure = assert.rejects(role.keys(), /the agent of the container has not answered/);
  await clock.run(deadlinesMs.agent);
  await failure;
  await role.keys();
  late.resolve(lastingKeys('old'));
  await turn();
  assert.equal((await role.keys()).accessKeyId, 'new');
});

test('keys that the store refuses are replaced at once, and then every 30 s', async (t) => {
  let count = 0;
  const { clock, role } = await roleWith(async () => lastingKeys(`key-${++count}`));
  let [code, firstGood] = ['', 0];
  const server = await serveHttp(({ headers }, response) => {
    if (Number(/=key-(\d+)/.exec(headers.authorization ?? '')?.[1]) >= firstGood) response.end();
    else response.writeHead(400).end(`<Code>${code}</Code>`);
  });
  t.after(() => server[Symbol.asyncDispose]());
  const hurried: Clock = { ...systemClock, setTimer: (_, fire) => systemClock.setTimer(0, fire) };
  const opening = { location: bucket, option: 'to', access: server, clock: hurried, role };
  const store = s3Store(opening, {});
  const read = () => Promise.all([store.probe('a', call), store.probe('b', call)]);
  await read();
  for (code of [
    ...['ExpiredToken', 'ExpiredTokenException', 'TokenRefreshRequired'],
    ...['InvalidToken', 'InvalidTokenId', 'InvalidAccessKeyId'],
  ]) {
    firstGood = count + 1;
    await read();
    assert.equal(count, firstGood, code);
    clock.advance(30_000);
  }
  const before = count;
  [code, firstGood] = ['AccessDenied', Infinity];
  await assert.rejects(store.probe('a', call), /allow the keys/);
  assert.equal(count, before);
  code = 'ExpiredToken';
  for (const passedMs of [0, 29_999]) {
    clock.advance(passedMs);
    await assert.rejects(store.probe('a', call), /refuses the keys of the role.*clock/);
    assert.equal(count, before + 1);
  }
});

/** Gives the global agents what NODE_USE_ENV_PROXY would. @returns the proxied hosts */
async function outboundProxy(t: TestContext, variables: object, ca?: Buffer): Promise<string[]> {
  const asked: string[] = [];
  const server = http.createServer((request, response) => {
    const { url = '', method, headers } = request;
    asked.push(new URL(url).host);
    const passed = http.request(url, { method, headers, agent: new http.Agent() });
    request.pipe(passed).on('response', (answer) => answer.pipe(response));
  });
  server.on('connect', ({ url = '' }, socket: Socket) => {
    asked.push(url);
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(socket, connect(Number(url.split(':')[1]), '127.0.0.1'), socket, () => {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const options = { proxyEnv: { HTTP_PROXY: url, HTTPS_PROXY: url, ...variables }, ca };
  const before = [http.globalAgent, https.globalAgent] as const;
  [http.globalAgent, https.globalAgent] = [new http.Agent(options), new https.Agent(options)];
  t.after(() => {
    [http.globalAgent, https.globalAgent] = before;
    server.close().closeAllConnections();
  });
  return asked;
}

const withProxies = { skip: !process.allowedNodeEnvironmentFlags.has('--use-env-proxy') };

for (const scheme of ['http', 'https'])
  for (const NO_PROXY of ['', '127.0.0.1'])
    test(
      `STS is asked over ${scheme} through the proxy, unless NO_PROXY names it: "${NO_PROXY}" (slow)`,
      withProxies,
      async (t) => {
        const amazon = await mockedAmazon(t);
        const files = (await testCertificates(t, ['sts'], ['127.0.0.1']))('sts');
        const tls = { cert: readFileSync(files.certificateFile), key: readFileSync(files.keyFile) };
        const sts = scheme === 'http' ? http.createServer() : https.createServer(tls);
        sts.on('request', (request, response) => void amazon.answer(request, response));
        await once(sts.listen(0, '127.0.0.1'), 'listening');
        t.after(() => sts.close().closeAllConnections());
        const host = `127.0.0.1:${(sts.address() as AddressInfo).port}`;
        Object.assign(process.env, amazon.roles['a service account of EKS']);
        process.env.AWS_ENDPOINT_URL_STS = `${scheme}://${host}`;
        const proxied = await outboundProxy(t, { NO_PROXY }, readFileSync(files.caFile));
        await (await roleOnVirtualClock()).role.keys();
        assert.deepEqual(proxied, NO_PROXY === '' ? [host] : []);
      },
    );

test('the agent of a container is never asked through the proxy (slow)', withProxies, async (t) => {
  const amazon = await mockedAmazon(t);
  Object.assign(process.env, amazon.roles['EKS Pod Identity']);
  const proxied = await outboundProxy(t, {});
  await (await roleOnVirtualClock()).role.keys();
  assert.deepEqual([proxied, amazon.asked], [[], ['/agent pod-token']]);
});

test("a bucket is in the domain in which Amazon's client looks for the region's STS (slow)", async (t) => {
  const amazon = await mockedAmazon(t);
  // The package is optional, so no import names it literally.
  const packageName: string = '@aws-sdk/credential-providers';
  const providers = (await import(packageName)) as Providers;
  for (const name of ['AWS_ENDPOINT_URL', 'AWS_ENDPOINT_URL_STS']) delete process.env[name];
  // It replaces the network, so no request is sent.
  const requestHandler = {
    handle: ({ hostname }: { hostname: string }) => Promise.reject(new Error(hostname)),
  };
  const load = async (): Promise<Providers> => ({
    fromHttp: () => assert.fail(),
    fromWebToken: (options: { readonly clientConfig?: object }) =>
      providers.fromWebToken({
        ...options,
        clientConfig: { ...options.clientConfig, requestHandler },
      }),
  });
  for (const region of [
    ...['eu-west-1', 'us-gov-west-1', 'cn-north-1', 'eusc-de-east-1'],
    ...['us-iso-east-1', 'us-isob-east-1', 'us-isof-south-1', 'eu-isoe-west-1'],
  ]) {
    const { bucketUrl } = addressOf({ location: 's3://abc', option: 'to' }, { region }, {});
    const role = await roleOf({ ...given, region }, amazon.roles['a service account of EKS'], load);
    const message = new URL(bucketUrl).host.replace('abc.s3.', 'sts.');
    await assert.rejects(role?.keys() ?? assert.fail(), { message });
  }
});
