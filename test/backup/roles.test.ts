// The roles of EKS and ECS, through Amazon's providers. STS, the agent of the container and the
// instance metadata service are one mock on loopback, and the home directory is empty.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { openStore } from '../../src/backup/stores/open.ts';
import { type Providers, roleOf } from '../../src/backup/stores/s3-roles.ts';
import { openNode } from '../../src/index.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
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
  const amazon = { asked: [] as string[], signers: new Set<string>(), isRefusing: false };
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<unknown> => {
    const form = new URLSearchParams(Buffer.concat(await request.toArray()).toString());
    const token = form.get('WebIdentityToken') ?? request.headers.authorization;
    amazon.asked.push(`${request.url} ${token}`);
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
  return Object.assign(amazon, { roles, home });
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
  const load = async () => ({ fromHttp, fromTokenFile: () => assert.fail() });
  const role = (await roleOf({ ...given, clock }, task, load)) ?? assert.fail();
  const keyAfter = async (minutes: number): Promise<[string, number]> => {
    await clock.run(minutes * 60_000);
    const [{ accessKeyId }] = await Promise.all([role(), role()]);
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
