// What an operator sees of a server's memory: its options, the refusal, `status`, `partitions`,
// `doctor`, and a start that fails.

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { judgeHeap, judgeMemory, judgeSnapshotFit } from '../../src/cli/doctor/memory.ts';
import { statusTable } from '../../src/cli/text/status.ts';
import type { NodeReport } from '../../src/index.ts';
import { storedStates } from '../../src/offline/stores/state-sizes.ts';
import { runCommand, startCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { RealNodes, singleServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { scriptedNode } from './support.ts';

const mib = 1_048_576;

test('a server at its quota refuses puts, says so everywhere, stays ready, and takes them again after a delete (slow)', async (t) => {
  const url = await singleServer(t, { partitions: 1, quotaBytes: 4_096 });
  const run = (line: string) => runCommand([...line.split(' '), '--url', url]);
  const statusOf = async (method: string, path: string, body: string | null = null) => {
    const response = await fetch(url + path, { method, body });
    await response.arrayBuffer();
    return response.status;
  };
  assert.match((await run('doctor')).stdout, /ok +memory +heap .* states 0 KiB of 4 KiB/);
  await run(`put large ${'x'.repeat(5_000)}`);
  await until('it is full', async () => (await run('status')).stdout.includes('a is full'));
  assert.equal(await statusOf('PUT', '/v1/kv/k', 'v'), 507);
  assert.equal(await statusOf('GET', '/v1/kv/large'), 200);
  assert.equal(await statusOf('GET', '/readyz'), 200);
  assert.match((await run('status')).stdout, /stateBytes\n.*-\n.* 5037\n$/);
  assert.match((await run('partitions')).stdout, /states 5 KiB of 4 KiB; 122 % full \(quota\)/);
  const doctor = await run('doctor');
  assert.match(doctor.stdout, /FAILED +memory +the quota of node a is full.*\n.*--quota-bytes/);
  assert.match(doctor.stdout, /5 KiB in partition 1/);
  assert.equal(doctor.code, 1);

  const body = '[{"op":"put","key":"k","value":"v"},{"op":"delete","key":"large"}]';
  const batch = await (await fetch(`${url}/v1/kv`, { method: 'POST', body })).text();
  assert.match(batch, /"at":0,"error":\{"code":"MEMORY_FULL".*"at":1,"partition":1/s);
  await until('puts go on', async () => (await statusOf('PUT', '/v1/kv/k', 'v')) === 200);
});

test('a put that is refused for lack of memory is offered to no other node (slow)', async (t) => {
  const full = await scriptedNode(t, (_, response) =>
    response.writeHead(507).end('{"code":"MEMORY_FULL","message":"node a is full"}'),
  );
  const other = await scriptedNode(t, (_, response) => response.end('{}'));
  const { code, stderr } = await runCommand(['put', 'k', 'v', '--url', `${full},${other}`]);
  assert.deepEqual([code, stderr], [1, 'kommander: node a is full (MEMORY_FULL)\n']);
});

test('a server whose state does not fit ends with what it needs and exit code 4, as doctor foretells (slow)', async (t) => {
  const [data, raft] = [temporaryDirectory(t), `127.0.0.1:${(await freePorts(1))[0]}`];
  const changes = { wal: 'segment', data, partitions: 1, memoryBytesMax: 64 * mib } as const;
  const server = await new RealNodes({ a: raft }, t).serve('a', { ...changes, memoryGuard: false });
  await allReady([server]);
  const put = await runCommand(['put', 'k', 'v', '--url', server.http]);
  assert.equal(put.code, 0, 'without the guard nothing is refused');
  const body = new Uint8Array(mib);
  for (let count = 0; count < 40; count++)
    await fetch(`http://${server.http}/v1/kv/${count}`, { method: 'PUT', body });
  await server.node.checkpoint(1);
  await until('it is stored', async () => (await storedStates(data)).length > 0);
  await server.close();

  const flags = [
    ...['--node-id=a', `--members=a=${raft}`, '--partitions=1', '--http=127.0.0.1:0'],
    ...[`--data=${data}`, `--memory-bytes-max=${64 * mib}`],
  ];
  const { stdout } = await runCommand(['doctor', ...flags]);
  assert.match(stdout, /FAILED +memory +with its snapshots of 40 MiB .* too much for a start/);
  const { code, stderr } = await startCommand(['serve', ...flags]);
  assert.match(
    stderr,
    /\nkommander: the state of node a does not fit into its memory of 64 MiB: it needs about .* --memory-bytes-max \d+ \(MEMORY_FULL\)\n$/,
  );
  assert.equal(code, 4);
});

test('before a start, the heap and the snapshots are held against the memory', () => {
  const limits = {
    ...{ heapBytes: 500 * mib, memoryBytes: 1_000 * mib, availableBytes: 1_000 * mib },
    quotaBytes: undefined,
  };
  const verdictFor = (storedMib: number, quotaBytes?: number): string =>
    judgeSnapshotFit([{ partitionId: 1, stateBytes: storedMib * mib }], { ...limits, quotaBytes })
      .verdict;
  assert.deepEqual(
    [verdictFor(270), verdictFor(270, 300 * mib), verdictFor(280), verdictFor(760)],
    ['ok', 'warning', 'warning', 'failed'],
  );
  assert.equal(judgeHeap(limits).verdict, 'ok');
  const { verdict, nextStep = '' } = judgeHeap({ ...limits, heapBytes: 900 * mib });
  assert.equal(verdict, 'warning');
  assert.match(nextStep, /--max-old-space-size=500/);
});

test('only the newest finished snapshot of a partition with keys counts', async (t) => {
  const data = temporaryDirectory(t);
  assert.deepEqual(await storedStates(data), []);
  mkdirSync(join(data, 'snapshots'));
  for (const [name, bytes] of Object.entries({
    'p0-i5-t1-own.snapshot': 9,
    'p1-i9-t1-own.snapshot': 8,
    'p1-i10-b1-c1.snapshot': 2,
    'p1-i11-t1-own.draft': 7,
    'p2-i3-t1-own.snapshot': 3,
  }))
    writeFileSync(join(data, 'snapshots', name), 'x'.repeat(bytes));
  assert.deepEqual(await storedStates(data), [
    { partitionId: 2, stateBytes: 3 },
    { partitionId: 1, stateBytes: 2 },
  ]);
});

test('a node that tells nothing of its memory is shown without it', () => {
  const status = { node: 'a', clusterId: 'x', state: 'running', diskFull: false, roster: [] };
  const indexes = { commitIndex: 0, lastApplied: 0, lastIndex: 0 };
  const partition = { partition: 1, role: 'leader', term: 1, leader: 'a', stopped: null };
  const text = statusTable({ ...status, partitions: [{ ...partition, ...indexes }] });
  assert.doesNotMatch(text, /memory|stateBytes/);
  assert.equal(judgeMemory({ nodeId: 'a' } as NodeReport, [])[0]?.verdict, 'unchecked');
});
