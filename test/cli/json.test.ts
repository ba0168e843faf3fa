// `--output json` of every command, against a real node. A new command fails here until it is run,
// here or elsewhere.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { pathOf, treeOf } from '../../src/cli/command.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { singleServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { jsonLines } from './support.ts';

/**
 * Command lines in their order, with a part of their last line of output, or the code of their
 * error. `@` is a folder.
 */
const lines: Readonly<Record<string, object | string>> = {
  status: { node: 'a' },
  'put k ü': { term: 1 },
  'get k': { key: 'k', value: 'ü', term: 1 },
  'get binary': { valueBase64: '/wA=' },
  'get none': 'KEY_NOT_FOUND',
  'list k': { key: 'k', bytes: 2 },
  'watch k --list --count 1': { type: 'put', value: 'ü' },
  'lease grant': { ttlMs: 10_000 },
  'export k': { key: 'k', value: 'ü' },
  'import @/none': 'INVALID_OPTION',
  'transaction {"success":[{"op":"get","key":"k"}]}': { results: [{ key: 'k', value: 'ü' }] },
  'delete --prefix none': { deleted: 0 },
  'delete k': { term: 1 },
  'transfer 1 a': { partition: 1 },
  members: { members: [{ node: 'a' }] },
  'members readmit z': 'UNKNOWN_NODE',
  'members set a=voter': { outcome: 'unchanged', steps: [] },
  'members promote a': { outcome: 'unchanged' },
  'members demote a': 'MEMBERSHIP_REFUSED',
  'members remove z': { reason: 'z is not a member; the members are a' },
  'members replace z a': { outcome: 'unchanged' },
  'partitions list': { keyRouting: 'key' },
  'partitions split 1 --plan': { kind: 'split' },
  'partitions merge 1 2 --plan': { kind: 'merge' },
  'partitions create': { partition: 3 },
  'partitions remove 3': { kind: 'remove' },
  'partitions create --name log --keep-time 1h': { partition: 4 },
  'partitions retention 4 --keep-bytes 1MB': { keep: { bytes: 1_000_000 } },
  'partitions remove 4': { kind: 'remove' },
  'partitions place 1': { candidates: ['a'] },
  'balance set --replication-factor 1': { replicationFactor: 1 },
  'balance resume': { replicationFactor: 1 },
  'balance pause': { state: 'paused' },
  'backup --out @/backup': { node: 'a', partitionCount: 3 },
  'backup list --from @/backup': {},
  'backup check --from @/backup': { cutCount: 1, problems: [] },
  'restore --from @/backup --data @/x --wal segment --node-id x --members x=127.0.0.1:8001': {
    node: 'x',
    partitions: 2,
  },
  'wal inspect @/x': { engine: 'segment' },
  'wal verify @/x': { engine: 'segment' },
  'wal skip @/x': { entries: [] },
  'wal convert @/x @/y --engine segment': { partitionCount: 3 },
  'wal repair @/y --url URL': { outcome: 'intact' },
  'certs dev --nodes a --out @/certs': { certificates: [{ name: 'a', isKept: false }] },
  verify: { outcome: 'equal' },
  'rebuild 1 --node z --from a --confirm z': 'UNKNOWN_NODE',
  explain: { findings: [] },
  'upgrade status': { nodes: [] },
  'upgrade cancel-timers shop remind': 'INVALID_ARGUMENT',
  'freeze @/none.ts': 'INVALID_ARGUMENT',
  'migrate @/none.versions': 'INVALID_ARGUMENT',
  profiles: { profiles: [] },
  'lock l --holder': { token: 0, owner: null },
  'election campaign e value true --lease 1ms': 'INVALID_OPTION',
  'election leader e': { token: 0, value: null },
  'sequence next s --count 5': { number: 1 },
  'sequence last s': { number: 5 },
  'queue take q true --no-wait': 'WAIT_TIMEOUT',
  'queue push q 1 --attempts 1': { id: 1 },
  'queue size q': { ready: 1 },
  'queue take q false': {},
  'queue failed q': { id: 1, error: 'exit code 1' },
  'queue retry q 1': { found: true },
  'queue remove q 1': { found: false },
  'queue list': { queues: [{ name: 'q', ready: 1 }] },
  'queue jobs q': { jobs: [{ id: 1, state: 'ready' }] },
  'queue find q 1': { job: { value: 1 } },
  'queue promote q 1': { found: false },
  'queue pause q': { changed: true },
  'queue resume q': { changed: true },
  'queue cancel q 1': { found: true },
  'queue drain q': { count: 0 },
  'schedule list': { schedules: [] },
  'schedule show s': { schedule: null },
  'schedule remove s': { found: false },
  'call shop book': 'INVALID_ARGUMENT',
  'inspect shop': 'INVALID_ARGUMENT',
  'sql shop': 'INVALID_ARGUMENT',
  'messages list shop': 'INVALID_ARGUMENT',
  'messages retry shop 1': 'INVALID_ARGUMENT',
  'messages remove shop 1': 'INVALID_ARGUMENT',
  'runs count': 'ROUTE_NOT_FOUND',
  'runs list': 'ROUTE_NOT_FOUND',
  'runs show w 1': 'ROUTE_NOT_FOUND',
  'runs signal w 1 go': 'ROUTE_NOT_FOUND',
  'runs cancel w 1': 'ROUTE_NOT_FOUND',
  'runs retry w 1': 'ROUTE_NOT_FOUND',
  'runs remove w 1': 'ROUTE_NOT_FOUND',
  'completion fish': { shell: 'fish' },
};

/**
 * Commands that need more than one node in this process, and the tests that run them with
 * `--output json`.
 */
const elsewhere: Readonly<Record<string, string>> = {
  serve: 'cli/json.test.ts',
  doctor: 'server/doctor.test.ts',
  demo: 'server/demo.test.ts',
  'recover plan': 'server/recover.test.ts',
  'recover apply': 'server/recover.test.ts',
  'recover verify': 'server/recover.test.ts',
  replay: 'server/replay.test.ts',
  keep: 'server/live-services.test.ts',
  'lease renew': 'server/live-services.test.ts',
  'lease show': 'server/live-services.test.ts',
  'lease revoke': 'server/live-services.test.ts',
};

test('every command prints only JSON, and an error only on standard error (slow)', async (t) => {
  const url = await singleServer(t, { partitions: 2 });
  const folder = temporaryDirectory(t);
  await fetch(`${url}/v1/kv/binary`, { method: 'PUT', body: Uint8Array.of(255, 0) });
  for (const [line, expected] of Object.entries(lines)) {
    const words = `${line} --output json`
      .split(' ')
      .map((word) => word.replace('@', folder).replace(/^URL$/, url));
    const { stdout, stderr } = await runCommand(words, { KOMMANDER_URL: url });
    const [result, error] = [stdout, stderr].map((printed) => jsonLines(printed).at(-1));
    const message = `${line}: ${stdout}${stderr}`;
    if (typeof expected === 'string')
      assert.deepEqual([stdout, error?.code], ['', expected], message);
    else assert.partialDeepStrictEqual(result ?? {}, expected, message);
  }
});

test('a server says as JSON that it is ready', async () => {
  const raft = `127.0.0.1:${(await freePorts(1))[0]}`;
  const line = `serve --node-id a --members a=${raft} --wal memory --http 127.0.0.1:0 --stop-with-parent --output json`;
  const { stdin, stdout, stderr } = spawn(process.execPath, [entryFile, ...line.split(' ')]);
  stdout.once('data', () => stdin.end());
  const [ready, log] = await Promise.all([text(stdout), text(stderr)]);
  assert.partialDeepStrictEqual(jsonLines(ready), [{ event: 'ready', node: 'a', raft }], log);
  assert.ok(jsonLines(log).length > 0);
});

test('no command is left out', () => {
  const tested = [...Object.keys(lines), ...Object.keys(elsewhere)];
  const leaves = treeOf(buildProgram(entryFile)).filter(({ commands }) => commands.length === 0);
  const missing = leaves
    .map(pathOf)
    .filter((path) => !tested.some((line) => `kommander ${line} `.startsWith(`${path} `)));
  assert.deepEqual(missing, []);
  for (const file of Object.values(elsewhere))
    assert.ok(
      /--output\W+json/.test(readFileSync(new URL(`../${file}`, import.meta.url), 'utf8')),
      file,
    );
});
