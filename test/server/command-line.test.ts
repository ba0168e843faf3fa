// The command `kommander` as a user types it: help, refusals and their exit codes, and the client
// commands.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import dns from 'node:dns';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { entryFile, runCommand, startCommand } from '../support/command-line.ts';
import { lacks } from '../support/needs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type FakeService, fakeError, fakeService, openFakeApi } from './fake-node.ts';

async function openFake(t: TestContext): Promise<{ url: string; service: FakeService }> {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, service };
}

test('output that nobody reads is no failure, and output without room is one (slow)', {
  skip: lacks('Linux'),
}, () => {
  const words = [process.execPath, entryFile, '--version'];
  const script = '"$@" | true; "$@" > /dev/full; echo $?';
  const outcome = spawnSync('sh', ['-c', script, 'sh', ...words], { encoding: 'utf8' });
  assert.match(outcome.stderr, /^kommander: the output could not be written: ENOSPC.*\n$/);
  assert.equal(outcome.stdout, '1\n');
});

test('help names every command, and a command’s help every option', async () => {
  const program = await runCommand(['--help']);
  assert.equal(program.code, 0);
  for (const command of [
    ...[
      'serve',
      'demo',
      'status',
      'put',
      'get',
      'delete',
      'list',
      'watch',
      'transfer',
      'members',
      'replay',
      'wal',
      'certs',
    ],
  ]) {
    assert.match(program.stdout, new RegExp(`^  ${command}\\b`, 'm'));
  }
  const serve = (await runCommand(['serve', '--help'])).stdout;
  for (const flag of ['node-id', 'members', 'listen', 'http', 'data', 'wal', 'partitions']) {
    assert.match(serve, new RegExp(`--${flag} <`));
  }
  const demo = (await runCommand(['demo', '--help'])).stdout;
  for (const flag of ['seconds', 'kill-leader-every', 'json', 'wal']) {
    assert.match(demo, new RegExp(`--${flag}\\b`));
  }
});

test('a wrong command line exits with 2 and says what would be right (slow)', async () => {
  const cases: [string[], RegExp][] = [
    [['serve', '--partition', '3'], /unknown option '--partition'[\s\S]*valid options: --node-id/],
    [
      ['serve', '--wal', 'x'],
      /--wal: "x" is not valid: expected one of rocksdb, .*\nsee: .* serve --help/,
    ],
    [['serve'], /--node-id is required/],
    [['serve', 'shop.ts', 'extra'], /too many arguments/],
    [['demo', '--seconds', 'x'], /--seconds: "x" is not valid/],
    [['demo', '--wal', 'memory', '--kill-leader-every', '5'], /cannot be used with --wal memory/],
    [['dance'], /unknown command 'dance'/],
    [['get'], /missing required argument 'KEY'\n.*put arguments that begin with - last/],
    [['get', 'k', '--url', 'http://:'], /is not a URL/],
    [['get', 'k', '--url', 'ftp://127.0.0.1'], /"ftp:\/\/127.0.0.1" is not a URL such as http:/],
    [['certs', 'dev', '--nodes', 'a', '--days', 'x'], /--days: NaN is not a whole number/],
  ];
  for (const [parameters, message] of cases) {
    const { code, stderr } = await runCommand(parameters);
    assert.match(stderr, message);
    assert.equal(code, 2, stderr);
  }
  const variable = await startCommand(['serve'], { env: { KOMMANDER_WALL: 'x' } });
  assert.match(variable.stderr, /unknown environment variable KOMMANDER_WALL/);
  assert.equal(variable.code, 2);
});

test('certs dev writes what mutual TLS needs, and says how a node is started with it (slow)', async (t) => {
  const out = temporaryDirectory(t);
  const { code, stdout, stderr } = await runCommand([
    'certs',
    'dev',
    '--nodes',
    'a,b',
    '--out',
    out,
  ]);
  assert.equal(code, 0, stderr);
  const [authority, node] = ['ca', 'b'].map(
    (name) => new X509Certificate(readFileSync(join(out, `${name}.pem`))),
  );
  assert.ok(authority !== undefined && node?.checkIssued(authority));
  const flags = `--tls-certificate ${out}/b.pem --tls-key ${out}/b.key --tls-ca ${out}/ca.pem`;
  assert.ok(stdout.includes(`--node-id b --security mtls ${flags}`), stdout);
  assert.doesNotMatch(stdout, /To renew/);
  const again = await runCommand(['certs', 'dev', '--nodes', 'a,b', '--out', out]);
  assert.match(again.stdout, /^kept .*b\.pem.*^To renew a certificate/ms);
});

test('put, get, delete, status, members and transfer speak to a node and print what it says (slow)', async (t) => {
  const { url, service } = await openFake(t);
  const at = ['--url', url];
  const written = await runCommand(['put', 'a/b', 'value', ...at]);
  assert.equal(written.code, 0, written.stderr);
  assert.match(written.stdout, /"index":1,/);
  assert.equal((await runCommand(['get', 'a/b', ...at])).stdout, 'value');
  const local = await runCommand(['get', 'a/b', '--consistency', 'local', ...at]);
  assert.equal(local.stdout, 'value');
  assert.equal(service.calls.at(-1)?.consistency, 'local');

  const piped = await startCommand(['put', 'line', ...at], { input: 'two\nlines\n' });
  assert.equal(piped.code, 0, piped.stderr);
  assert.equal((await startCommand(['get', 'line', ...at])).stdout, 'two\nlines\n');

  const refused = await runCommand(['put', 'a/b', 'x', '--if-index', '0', ...at]);
  assert.match(refused.stderr, /the condition failed.* \(CONDITION_FAILED\)/);
  assert.equal(refused.code, 1);
  assert.equal((await runCommand(['delete', 'a/b', '--if-index', '1', ...at])).code, 0);
  const missing = await startCommand(['get', 'a/b', ...at]);
  assert.match(missing.stderr, /KEY_NOT_FOUND/);
  assert.equal(missing.code, 1);

  const status = (await runCommand(['status', ...at])).stdout;
  assert.match(status, /node a is running, cluster fake-cluster/);
  assert.match(status, /^1 +leader +3 +a /m);
  const json = (await runCommand(['status', '--output', 'json', ...at])).stdout;
  assert.match(json, /^\{"node":"a",/);

  const members = (await runCommand(['members', ...at])).stdout;
  assert.match(members, /^node {2}replica {2}endpoint +state +voter {2}learner {2}readmitting$/m);
  assert.match(members, /^a +1 +127\.0\.0\.1:8001 {2}reachable {2}1-2 +- +-$/m);
  assert.match(
    (await runCommand(['members', '--output', 'json', ...at])).stdout,
    /^\{"members":\[/,
  );
  const readmitted = await runCommand(['members', 'readmit', 'b', ...at]);
  assert.equal(readmitted.stdout, '{"node":"b","replica":1026}\n', readmitted.stderr);
  assert.equal((await runCommand(['members', 'readmit', ...at])).code, 2);

  assert.equal((await runCommand(['transfer', '1', 'b', ...at])).code, 0);
  assert.equal(service.leader, 'b');
  service.fail(fakeError('TRANSFER_REFUSED'));
  assert.match((await runCommand(['transfer', '1', 'c', ...at])).stderr, /TRANSFER_REFUSED/);
});

test('status says in words why the node failed, that the disk is full, and which replica stopped and why', async (t) => {
  const { url, service } = await openFake(t);
  const healthy = (await runCommand(['status', '--url', url])).stdout;
  assert.doesNotMatch(healthy, /full|stopped/);
  service.failure = 'the data directory is an older copy';
  service.diskFull = true;
  service.stopped = 'the state machine failed';
  const status = (await runCommand(['status', '--url', url])).stdout;
  assert.match(status, /^the data directory is an older copy$/m);
  assert.match(status, /^the disk of its log store is full/m);
  assert.match(status, /^partition 1 stopped: the state machine failed$/m);
});

test('a key that paths do not have is written and listed; one that is no text is refused, and not changed (slow)', async (t) => {
  const { url, service } = await openFake(t);
  const { code, stderr } = await runCommand(['put', '--url', url, '--', '..', '-v']);
  assert.equal(code, 0, stderr);
  assert.equal((await runCommand(['list', '--url', url])).stdout, '..\n');
  const callCount = service.calls.length;
  // Arguments that Node.js gives to a process are always text.
  const shell = `"$0" "$1" put "$(printf 'k\\377')" v --url ${url}`;
  const refused = spawnSync('sh', ['-c', shell, process.execPath, entryFile]);
  assert.match(refused.stderr.toString(), /KEY: it is not UTF-8, .*: give it with --encoded/);
  assert.equal(refused.status, 2);
  assert.equal(service.calls.length, callCount);
});

test('a client command says that nothing listens', async (t) => {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  await api.close();
  const { code, stderr } = await runCommand(['get', 'k', '--url', api.endpoint]);
  assert.match(
    stderr,
    new RegExp(`no server listens at http://${api.endpoint}; is a node running`),
  );
  assert.equal(code, 1);
  t.mock.method(dns, 'lookup', (_name: string, _options: object, done: (error: Error) => void) => {
    setImmediate(done, Object.assign(new Error('ENOTFOUND'), { syscall: 'getaddrinfo' }));
  });
  const nowhere = await runCommand(['put', 'k', 'v', '--url', 'kommander.invalid:7101']);
  assert.match(nowhere.stderr, /kommander.invalid:7101 cannot be reached: .*TRANSPORT_FAILED/);
  assert.doesNotMatch(nowhere.stderr, /cause/, 'the message says it');
});

test('an address that is taken ends a server with 1 and a readable message (slow)', async (t) => {
  const parent = temporaryDirectory(t);
  const { url } = await openFake(t);
  const taken = new URL(url).host;
  const flags = ['--node-id', 'a', '--members', 'a=127.0.0.1:8971', '--http', taken];
  const { code, stderr } = await startCommand(['serve', ...flags, '--data', join(parent, 'a')]);
  assert.match(stderr, new RegExp(`HTTP at ${taken}: the port is in use.*TRANSPORT_FAILED`));
  assert.equal(code, 1);
});

test('commands ask with the token of a file or a variable, and say what is missing (slow)', async (t) => {
  const token = 'a-token-of-the-test';
  const directory = temporaryDirectory(t);
  const file = join(directory, 'tokens');
  writeFileSync(file, `# the newest first\n${token}\nan-older-one-of-it\n`);
  const api = await openFakeApi({ listen: '127.0.0.1:0', tokens: { token } });
  t.after(() => api.close());
  api.attach(fakeService());
  const at = ['--url', api.endpoint];
  const withFile = [...at, '--token-file', file];
  assert.equal((await runCommand(['put', 'k', 'v', ...withFile])).code, 0);
  const env = { KOMMANDER_HTTP_TOKEN: token };
  assert.equal((await runCommand(['get', 'k', ...at], env)).stdout, 'v');
  assert.equal((await runCommand(['members', 'readmit', 'b', ...withFile])).code, 0);

  const without = await runCommand(['status', ...at]);
  assert.match(without.stderr, /give --token-file FILE, or set KOMMANDER_HTTP_TOKEN/);
  assert.equal(without.code, 1);
  const wrong = await runCommand(['status', ...at], { KOMMANDER_HTTP_TOKEN: `${token}-x` });
  assert.match(
    wrong.stderr,
    /it does not accept the token in --token-file or KOMMANDER_HTTP_TOKEN/,
  );
  assert.ok(!wrong.stderr.includes(token));
  const backup = await runCommand(['backup', ...at, '--out', join(directory, 'backup')]);
  assert.match(backup.stderr, /give --token-file FILE/);
  const cases: [string[], RegExp][] = [
    [['--token-file', join(directory, 'none')], /cannot be read/],
    [['--certificate', file], /--certificate needs --key/],
    [['--ca', file], /--ca: .* does not contain a certificate in PEM/],
    [['--url', 'https://user:word@127.0.0.1'], /--url: the URL of a node has no name or password/],
  ];
  for (const [flags, message] of cases) {
    const { code, stderr } = await runCommand(['status', ...at, ...flags]);
    assert.match(stderr, message);
    assert.doesNotMatch(stderr, /user:word/);
    assert.equal(code, 2, stderr);
  }
});

test('a server that other machines would reach without proof ends with 2 and says what to do (slow)', async () => {
  const flags = ['serve', '--node-id', 'a', '--members', 'a=127.0.0.1:8971', '--wal', 'memory'];
  const http = await startCommand([...flags, '--http', '0.0.0.0:0']);
  assert.match(http.stderr, /--http: .*0\.0\.0\.0:0, .*--http-token-file/);
  assert.equal(http.code, 2);
  const node = await startCommand([...flags, '--http', '127.0.0.1:0', '--listen', '0.0.0.0:8971']);
  assert.match(node.stderr, /--listen: .*0\.0\.0\.0:8971 without .*--security mtls/);
  assert.equal(node.code, 2);
});
