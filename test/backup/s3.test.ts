// The S3 adapter against scripted answers on loopback: what real servers do rarely, or should not.
// The addresses of Amazon are only computed, and never called.

import assert from 'node:assert/strict';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { type TestContext, test } from 'node:test';
import { backupSettings } from '../../src/backup/options.ts';
import { openStore } from '../../src/backup/stores/open.ts';
import { pagesMax, type S3Opening, s3Store } from '../../src/backup/stores/s3.ts';
import { addressOf, type Environment } from '../../src/backup/stores/s3-address.ts';
import { settingsOf } from '../../src/base/option-table.ts';
import { accessOptionTable, type BackupAccess } from '../../src/ports/backup-store.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { serveHttp } from '../support/s3-servers.ts';
import { onlyInSoak } from '../support/test-size.ts';

const call = { signal: new AbortController().signal };
const page = { ...call, after: undefined, limit: 2 };
const clock: Clock = { ...systemClock, setTimer: (_, fire) => systemClock.setTimer(0, fire) };
const keys = {
  AWS_ACCESS_KEY_ID: 'id',
  AWS_SECRET_ACCESS_KEY: 'hush\n',
  AWS_SESSION_TOKEN: 'psst',
};

type Answer = [status: number, body?: string | Buffer, headers?: Record<string, string>];
const refusal = (status: number, code: string, more = ''): Answer => [
  status,
  `<Error><Code>${code}</Code>${more}</Error>`,
];
const listing = (names: string[], token?: string): Answer => [
  200,
  `<ListBucketResult><IsTruncated>${token !== undefined}</IsTruncated>${token ? `<NextContinuationToken>${token}</NextContinuationToken>` : ''}${names.map((name) => `<Contents><Key>${name}</Key></Contents>`).join('')}</ListBucketResult>\n`,
];

/** A store whose server gives the answers of `script` in turn, and the last one for ever. */
async function scripted(t: TestContext, access: S3Opening['access'] = {}) {
  const script: (Answer | ((response: ServerResponse) => void))[] = [];
  const requests: IncomingMessage[] = [];
  const server = await serveHttp((request, response) => {
    requests.push(request);
    const next = (script.length > 1 ? script.shift() : script[0]) ?? [500];
    if (typeof next === 'function') next(response);
    else response.writeHead(next[0], next[2]).end(next[1]);
  });
  t.after(() => server[Symbol.asyncDispose]());
  const opening = { location: "s3://bucket/r&d's", option: 'to', access, clock };
  return {
    store: s3Store(opening, { ...keys, AWS_ENDPOINT_URL: server.endpoint }),
    requests,
    endpoint: server.endpoint,
    play: (...answers: typeof script): void => {
      script.splice(0, script.length, ...answers);
      requests.length = 0;
    },
  };
}

test('the address of a bucket comes from the options, or else from the usual variables', () => {
  const url = (location: string, environment: Environment, access: BackupAccess = {}): string => {
    const { bucketUrl, path } = addressOf({ location, option: 'to' }, access, environment);
    return bucketUrl + path;
  };
  const regions = { AWS_REGION: 'eu-west-1', AWS_DEFAULT_REGION: 'cn-north-1' };
  const ends = { AWS_ENDPOINT_URL: 'http://any:9000', AWS_ENDPOINT_URL_S3: 'https://own/s3/' };
  assert.equal(url('s3://abc', {}), 'https://abc.s3.us-east-1.amazonaws.com/');
  assert.equal(url('s3://abc/d/e/', regions), 'https://abc.s3.eu-west-1.amazonaws.com/d/e/');
  assert.equal(
    url('s3://a.c/d', { ...regions, AWS_REGION: '' }),
    'https://s3.cn-north-1.amazonaws.com.cn/a.c/d/',
  );
  assert.equal(url('s3://abc', regions, { region: 'x-1' }), 'https://abc.s3.x-1.amazonaws.com/');
  assert.equal(url('s3://abc/d', ends), 'https://own/s3/abc/d/');
  assert.equal(url('s3://abc/d', ends, { endpoint: 'http://[::1]:1' }), 'http://[::1]:1/abc/d/');
});

test('a location or a setting that cannot work is refused at once, and not shown', async () => {
  const refused = (message: RegExp) => (error: Error & { code: string }) => {
    assert.equal(error.code, 'INVALID_OPTION');
    assert.match(error.message, message);
    assert.doesNotMatch(error.message, /hush/);
    return true;
  };
  const cases: [string, RegExp, Environment?][] = [
    ['s3://id:hush@bucket/a', /has more than s3:\/\/bucket\/path/],
    ['s3://bucket/a?secret=hush', /has more than/],
    ['s3://', /no valid name/],
    ['s3://abc--usw2-az1--x-s3', /directory bucket/],
    ['s3://abc/a/../b', /plain path/],
    ['s3://abc//a', /plain path/],
    [`s3://abc/${'a'.repeat(800)}`, /more than 800 bytes/],
    ['s3://abc', /AWS_REGION is not valid/, { ...keys, AWS_REGION: 'a.b/hush' }],
    ['s3://abc', /AWS_ENDPOINT_URL is not/, { ...keys, AWS_ENDPOINT_URL: 'http://a:hush@b' }],
    ['s3://abc', /set AWS_ACCESS_KEY_ID .* roles are not looked up/, { AWS_PROFILE: 'hush' }],
    ['s3://abc', /keys are missing or not valid/, { ...keys, AWS_SESSION_TOKEN: 'hush\nhush' }],
  ];
  for (const [location, message, environment = keys] of cases)
    assert.throws(
      () => s3Store({ location, option: 'to', access: {}, clock }, environment),
      refused(message),
    );
  const open = (location: string, access = {}) =>
    openStore({ location, option: 'to', access, clock });
  await assert.rejects(open('gs://hush'), refused(/unknown scheme "gs"/));
  await assert.rejects(open('s3:/hush'), refused(/lacks a slash/));
  await assert.rejects(open('bucket/a', { region: 'x' }), refused(/region has no use/));
  for (const name of ['key', 'endpoint', 'credentials'])
    assert.throws(() => settingsOf(accessOptionTable, { [name]: 'hush' }), refused(/expected/));
});

test('every write asks for the chosen server-side encryption, and no read does', async (t) => {
  const { store, play, requests } = await scripted(t, { sse: 'aws:kms', sseKmsKeyId: 'alias/b' });
  play([200], [412], [200]);
  await store.putIfAbsent('a', Buffer.from('abc'), call);
  await store.get('a', call);
  const name = 'x-amz-server-side-encryption';
  assert.deepEqual(
    requests.map(({ headers }) => [headers[name], headers[`${name}-aws-kms-key-id`]].join()),
    [...Array<string>(3).fill('aws:kms,alias/b'), ','],
  );
  assert.match(requests[0]?.headers.authorization ?? '', /SignedHeaders=.*kms-key-id/);
});

test('server-side encryption is refused where it would have no effect', async (t) => {
  const settings = (more: object) => backupSettings({ to: 'backups', ...more }, clock);
  await assert.rejects(settings({ sse: 'AES256' }), /sse has no use/);
  await assert.rejects(settings({ sse: 'AES256', sseKmsKeyId: 'b' }), /needs sse: 'aws:kms'/);
  const { store, play } = await scripted(t, { sse: 'AES256' });
  // Only Google's condition is obeyed.
  play([200], [200], [412]);
  await assert.rejects(store.putIfAbsent('a', Buffer.of(1), call), /Google's API.*omit/);
});

test('a probe reads one byte, and is refused for an archived object or a lost key', async (t) => {
  const { store, play, requests } = await scripted(t);
  play([206, 'K'], [416], refusal(404, 'NoSuchKey'));
  for (const isThere of [true, true, false]) assert.equal(await store.probe('a', call), isThere);
  assert.deepEqual([requests[0]?.method, requests[0]?.headers.range], ['GET', 'bytes=0-0']);
  play(refusal(403, 'InvalidObjectState'), refusal(400, 'KMS.DisabledException'));
  await assert.rejects(store.probe('a', call), /the object is archived/);
  await assert.rejects(store.probe('a', call), /400 KMS.DisabledException/);
});

test('a write is conditional, has its MD5 signed, and follows one probe', async (t) => {
  const { store, play, requests } = await scripted(t);
  play([200], [412], [200], [412]);
  assert.equal(await store.putIfAbsent('a/b', Buffer.from('abc'), call), true);
  assert.equal(await store.putIfAbsent('a/b', Buffer.from('abc'), call), false);
  assert.deepEqual(
    requests.map(({ url }) => url?.replace('/bucket/r%26d%27s/', '')),
    ['conditions.probe', 'conditions.probe', 'a/b', 'a/b'],
  );
  const { headers } = requests[2] ?? assert.fail();
  assert.equal(headers['if-none-match'], '*');
  assert.equal(headers['content-md5'], 'kAFQmDzST7DWlj99KOF/cg==');
  assert.equal(headers['x-amz-security-token'], 'psst');
  assert.match(headers.authorization ?? '', /=id\/.*SignedHeaders=content-md5;host;if-none-match/);
});

test('a store that ignores conditions gets no object', async (t) => {
  const { store, play, requests } = await scripted(t);
  play([200]);
  for (const _ of [1, 2])
    await assert.rejects(store.putIfAbsent('a', Buffer.of(1), call), /ignores If-None-Match/);
  assert.ok(requests.every(({ url }) => url?.endsWith('.probe')));
  // The refusal of Google's signature is not the cause.
  play([200], [200], refusal(400, 'InvalidRequest'));
  await assert.rejects(store.putIfAbsent('a', Buffer.of(1), call), /ignores If-None-Match/);
});

test('a failure that may pass is tried four times, and any other once', async (t) => {
  const { store, play, requests, endpoint } = await scripted(t);
  play([412], [409], refusal(400, 'RequestTimeout'), (response) => response.destroy(), [200]);
  assert.equal(await store.putIfAbsent('a', Buffer.of(1), call), true);
  const cases: [Answer, number, RegExp][] = [
    [refusal(503, 'SlowDown'), 4, /at 127.0.0.1:\d+, has failed: it has answered 503 SlowDown$/],
    [refusal(403, 'AccessDenied'), 1, /s3:ListBucket/],
    [
      refusal(403, 'AccessDenied', '<Message>no kms:Decrypt</Message>'),
      1,
      /"no kms:Decrypt"; allow/,
    ],
    [refusal(403, 'AccessDenied', '<Message>No.</Message><Details>Why</Details>'), 1, /"No. Why"/],
    [[413, '<html>'], 1, /proxy .* 65 MiB/],
    [refusal(501, 'NotImplemented'), 1, /conditional writes/],
    [refusal(404, 'NoSuchBucket'), 1, /create the bucket bucket/],
    [[404, '<html>'], 1, /404; check that the endpoint is that of an S3 API/],
    [[301, '', { 'x-amz-bucket-region': 'eu-west-1' }], 1, /set AWS_REGION=eu-west-1/],
    [[307, '', { location: `${endpoint}/elsewhere` }], 1, /redirects are not followed/],
    [refusal(400, 'Odd', '<Message>hush &amp; psst&#27;</Message>'), 1, /Odd: "… & …\\u001b"$/],
  ];
  for (const [answer, count, message] of cases) {
    play(answer);
    await assert.rejects(store.get('a', call), { code: 'BACKUP_STORE_FAILED', message });
    assert.equal(requests.length, count, String(message));
  }
});

test('a silent store is given up, and so is a call whose caller has left', async (t) => {
  const impatient = await scripted(t, { timeoutMs: 20 });
  impatient.play(() => {});
  await assert.rejects(impatient.store.get('a', call), /silent for 5 ms/);
  const { store, play, requests } = await scripted(t);
  const leaving = new AbortController();
  play(() => leaving.abort(new Error('left')));
  await assert.rejects(store.get('a', leaving), /left/);
  assert.equal(requests.length, 1);
});

test('an answer has a bound (slow)', onlyInSoak, async (t) => {
  const { store, play } = await scripted(t);
  play([200, Buffer.alloc(67_109_889)]);
  await assert.rejects(store.get('a', call), /has more than 67109888 bytes/);
});

test('a listing passes over short pages and other objects, and undoes escapes', async (t) => {
  const { store, play, requests } = await scripted(t);
  const path = 'r&amp;d&#39;s/';
  play(
    listing([], '1+&amp;='),
    [200, '<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>'],
    listing([`${path}a/`, `${path}a/1`, `${path}a/1.txt`], '2'),
    listing(['r&#x26;d&apos;s/a/2', `${path}a/3`]),
  );
  assert.deepEqual(await store.list('a/', { ...page, after: 'a/0' }), {
    names: ['a/1', 'a/2'],
    hasMore: true,
  });
  assert.deepEqual(
    requests.map(({ url }) => url?.replace(/.*&/, '')),
    [
      'start-after=r%26d%27s%2Fa%2F0',
      ...['1%2B%26%3D', '1%2B%26%3D', '2'].map((token) => `continuation-token=${token}`),
    ],
  );
  play(listing([`${path}a/2`, `${path}a/1`]));
  await assert.rejects(store.list('a/', page), /in order/);
  play([200, '<html></html>']);
  await assert.rejects(store.list('a/', page), /not a whole listing/);
});

test('a listing without an end is given up (slow)', async (t) => {
  const { store, play, requests } = await scripted(t);
  play(listing([], 'for ever'));
  await assert.rejects(store.list('a/', page), /a path of its own/);
  assert.equal(requests.length, pagesMax);
});

test('the function credentials is asked for each request, and what it gives is checked', async (t) => {
  const given: unknown[] = ['one', 'two'].map((id) => ({ accessKeyId: id, secretAccessKey: 's' }));
  given.push({ accessKeyId: 'hush' });
  const credentials = async () => (given.shift() ?? assert.fail('no role')) as never;
  const { store, play, requests } = await scripted(t, { credentials });
  play([503], [204]);
  await store.delete('a', call);
  const ids = requests.map(({ headers }) => /=(\w+)\//.exec(headers.authorization ?? '')?.[1]);
  assert.deepEqual(ids, ['one', 'two']);
  await assert.rejects(store.delete('a', call), /credentials must return/);
  await assert.rejects(store.delete('a', call), /credentials has failed: no role/);
});

test('a function credentials that stalls is given up, and named', async (t) => {
  const credentials = () => new Promise<never>(() => {});
  for (const [timeoutMs, deadlineMs] of [
    [undefined, 20_000],
    [1_000, 20_000],
    [300_000, 100_000],
  ]) {
    const { store } = await scripted(t, { credentials, timeoutMs });
    const message = new RegExp(`credentials has failed: .* within ${deadlineMs} ms; .*timeoutMs`);
    await assert.rejects(store.get('a', call), { code: 'BACKUP_STORE_FAILED', message });
  }
});
