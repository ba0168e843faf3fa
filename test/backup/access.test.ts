// Keys for S3 and for encryption reach a backup from a program, a worker thread, the server and the
// commands, and a wrong one is told.
// Slow: cuts are taken in real seconds.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { lagText } from '../../src/cli/text/backup.ts';
import { openNode } from '../../src/index.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { runCommand, startCommand } from '../support/command-line.ts';
import { memoryStore } from '../support/memory-store.ts';
import { readyServer } from '../support/real-nodes.ts';
import { faultyProxy, s3Bucket, s3Keys, serveHttp, simpleS3 } from '../support/s3-servers.ts';
import { testCluster } from '../support/seeded-cluster.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { wallet } from '../support/wallet.ts';

const [key, otherKey] = ['0f'.repeat(32), 'f0'.repeat(32)];
const bucket = `s3://${s3Bucket}/shop`;
const variables = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'hush', AWS_REGION: 'r' };

test('a node in a worker thread asks the function credentials, and outlasts its failure', async (t) => {
  await using store = await simpleS3();
  const signers = new Set<string | undefined>();
  await using proxy = await faultyProxy(store, ({ headers }) => {
    signers.add(/=([\w-]+)\//.exec(headers.authorization ?? '')?.[1]);
    return undefined;
  });
  let hasRole = false;
  const credentials = async () => (hasRole ? { ...s3Keys, renew() {} } : assert.fail('no role'));
  const backup = { to: bucket, endpoint: proxy.endpoint, credentials, key };
  const options = { data: temporaryDirectory(t), machines: { wallet }, logger() {} };
  await using node = await openNode({ ...options, worker: true, backup });
  await until(
    () => /credentials has failed: no role/.test(node.status().backup?.failure ?? ''),
    50,
  );
  hasRole = true;
  await until(() => node.status().backup?.newestCutMs !== undefined, 50);
  assert.deepEqual([...signers], [s3Keys.accessKeyId]);
});

test('a writer adds nothing to a backup that has another key, or none', async () => {
  const cases = [
    [key, otherKey, /key is not the one/],
    [key, undefined, /key is missing/],
    [undefined, key, /is not encrypted/],
  ] as const;
  for (const [first, second, failure] of cases) {
    const to = memoryStore();
    await using cluster = await testCluster({ nodes: 1, backup: { to, key: first }, logger() {} });
    await cluster.advance(2_000);
    await cluster.stop('a');
    const names = [...to.objects.keys()];
    const node = await cluster.start('a', { backup: { to, key: second } });
    await node.replicate(1, 'note', Uint8Array.of(1));
    await cluster.advance(3_000);
    assert.match(node.status().backup?.failure ?? '', failure);
    assert.deepEqual([...to.objects.keys()], names);
  }
});

test('the server and the commands take the key and the endpoint, and say how they read a time', async (t) => {
  const directory = temporaryDirectory(t);
  const keyFile = join(directory, 'key');
  await writeFile(keyFile, `${key}\n`);
  // The bucket demands server-side encryption.
  await using store = await simpleS3(({ headers }, _, isTaken) => {
    if (headers['x-amz-server-side-encryption-aws-kms-key-id'] !== 'alias/b') return 403;
    return isTaken ? 412 : 200;
  });
  const { env } = process;
  process.env = { ...variables };
  t.after(() => Object.assign(process, { env }));
  const access = { backupTo: bucket, backupKeyFile: keyFile, backupEndpoint: store.endpoint };
  const encryption = { backupSse: 'aws:kms', backupSseKmsKeyId: 'alias/b' } as const;
  const server = await readyServer({ ...access, ...encryption, partitions: 1 });
  const place = ['--from', bucket, '--backup-endpoint', store.endpoint];
  const list = (more: Record<string, string>, ...flags: string[]) =>
    runCommand(['backup', 'list', ...place, ...flags], more);
  try {
    await until(async () => (await list({ KOMMANDER_BACKUP_KEY: key })).code === 0, 200);
  } finally {
    await server.close();
  }

  const restore = ['restore', ...place, '--data', join(directory, 'then'), '--at', 'now'];
  assert.match((await runCommand(restore)).stderr, /key is missing.*--backup-key-file/);
  const restored = await runCommand([...restore, '--backup-key-file', keyFile]);
  assert.match(
    restored.stdout,
    /^--at is .* UTC, 0 ms ago\nchose the recovery point of/,
    restored.stderr,
  );
  assert.match(
    restored.stdout,
    /restored a single node.*\n.*\n {2}kommander serve --node-id local/,
  );
  assert.match(restored.stdout, /overdue timers.*\n.* restore with --read-only\n/);
  const past = ['--data', join(directory, 'past'), '--backup-key-file', keyFile, '--read-only'];
  assert.match((await runCommand([...restore, ...past])).stdout, /this copy is read-only/);
  await using copy = await openNode({ data: join(directory, 'past'), logger() {} });
  assert.equal(copy.status().readOnly, true);
  const typo = await list({}, '--from', `${bucket}s`);
  assert.match(typo.stderr, /there is no backup in s3:.*shops: .*check the path/);
  const nothing = await runCommand(['backup', 'check', '--from', join(directory, 'typo')]);
  assert.match(nothing.stderr, /there is no backup in .*typo: .*check the path/);
  assert.doesNotMatch((await list({}, '--help')).stdout, /--url|--key/);
  const refusals: [Record<string, string>, string[], RegExp][] = [
    [{ KOMMANDER_BACKUP_KEY: otherKey }, [], /key is not the one/],
    [{ KOMMANDER_BACKUP_KEY: 'password' }, [], /openssl rand -hex 32/],
    [{ KOMMANDER_BACKUP_KEY: key }, ['--backup-key-file', keyFile], /only one of them/],
    [{}, ['--key', keyFile], /unknown option '--key'\nvalid options: .*--backup-key-file/],
    [{}, ['--backup-key-file', key], /names a file, not the key/],
  ];
  for (const [more, flags, message] of refusals) {
    const { code, stderr } = await list(more, ...flags);
    assert.equal(code, 2);
    assert.match(stderr, message);
    assert.doesNotMatch(stderr, /0f0f0f|password/);
  }

  let count = 0;
  await using refusing = await serveHttp((_, response) => {
    count += 1;
    response.writeHead(404).end('<Code>NoSuchBucket</Code>');
  });
  const missing = await list({}, '--backup-endpoint', refusing.endpoint);
  assert.match(missing.stderr, /create the bucket backups/);
  assert.equal(count, 1);

  const flags = { nodeId: 'a', wal: 'memory', members: 'a=127.0.0.1:1' };
  readServeOptions({ flags, environment: { KOMMANDER_BACKUP_KEY: key } });
  assert.throws(
    () => readServeOptions({ flags: { ...flags, backupKeyFile: keyFile }, environment: {} }),
    /--backup-key-file has no effect without --backup-to/,
  );
  const held = { ...flags, backupHeldBytesMax: '2GiB' };
  const read = (more: object) => readServeOptions({ flags: { ...held, ...more }, environment: {} });
  assert.equal(read({ backupTo: bucket }).backupHeldBytesMax, 2 ** 31);
  assert.throws(() => read({}), /--backup-held-bytes-max has no effect without --backup-to/);
});

test('serve --check refuses a place that a start would refuse', async () => {
  const check = [
    'serve',
    '--check',
    '--node-id',
    'a',
    '--members',
    'a=127.0.0.1:1',
    '--wal',
    'memory',
  ];
  const { code, stderr } = await runCommand([...check, '--backup-to', 's3://no/such bucket']);
  assert.deepEqual([code, /no valid name of a bucket/.test(stderr)], [2, true], stderr);
  const valid = await runCommand([...check, '--backup-to', 'backups', '--backup-interval', '1m']);
  assert.equal(valid.code, 0, valid.stderr);
});

test('a refused command names the flag, and says how it has read a time', async (t) => {
  const directory = temporaryDirectory(t);
  const to = join(directory, 'backup');
  await using node = await openNode({ data: join(directory, 'now'), backup: { to }, logger() {} });
  await until(() => node.status().backup?.newestCutMs !== undefined, 50);
  const restore = ['restore', '--from', to, '--data', join(directory, 'then')];
  const env = { TZ: 'Europe/Berlin' };
  assert.match(
    (await startCommand([...restore, '--at', '2020-01-01 04:06'], { env })).stderr,
    /: --at is \S+, before the first recovery point.*\n--at is 2020-01-01 04:06:00 in Europe\/Berlin/,
  );
  const unquoted = [...restore, '--at', '2020-01-01', '04:06'];
  for (const [words, message] of [
    [[...restore, '--at', 'soon'], /: --at is "soon"/],
    [[...restore, '--attempt', '0'], /: --attempt must/],
    [['backup', 'list', '--from', 'ftp://x'], /: --from has/],
    [['backup', 'check', '--from', 'ftp://x'], /: --from has/],
    [unquoted, /too many arguments.* but got 1; put a value with spaces in quotes\n/],
    [
      [...unquoted, '--output', 'json'],
      /too many arguments.* but got 1; put a value with spaces in quotes/,
    ],
  ] as const) {
    const { code, stderr } = await runCommand(words);
    assert.match(stderr, message);
    assert.equal(code, 2);
  }
});

test('a restore says when its cut is long before the time that was asked for', () => {
  const restored = { clusterId: 'c', partitions: 1, versions: [], time: new Date(0) };
  assert.equal(lagText(restored, 5_000) + lagText(restored, undefined), '');
  assert.match(
    lagText(restored, 10_800_000),
    /^the recovery point is 3 h before --at: .* had stopped\n$/,
  );
});
