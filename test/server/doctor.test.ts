// `kommander doctor` against real directories, ports, certificates and servers.

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { checkCertificates } from '../../src/cli/doctor/certificates.ts';
import { checkNames, type Examination } from '../../src/cli/doctor/check.ts';
import { checkSync } from '../../src/cli/doctor/directory.ts';
import { checkLoopback } from '../../src/cli/doctor/ports.ts';
import {
  judgeClocks,
  judgeFiles,
  judgeSpace,
  judgeVersions,
} from '../../src/cli/doctor/verdicts.ts';
import { flagOf } from '../../src/server/options/table.ts';
import { dataNamesIn } from '../../src/wal/directory/ignored-names.ts';
import { kommander, replaceFile, scratchPath } from '../accidents/means.ts';
import { testCertificates } from '../support/certificates.ts';
import { runCommand } from '../support/command-line.ts';
import { lacks } from '../support/needs.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { RealNodes } from '../support/real-nodes.ts';
import { expectWarnings } from '../support/warnings.ts';
import { serveOptions } from './support.ts';

type Flags = Readonly<Record<string, string | undefined>>;
type Node = Record<'nodeId' | 'members' | 'listen' | 'http' | 'data', string>;

/** The options of two first members. */
async function pair(t: TestContext, more: Record<string, string> = {}): Promise<[Node, Node]> {
  const [one, two, ...https] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const common = { members: `a=${one},b=${two}`, wal: 'segment', partitions: '1', ...more };
  const node = (nodeId: string, listen = ''): Node => ({
    ...common,
    nodeId,
    listen,
    http: https.pop() ?? '',
    data: scratchPath(t, nodeId),
  });
  return [node('a', one), node('b', two)];
}

async function start(...nodes: Node[]): Promise<RealNodes> {
  const servers = new RealNodes();
  for (const node of nodes) await servers.serveFlags(node.nodeId, node);
  return servers;
}

const ready = ({ http }: Node): Promise<void> => allReady([{ url: `http://${http}` }]);

function wordsOf(flags: Flags): string[] {
  return [
    'doctor',
    ...Object.entries(flags).flatMap(([name, value]) => (value ? [flagOf(name), value] : [])),
  ];
}

/** Expects these lines, and the exit code 1 only if one of them is a failure. */
async function expect(flags: Flags, ...lines: RegExp[]): Promise<void> {
  const { code, stdout, stderr } = await runCommand(wordsOf(flags));
  for (const line of lines) assert.match(stdout.replaceAll(/ +/g, ' ') + stderr, line);
  assert.equal(code, Number(lines.some(({ source }) => source.includes('FAILED'))), stdout);
}

test('before the first start every check has a verdict, silent peers only warn, and nothing is left behind (slow)', async (t) => {
  const [a] = await pair(t);
  await expect(
    a,
    /directory .* will be created/,
    /sync [\d.]+ ms \(median/,
    /unchecked clock/,
    /WARNING cluster two nodes make at most two voters/,
    /WARNING peers b: .*ECONNREFUSED.*\n -> Start/,
  );
  assert.deepEqual(readdirSync(dirname(a.data)), []);
  const config = scratchPath(t, 'node.json');
  writeFileSync(config, JSON.stringify(a));
  const strict = await runCommand(['doctor', '--strict', '--output', 'json'], {
    KOMMANDER_CONFIG: config,
  });
  const { checks, ...node } = JSON.parse(strict.stdout) as Examination;
  assert.deepEqual([strict.code, node], [1, { nodeId: 'a', isRunning: false }]);
  assert.deepEqual([...new Set(checks.map(({ name }) => name))], checkNames);
  for (const wrong of [{ url: a.http }, { tickMs: 'soon' }])
    assert.equal((await runCommand(wordsOf({ ...a, ...wrong }))).code, 2);
});

test('a directory or a port that the start would refuse fails', {
  skip: lacks('POSIX'),
}, async (t) => {
  const [a, b] = await pair(t);
  await expect({ ...a, http: a.listen }, /FAILED ports .*in use/);
  mkdirSync(a.data);
  writeFileSync(join(a.data, 'notes'), '');
  await expect(a, /FAILED directory .*other files/, /unchecked sync/);
  await expect({ ...a, data: join(a.data, 'notes', 'a') }, /FAILED directory ENOTDIR/);
  symlinkSync(join(a.data, 'unmounted'), b.data);
  await expect(b, /FAILED directory .*\n.*mounted/);
  assert.ok(!existsSync(b.data));
});

test('a running node is asked with its own token, and a wrong secret fails without disturbing the cluster (slow)', async (t) => {
  expectWarnings(t, 'http-callers-refused');
  const [secretFile, other] = [scratchPath(t, 'secret'), scratchPath(t, 'other')];
  replaceFile(secretFile, '0123456789abcdef'.repeat(4));
  replaceFile(other, 'fedcba9876543210'.repeat(4));
  const [a, b] = await pair(t, { security: 'shared-secret', secretFile, httpTokenFile: other });
  await using _ = await start(a, b);
  await ready(a);
  await expect({ ...a, secretFile: other }, /FAILED peers b: .*secret/);
  await expect(a, /ok peers in contact with b/, /ok clock within/, /ok settings/);
  await expect(
    { url: b.http, tokenFile: other },
    /ok peers in contact with a/,
    /WARNING cluster partitions .* have two voters, which survive no failure/,
    /unchecked directory/,
    /ok versions .* on a and b/,
  );
  await expect(
    { ...a, httpTokenFile: secretFile },
    /unchecked node it runs, but .*token/,
    /unchecked versions/,
    /ok peers b answers/,
  );
  await expect({ ...a, http: b.http }, /FAILED node node b runs at/);
  const [free, odd] = await pair(t);
  await using _odd = await start(odd);
  const joining = { ...a, ...free, nodeId: 'c', members: undefined };
  await expect(
    { ...joining, join: `${a.listen},${odd.listen}` },
    /WARNING peers .*secret.*\n.*Others accept/,
  );
  await expect({ ...a, listen: free.listen, http: free.http }, /FAILED node .*log store open/);
});

test('a stopped node is compared with its cluster, and its files stay as they are (slow)', async (t) => {
  const [a, b] = await pair(t);
  await using _ = await start(a);
  await expect(a, /FAILED node .*no cluster yet/, /unchecked versions no report from b/);
  await expect(b, /ok cluster a has no cluster yet/, /ok clock within .* of a/, /ok versions/);
  await expect(
    { ...b, partitions: '2' },
    /FAILED cluster --partitions is 2 here, but a began with 1/,
  );
  await expect(
    { ...b, members: `x=${a.listen},b=${b.listen}` },
    /FAILED peers a answers .* where x/,
    /FAILED cluster --members/,
  );
  await expect(
    { ...b, members: `a=${a.http},b=${b.listen}` },
    /FAILED peers .*\n.*not its HTTP API/,
  );
  {
    await using _ = await start(b);
    await ready(b);
  }
  const stamps = (): unknown =>
    readdirSync(b.data).map((name) => [name, statSync(join(b.data, name)).ctimeMs]);
  const before = stamps();
  await expect(b, /ok cluster b is a member/, /unchecked directory whose records/);
  await expect({ ...b, wal: 'sqlite' }, /FAILED directory .*engine segment, not sqlite/);
  assert.deepEqual(stamps(), before);
  const empty = { ...b, data: scratchPath(t, 'empty') };
  await expect(empty, /FAILED cluster .*no data here.*\n.*readmit b/);
  await expect(
    { ...empty, nodeId: 'c', members: undefined, join: a.listen },
    /ok cluster c will ask to join/,
    /unchecked peers b: no current address/,
  );
});

test('a removed node fails, and is not missed by those that still list it (slow)', async (t) => {
  expectWarnings(t, 'node-removed');
  const [a, b] = await pair(t);
  await using _ = await start(a);
  {
    await using _ = await start(b);
    await ready(a);
    await kommander('members', 'remove', 'b', '--url', a.http);
  }
  await expect(b, /FAILED cluster b is not a member.*\n.*--join/);
  const { stdout } = await runCommand(
    wordsOf({ ...b, nodeId: 'c', members: `${a.members},c=${b.http}` }),
  );
  assert.deepEqual(
    stdout.match(/ peers +\w/g)?.map((line) => line.at(-1)),
    ['a'],
  );
});

test('certificates are judged by their owner, their CA and their dates (slow)', async (t) => {
  const [files, foreign] = [
    await testCertificates(t, ['a', 'b']),
    await testCertificates(t, ['b']),
  ];
  const tls = ({ certificateFile, keyFile } = files('b')) => ({
    tlsCertificate: certificateFile,
    tlsKey: keyFile,
    tlsCa: files('a').caFile,
  });
  const [a, b] = await pair(t, { security: 'mtls', ...tls(files('a')) });
  await using _ = await start(a);
  await expect(b, /FAILED settings .*belongs to a/, /unchecked peers/);
  await expect(
    { ...b, ...tls() },
    /ok certificate .*b.pem expires in 365 days/,
    /ok peers a answers/,
  );
  await expect({ ...b, ...tls(foreign('b')) }, /WARNING certificate no CA/, /FAILED peers/);
  await expect({ ...b, ...tls(files('missing')) }, /FAILED settings/, /unchecked certificate/);
  const verdictsIn = async (days: number): Promise<string> =>
    (await checkCertificates(tls(), Date.now() + days * 86_400_000))
      .map(({ verdict }) => verdict)
      .join();
  assert.deepEqual(await Promise.all([350, 352, 366, 3_651].map(verdictsIn)), [
    'ok,ok',
    'warning,ok',
    'failed,ok',
    'failed,failed',
  ]);
});

test('syncs are timed 50 times or for two seconds, in a file that a log store ignores', async (t) => {
  const directory = dirname(scratchPath(t, 'x'));
  const leftovers = dirname(scratchPath(t, 'x'));
  for (const [stepMs, count, verdict] of [
    [1, 50, 'ok'],
    [500, 4, 'warning'],
    [1_000, 2, 'failed'],
  ] as const) {
    let nowMs = 0;
    const monotonicMs = (): number => {
      for (const name of readdirSync(directory)) writeFileSync(join(leftovers, name), '');
      nowMs += stepMs;
      return nowMs;
    };
    const check = await checkSync(directory, 1_000, { monotonicMs });
    assert.equal(check.verdict, verdict);
    assert.match(check.found, new RegExp(`of ${count} syncs`));
  }
  assert.notDeepEqual(readdirSync(leftovers), []);
  assert.deepEqual(await dataNamesIn(leftovers), []);
});

test('a clock is suspected where it differs from the others by more than the error', () => {
  const judged = (...offsets: number[]) =>
    judgeClocks(offsets.map((aheadMs, at) => ({ peer: `p${at}`, aheadMs, errorMs: 500 })));
  assert.equal(judged(2_400, -2_400).verdict, 'ok');
  assert.equal(judged(9_000, -9_000).found, '9 s behind p0 and 9 s ahead of p1');
  assert.match(`${judged(9_000, 9_000).nextStep}`, /of this node/);
  assert.match(`${judged(0, 9_000).nextStep}`, /of p1/);
  assert.match(`${judged(9_000).nextStep}`, /of both/);
});

test('little space, few files, mixed releases and a loopback address among distant peers are told', () => {
  const space = { freeBytes: 1e8, totalBytes: 1e10 };
  assert.deepEqual(
    [false, true].map((isFull) => judgeSpace(space, isFull).verdict),
    ['warning', 'failed'],
  );
  assert.deepEqual(
    [1_024, 16_384, Infinity].map((limit) => judgeFiles(limit, 'the node').verdict),
    ['warning', 'ok', 'unchecked'],
  );
  assert.equal(
    judgeVersions([
      ['a', '1'],
      ['b', '2'],
    ]).verdict,
    'warning',
  );
  const options = serveOptions('a', { a: '127.0.0.1:1' });
  assert.deepEqual(
    ['b.test:1', 'localhost:2'].map((peer) => checkLoopback(options, [peer]).length),
    [1, 0],
  );
});
