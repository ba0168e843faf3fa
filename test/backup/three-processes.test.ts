// A continuous backup of three processes on real ports and disks, encrypted and in S3, through all
// that may happen to it. In the soak, the store is MinIO, if that is installed.
// Slow: it waits for real seconds.

import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { seededRandom } from '../../src/base/random.ts';
import { type BackupStatus, openNode, restoreBackup } from '../../src/index.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { NodeProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import * as s3 from '../support/s3-servers.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized, testSeed } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { type Account, type Acknowledged, firstBalance, wallet } from '../support/wallet.ts';

const lagMsMax = 5_000;
const restoreCount = 20;
const stageMs = sized(1_500, 6_000);
const place = { region: s3.s3Region, key: '0f'.repeat(32) };
const bucket = `s3://${s3.s3Bucket}/wallet`;
const program = fileURLToPath(new URL('../fixtures/wallet-node.ts', import.meta.url));

interface Member {
  /** The node's first message answers no request. */
  ask(request?: 'status' | 'split' | 'merge'): Promise<BackupStatus>;
  kill(): Promise<unknown>;
}

function startMember(t: TestContext, options: object, steps: Acknowledged[]): Member {
  const inherited = Object.keys(process.env).filter((name) => name.startsWith('AWS_'));
  const env = {
    ...Object.fromEntries(inherited.map((name) => [name, undefined])),
    AWS_ACCESS_KEY_ID: s3.s3Keys.accessKeyId,
    AWS_SECRET_ACCESS_KEY: s3.s3Keys.secretAccessKey,
  };
  const node = new NodeProcess([program, JSON.stringify(options)], { t, env, ipc: true });
  const answers: { status: BackupStatus }[] = [];
  node.child.on('message', ({ step, status }: { step?: Acknowledged; status: BackupStatus }) =>
    step === undefined ? answers.push({ status }) : steps.push(step),
  );
  return {
    async ask(request) {
      if (request !== undefined) node.child.send(request);
      return (await node.until('the node answers', () => answers.shift())).status;
    },
    kill: () => node.end('SIGKILL'),
  };
}

test(`every restore has the exact sum, and all that was acknowledged 5 s before; seed ${testSeed}`, {
  timeout: 600_000,
}, async (t) => {
  const directory = temporaryDirectory(t);
  const running = new Map<string, Member>();
  const killAll = () => Promise.all([...running.values()].map((member) => member.kill()));
  const isReal = sized(false, true) && !s3.skipWithoutS3('minio');
  await using store = await (isReal ? s3.startS3('minio') : s3.simpleS3());
  const random = seededRandom(testSeed);
  let isAway = false;
  await using proxy = await s3.faultyProxy(store, () => {
    if (isAway) return random.below(2) ? 'cut' : 'busy';
    return s3.proxyFaults[random.below(10 * s3.proxyFaults.length)];
  });
  const ports = await freePorts(3);
  const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
  const steps: Acknowledged[] = [];
  const story: string[] = [];
  const tell = (what: string) => story.push(`${new Date().toISOString()} ${what}`);
  let startCount = 0;
  const start = (nodeId: string): Promise<unknown> => {
    const backup = { to: bucket, endpoint: proxy.endpoint, ...place };
    const load = { seed: testSeed + startCount++, pauseMs: sized(60, 5) };
    const options = { nodeId, members, data: join(directory, nodeId), partitions: 3, backup };
    const member = startMember(t, { ...options, ...load }, steps);
    running.set(nodeId, member);
    return member.ask();
  };
  const ask = (nodeId: string, request: 'status' | 'split' | 'merge') =>
    (running.get(nodeId) ?? assert.fail()).ask(request);
  const awaitCut = async (nodeId: string): Promise<BackupStatus> => {
    const [sinceMs, count] = [Date.now(), steps.length];
    const isAhead = async () => ((await ask(nodeId, 'status')).newestCutMs ?? 0) > sinceMs;
    await until(async () => steps.length > count + 10 && (await isAhead()), 200);
    return ask(nodeId, 'status');
  };

  await Promise.all(Object.keys(members).map(start));
  const { shipper = 'n0', newestCutMs: firstMs = 0 } = await awaitCut('n0');
  const other = shipper === 'n0' ? 'n1' : 'n0';
  await sleep(stageMs);
  tell(`the leader ${shipper} is killed`);
  await running.get(shipper)?.kill();
  await awaitCut(other);
  await start(shipper);
  tell('split');
  await ask(other, 'split');
  await awaitCut(other);
  tell('the store is away');
  isAway = true;
  await sleep(stageMs);
  const beforeMergeMs = Date.now();
  tell('merge');
  await ask(other, 'merge');
  // The outage is to outlast the lag that a restore may have.
  await sleep(lagMsMax);
  await until('the node says that the store is away', async () =>
    /store of the backup/.test((await ask(other, 'status')).failure ?? ''),
  );
  tell('the store is back');
  isAway = false;
  await awaitCut(other);
  await sleep(stageMs);
  tell('all disks are lost');
  const lastMs = Date.now();
  await killAll();
  for (const nodeId of running.keys()) await rm(join(directory, nodeId), { recursive: true });

  // One time in each part of the run, one within the outage, and the moment of the loss.
  const partMs = (lastMs - firstMs) / restoreCount;
  const times = Array.from(
    { length: restoreCount },
    (_, at) => firstMs + (at + random.unit()) * partMs,
  );
  const waiting = [...times.map(Math.ceil), beforeMergeMs, lastMs];
  const keepRestoring = async (port: number): Promise<void> => {
    for (let atMs = waiting.shift(); atMs !== undefined; atMs = waiting.shift()) {
      tell(`restoring to ${new Date(atMs).toISOString()}`);
      const path = join(directory, `restored-${waiting.length}`);
      const single = { nodeId: 'x', members: { x: `127.0.0.1:${port}` } };
      const { partitions } = await restoreBackup({
        ...{ from: bucket, endpoint: store.endpoint, credentials: () => s3.s3Keys, ...place },
        ...{ at: new Date(atMs), wal: segmentWal({ path }), ...single },
      });
      if (atMs === beforeMergeMs || atMs === lastMs)
        assert.equal(partitions, atMs === lastMs ? 3 : 4);
      const options = { ...single, data: path, partitions, logger() {} };
      await using node = await openNode({ ...options, machines: { wallet } });
      checkRestored(new Map(await node.service(wallet).all()), steps, atMs);
    }
  };
  try {
    // Several at a time, because each waits for its elections.
    await Promise.all(ports.map(keepRestoring));
  } catch (error) {
    t.diagnostic(story.join('\n'));
    throw error;
  }
  t.diagnostic(`${steps.length} writes in ${lastMs - firstMs} ms`);
});

function checkRestored(
  restored: ReadonlyMap<string, Account>,
  steps: readonly Acknowledged[],
  atMs: number,
): void {
  const all = [...restored.values()];
  const booked = all.flatMap((account) => [...account.steps]);
  const credited = new Set(booked.flatMap(([id, amount]) => (amount > 0 ? id : [])));
  const underWay = booked.filter(([id]) => !credited.has(id)).map(([, amount]) => -amount);
  const sum = [...all.map(({ balance }) => balance), ...underWay].reduce((a, b) => a + b, 0);
  assert.equal(sum, firstBalance * restored.size, 'the sum');
  const has = ({ account, id }: Acknowledged) => restored.get(account)?.steps.has(id) === true;
  const lost = steps.find((step) => step.endedMs <= atMs - lagMsMax && !has(step));
  assert.equal(lost, undefined, 'a write that was acknowledged 5 s before is missing');
  const early = steps.find((step) => step.beganMs > atMs && has(step));
  assert.equal(early, undefined, 'a write that began later is there');
}
